//! Reads a configuration file by its keys. It reports every mistake with its line, where serde would stop at the first.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    fmt::Display,
    fs,
    net::SocketAddr,
    num::NonZeroU32,
    ops::RangeInclusive,
    path::{Path, PathBuf},
    str::FromStr,
    time::Duration,
};

use toml::de::{DeTable, DeValue};
use vt_proto::text::line_of;

/// All errors in a configuration, one per line.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.join("\n"))]
pub struct ConfigErrors(pub Vec<String>);

/// Reads a file. `resolve` gets its top level, and may return `None` once it has noted a mistake.
pub fn load<T>(
    path: &Path,
    resolve: impl FnOnce(Section<'_>) -> Option<T>,
) -> Result<T, ConfigErrors> {
    let unreadable = |it| ConfigErrors(vec![format!("{}: cannot be read: {it}", path.display())]);
    parse(
        path,
        &fs::read_to_string(path).map_err(unreadable)?,
        resolve,
    )
}

/// Like [`load`], for the text of the file.
pub fn parse<T>(
    path: &Path,
    text: &str,
    resolve: impl FnOnce(Section<'_>) -> Option<T>,
) -> Result<T, ConfigErrors> {
    // The error's own text would quote the line, which may hold a password.
    let table = DeTable::parse(text).map_err(|error| {
        let line = line_of(text, error.span().unwrap_or_default().start);
        let (path, what) = (path.display(), error.message().replace('\n', " "));
        ConfigErrors(vec![format!("{path}: is not TOML: line {line}: {what}")])
    })?;
    let file = File {
        path,
        text,
        mistakes: RefCell::default(),
    };
    let resolved = resolve(Section::new(&file, "", table.get_ref()));
    let mistakes = file.mistakes.take();
    resolved
        .filter(|_| mistakes.is_empty())
        .ok_or(ConfigErrors(mistakes))
}

struct File<'a> {
    path: &'a Path,
    text: &'a str,
    mistakes: RefCell<Vec<String>>,
}

/// One table of the file. Its readers return `None` for a key that is missing or wrong. When it is dropped, the keys
/// that nobody has read count as unknown.
pub struct Section<'a> {
    file: &'a File<'a>,
    /// Empty for the top level.
    name: &'a str,
    table: &'a DeTable<'a>,
    unread: BTreeSet<&'a str>,
}

impl Drop for Section<'_> {
    fn drop(&mut self) {
        for key in &self.unread {
            self.wrong(key, "is not a known key");
        }
    }
}

impl<'a> Section<'a> {
    fn new(file: &'a File<'a>, name: &'a str, table: &'a DeTable<'a>) -> Self {
        Self {
            file,
            name,
            table,
            unread: table.keys().map(|it| &**it.get_ref()).collect(),
        }
    }

