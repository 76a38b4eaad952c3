//! The session variables that affect what an ALTER TABLE does. An online change runs in other sessions, so they are
//! stored as a SET in front of its statement. An older Vitrail cannot parse that text, and so cannot ignore them.

use std::collections::BTreeMap;

use crate::splice::quoted;
use crate::{Kind, LexOptions, Lexer, Scope, TokenKind, classify, unquote};

/// The session's settings for an ALTER TABLE. Only variables that differ from the server's are stored.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AlterSettings(BTreeMap<&'static str, String>);

/// Whether a value needs no escaping.
fn is_plain(value: &str) -> bool {
    value
        .bytes()
        .all(|it| it.is_ascii_alphanumeric() || b"_+-:/,".contains(&it))
}

impl AlterSettings {
    /// InnoDB stores these with a table whenever it builds one of its FULLTEXT indexes.
    pub const STOPWORDS: [&'static str; 2] =
        ["innodb_ft_enable_stopword", "innodb_ft_user_stopword_table"];
    pub const NAMES: [&'static str; 15] = [
        "time_zone",
        "sql_mode",
        "character_set_connection",
        "default_collation_for_utf8mb4",
        "default_week_format",
        "div_precision_increment",
        "explicit_defaults_for_timestamp",
        "foreign_key_checks",
        "innodb_strict_mode",
        "lc_time_names",
        "auto_increment_increment",
        "auto_increment_offset",
        "block_encryption_mode",
        Self::STOPWORDS[0],
        Self::STOPWORDS[1],
    ];

    /// Sets a variable. `None` if the name is not in [`Self::NAMES`], or the value would need escaping.
    pub fn set(&mut self, name: &str, value: &str) -> Option<()> {
        let name = Self::NAMES
            .into_iter()
            .find(|it| *it == name && is_plain(value))?;
        self.0.insert(name, value.to_owned());
        Some(())
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Whether the rows must satisfy a foreign key that the statement adds.
    pub fn checks_foreign_keys(&self) -> bool {
        let value = self.get("foreign_key_checks").unwrap_or_default();
        !["0", "OFF", "FALSE"].contains(&value.to_ascii_uppercase().as_str())
    }

    /// The variable's value as SQL.
    pub fn value(&self, name: &str) -> String {
        match self.get(name) {
            Some(number) if number.parse::<u64>().is_ok() => number.to_owned(),
            Some(text) if text.eq_ignore_ascii_case("NULL") => "NULL".to_owned(),
            Some(text) => format!("'{text}'"),
            None if name == "character_set_connection" => "'utf8mb4'".to_owned(),
            None => format!("@@GLOBAL.{name}"),
        }
    }

    /// Prefixes an online ALTER with a SET of these settings, and rewrites its quotes for the default `sql_mode`.
    pub fn attach(&self, statement: &str) -> String {
        if self.0.is_empty() {
            return statement.to_owned();
        }
        let (mut own, mut text) = (self.clone(), Vec::new());
        let mode = self.get("sql_mode").unwrap_or_default();
        let options = LexOptions::default().with_sql_mode(mode.as_bytes());
        for token in Lexer::new(statement.as_bytes(), &options) {
            let bytes = token.span.of(statement.as_bytes());
            match token.kind {
                TokenKind::QuotedName => text.extend(quoted(&unquote(bytes))),
                TokenKind::Text if options.no_backslash_escapes => {
                    text.extend(String::from_utf8_lossy(bytes).replace('\\', r"\\").bytes());
                }
                _ => text.extend_from_slice(bytes),
            }
        }
        if options.no_backslash_escapes {
            let rest = mode
                .split(',')
                .filter(|it| !it.eq_ignore_ascii_case("NO_BACKSLASH_ESCAPES"));
            own.0.insert("sql_mode", Vec::from_iter(rest).join(","));
        }
        let assignments =
            Vec::from_iter(own.0.keys().map(|it| format!("{it} = {}", own.value(it))));
        format!(
            "SET {}; {}",
            assignments.join(", "),
            String::from_utf8_lossy(&text)
        )
    }

    /// Splits the result of [`Self::attach`] into settings and statement. Any other text is returned whole.
    pub fn detach(text: &str) -> (Self, &str) {
        let read = || {
            let (assignments, statement) = text.strip_prefix("SET ")?.split_once("; ")?;
            let mut settings = Self::default();
            for assignment in assignments.split(", ") {
                let (name, value) = assignment.split_once(" = ")?;
                settings.set(name, value.trim_matches('\''))?;
            }
            // Reject NO_BACKSLASH_ESCAPES: the statement is checked with backslash escapes on, so it must also run that
            // way.
            let mode = settings.get("sql_mode").unwrap_or_default();
            let is_read_alike = !LexOptions::default()
                .with_sql_mode(mode.as_bytes())
                .no_backslash_escapes;
            is_read_alike.then_some((settings, statement))
        };
        read().unwrap_or((Self::default(), text))
    }

    /// The settings after these statements. Fails with the name of a variable that only a server could evaluate.
    pub fn after(statements: &[String]) -> Result<Self, &'static str> {
        let mut variables = BTreeMap::new();
        for sql in statements.iter().map(String::as_bytes) {
            let Kind::Set(assignments) = classify(sql, &LexOptions::default()).kind else {
                continue;
            };
            // MySQL evaluates all values of a SET before it assigns any.
            let before = variables.clone();
            for it in assignments {
                let (name, value) = (
                    String::from_utf8_lossy(&it.name),
                    String::from_utf8_lossy(it.value.of(sql)),
                );
                let name = match it.scope {
                    Scope::User => format!("@{name}"),
                    _ => name.into_owned(),
                };
                let value = Value::of(&value, &name, &before);
                variables.insert(name, value);
            }
        }
        let mut settings = Self::default();
        for name in Self::NAMES.into_iter().chain(["timestamp"]) {
            match variables.get(name) {
                None => {}
                Some(Value::DefaultOf(other)) if other == name => {}
                Some(Value::Literal(value)) => settings.set(name, value).ok_or(name)?,
                Some(_) => return Err(name),
            }
        }
        Ok(settings)
    }
}

#[derive(Clone)]
enum Value {
    Literal(String),
    /// The server's default value of the named system variable.
    DefaultOf(String),
    Unknown,
}

impl Value {
    fn of(text: &str, target: &str, variables: &BTreeMap<String, Self>) -> Self {
        let lower = text.to_ascii_lowercase();
        let is_word = text
            .bytes()
            .all(|it| it.is_ascii_alphanumeric() || it == b'_');
        if let Some(name) = lower.strip_prefix("@@") {
            let name = name.trim_start_matches("session.");
            let default = Self::DefaultOf(name.trim_start_matches("global.").to_owned());
            variables.get(name).cloned().unwrap_or(default)
        } else if lower == "default" {
            Self::DefaultOf(target.to_owned())
        } else if is_word || text.starts_with(['\'', '"']) {
            Self::Literal(String::from_utf8_lossy(&unquote(text.as_bytes())).into_owned())
        } else {
            variables.get(&lower).cloned().unwrap_or(Self::Unknown)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(script: &str) -> Result<AlterSettings, &'static str> {
        AlterSettings::after(&Vec::from_iter(script.split("; ").map(str::to_owned)))
    }

    #[test]
    fn a_scripts_settings_are_tracked_through_user_variables() {
        for (script, wanted) in [
            ("SET unique_checks = 0; SET NAMES utf8mb4", Ok("X")),
            (
                "SET foreign_key_checks = 0",
                Ok("SET foreign_key_checks = 0; X"),
            ),
            (
                "/*!40103 SET TIME_ZONE='+09:00' */",
                Ok("SET time_zone = '+09:00'; X"),
            ),
            (
                "SET sql_mode = '', @Old = @@SQL_MODE; SET sql_mode = @old",
                Ok("X"),
            ),
            (
                "SET @n = 9; SET div_precision_increment = @n",
                Ok("SET div_precision_increment = 9; X"),
            ),
            (
                "SET sql_mode = CONCAT(@@sql_mode, ',ANSI')",
                Err("sql_mode"),
            ),
            (
                "SET innodb_ft_enable_stopword = OFF, innodb_ft_user_stopword_table = null",
                Ok(
                    "SET innodb_ft_enable_stopword = 'OFF', innodb_ft_user_stopword_table = NULL; X",
                ),
            ),
            ("SET time_zone = '+09' ':00'", Err("time_zone")),
            ("SET timestamp = 7", Err("timestamp")),
        ] {
            assert_eq!(
                after(script).map(|it| it.attach("X")),
                wanted.map(str::to_owned),
                "{script}"
            );
        }
    }

    #[test]
    fn session_settings_prefixed_to_a_statement_can_be_split_off_again_intact() {
        let settings =
            after("SET sql_mode = 'ANSI,NO_BACKSLASH_ESCAPES', time_zone = 'Asia/Tokyo'");
        let text = settings
            .unwrap()
            .attach(r#"ALTER TABLE "a`b" COMMENT '; \'"#);
        let wanted = after("SET sql_mode = ANSI, time_zone = 'Asia/Tokyo'").unwrap();
        assert_eq!(
            AlterSettings::detach(&text),
            (wanted, r"ALTER TABLE `a``b` COMMENT '; \\'")
        );
        for other in ["SET sql_log_bin = 0; X", "SET time_zone = f(); X"] {
            assert_eq!(AlterSettings::detach(other).1, other);
        }
    }
}