    /// The keys that have not been read yet.
    pub fn keys(&self) -> Vec<&'a str> {
        self.unread.iter().copied().collect()
    }

    pub fn has(&self, key: &str) -> bool {
        self.table.contains_key(key)
    }

    /// Notes a mistake that concerns several keys.
    pub fn mistake(&self, what: &str) {
        let line = match (self.file.path.display(), self.name) {
            (path, "") => format!("{path}: {what}"),
            (path, name) => format!("{path}: [{name}] {what}"),
        };
        self.file.mistakes.borrow_mut().push(line);
    }

    /// Notes a mistake of one key.
    pub fn wrong(&self, key: &str, what: impl Display) {
        let dot = if self.name.is_empty() { "" } else { "." };
        let mut line = format!(
            "{}: {}{dot}{key}: {what}",
            self.file.path.display(),
            self.name
        );
        if let Some((found, _)) = self.table.get_key_value(key) {
            line += &format!(" (line {})", line_of(self.file.text, found.span().start));
        }
        self.file.mistakes.borrow_mut().push(line);
    }

    /// Makes the key that is read next a required one, as in `section.require("port").port("port")`.
    pub fn require(&mut self, key: &str) -> &mut Self {
        if !self.has(key) {
            self.wrong(key, "is missing");
        }
        self
    }

    fn read<T>(
        &mut self,
        key: &str,
        convert: impl FnOnce(&'a DeValue<'a>) -> Result<T, String>,
    ) -> Option<T> {
        self.unread.remove(key);
        let converted = convert(self.table.get(key)?.get_ref());
        converted.map_err(|what| self.wrong(key, what)).ok()
    }

    /// Reads a string and converts it.
    pub fn optional<T>(
        &mut self,
        key: &str,
        convert: impl FnOnce(&str) -> Result<T, String>,
    ) -> Option<T> {
        self.read(key, |value| match value.as_str() {
            Some(text) => convert(text),
            None => Err(format!("must be a string, not {}", value.type_str())),
        })
    }

    pub fn required<T>(
        &mut self,
        key: &str,
        convert: impl FnOnce(&str) -> Result<T, String>,
    ) -> Option<T> {
        self.require(key).optional(key, convert)
    }

    /// Reads a list of strings and converts each; empty if the key is missing.
    pub fn list<T>(&mut self, key: &str, convert: impl Fn(&str) -> Result<T, String>) -> Vec<T> {
        let texts = self.read(key, |value| {
            let items = value
                .as_array()
                .map(|it| it.iter().map(|it| it.get_ref().as_str()));
            let texts: Option<Vec<_>> = items.and_then(Iterator::collect);
            texts.ok_or_else(|| "must be a list of strings".to_owned())
        });
        let item = |text| convert(text).map_err(|what| self.wrong(key, what)).ok();
        texts.into_iter().flatten().filter_map(item).collect()
    }

    /// False if the key is missing.
    pub fn flag(&mut self, key: &str) -> bool {
        let convert = |it: &DeValue<'_>| it.as_bool().ok_or("must be true or false".to_owned());
        self.read(key, convert).unwrap_or(false)
    }

    /// `wanted` describes the range, after the words "must be".
    pub fn number(&mut self, key: &str, range: RangeInclusive<u64>, wanted: &str) -> Option<u64> {
        self.read(key, |value| {
            let number = value.as_integer();
            let number = number.and_then(|it| u64::from_str_radix(it.as_str(), it.radix()).ok());
            let number = number.filter(|it| range.contains(it));
            number.ok_or_else(|| format!("must be {wanted}"))
        })
    }

    pub fn positive(&mut self, key: &str) -> Option<NonZeroU32> {
        let number = self.number(key, 1..=u32::MAX.into(), "a whole number above zero")?;
        NonZeroU32::new(number.try_into().ok()?)
    }

    pub fn port(&mut self, key: &str) -> Option<u16> {
        let port = self.number(key, 1..=u16::MAX.into(), "a port from 1 to 65535");
        port?.try_into().ok()
    }

    pub fn seconds(&mut self, key: &str) -> Option<Duration> {
        let wanted = "a whole number of seconds, at least 1";
        self.number(key, 1..=i64::MAX.unsigned_abs(), wanted)
            .map(Duration::from_secs)
    }

    pub fn milliseconds(&mut self, key: &str) -> Option<Duration> {
        let wanted = "a whole number of milliseconds, at most 60000";
        self.number(key, 0..=60_000, wanted)
            .map(Duration::from_millis)
    }

    pub fn section(&mut self, name: &'a str) -> Option<Section<'a>> {
        let wrong = || format!("must be a section, as in [{name}]");
        let table = self.read(name, |it| it.as_table().ok_or_else(wrong))?;
        Some(Section::new(self.file, name, table))
    }
}

/// Converts a value by its `FromStr`.
pub fn parsed<T: FromStr<Err: Display>>(text: &str) -> Result<T, String> {
    text.parse().map_err(|error: T::Err| error.to_string())
}

pub fn absolute(text: &str) -> Result<PathBuf, String> {
    let path = Some(PathBuf::from(text)).filter(|it| it.is_absolute());
    path.ok_or_else(|| format!("'{text}' is not an absolute path"))
}

pub fn socket_address(text: &str) -> Result<SocketAddr, String> {
    text.parse()
        .map_err(|_| format!("'{text}' is not an address and port, as in 127.0.0.1:15100"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn port(text: &str) -> Result<u16, String> {
        let read = |mut root: Section<'_>| root.section("mysqld")?.require("port").port("port");
        parse("a".as_ref(), text, read).map_err(|it| it.to_string())
    }

    #[test]
    fn a_mistake_has_the_line_of_its_key_however_that_is_written() {
        for text in [
            "[mysqld]\nport = 0",
            "[ mysqld ] # port = 1\r\n\"port\" = -1",
            "\u{feff}\nmysqld.port = 65536",
            "\nmysqld = { port = '1' }",
        ] {
            let wanted = "a: mysqld.port: must be a port from 1 to 65535 (line 2)";
            assert_eq!(port(text).unwrap_err(), wanted, "{text}");
        }
    }

    #[test]
    fn numbers_may_be_written_in_each_way_that_toml_has() {
        for text in ["3306", "+3306", "3_306", "0xCEA"] {
            assert_eq!(port(&format!("mysqld.port = {text}")), Ok(3306));
        }
    }

    #[test]
    fn missing_and_unknown_keys_are_reported_together() {
        let wanted = "a: mysqld.port: is missing\na: mysqld.prot: is not a known key (line 3)\n\
            a: x: is not a known key (line 1)";
        assert_eq!(port("x = 1\n[mysqld]\nprot = 1").unwrap_err(), wanted);
    }

    #[test]
    fn a_line_that_is_no_toml_is_not_quoted() {
        let error = port("\npassword = \"secret").unwrap_err();
        assert!(
            error.contains("line 2") && !error.contains("secret"),
            "{error}"
        );
    }
}
