//! Follows the SET statements of a dump. Only the settings that change what a text means are kept; no other reaches a server.

use std::collections::BTreeMap;

use vt_planner::{Assignment, ClientCharset, LexOptions, Scope, unquote};

/// Modes of MySQL 5.7 and MariaDB that newer servers refuse, and that change no stored value.
const GONE_MODES: [&str; 4] = [
    "NO_AUTO_CREATE_USER",
    "NO_FIELD_OPTIONS",
    "NO_KEY_OPTIONS",
    "NO_TABLE_OPTIONS",
];

/// How a text is to be read. Empty: as the server does by default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    charset: String,
    collation: String,
    /// None: the dump does not say.
    sql_mode: Option<String>,
    time_zone: String,
}

impl Settings {
    /// Takes a value, if the variable is one that is kept. Values are plain words, so they may stand in a statement.
    pub fn set(&mut self, name: &str, value: Option<&str>) -> Result<(), String> {
        let text = value.unwrap_or_default();
        match name {
            "character_set_client" => text.clone_into(&mut self.charset),
            // Older versions of mydumper name a character set here.
            "collation_connection" if !text.contains('_') => self.collation.clear(),
            "collation_connection" => text.clone_into(&mut self.collation),
            "time_zone" => text.clone_into(&mut self.time_zone),
            "sql_mode" => {
                let modes: Vec<&str> = text
                    .split(',')
                    .filter(|it| !GONE_MODES.contains(it))
                    .collect();
                self.sql_mode = value.map(|_| modes.join(","));
            }
            _ => return Ok(()),
        }
        if !text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "_,+-:/".contains(c))
        {
            return Err(format!(
                "{name} is set to an expression: write its value there"
            ));
        }
        match self.options().charset {
            ClientCharset::AsciiSafe | ClientCharset::Latin | ClientCharset::Dos => Ok(()),
            _ => Err(format!(
                "the character set {text} cannot be read: dump with --default-character-set=utf8mb4"
            )),
        }
    }

    fn get(&self, name: &str) -> Option<String> {
        match name {
            "character_set_client" => Some(self.charset.clone()),
            "collation_connection" => Some(self.collation.clone()),
            "time_zone" => Some(self.time_zone.clone()),
            "sql_mode" => self.sql_mode.clone(),
            _ => None,
        }
    }

    /// For tables and rows where the dump names no mode: an id of 0 and the dates that the old server had stay as they are.
    #[must_use]
    pub fn for_rows(&self) -> Self {
        let mut settings = self.clone();
        settings
            .sql_mode
            .get_or_insert_with(|| "NO_AUTO_VALUE_ON_ZERO".to_owned());
        settings
    }

    fn charset(&self) -> &str {
        if self.charset.is_empty() {
            "utf8mb4"
        } else {
            &self.charset
        }
    }

    pub fn options(&self) -> LexOptions {
        let options = LexOptions {
            charset: ClientCharset::from_name(self.charset().as_bytes()),
            server_version: Some(LexOptions::SERVER_VERSION_MIN),
            ..LexOptions::default()
        };
        options.with_sql_mode(self.sql_mode.as_deref().unwrap_or_default().as_bytes())
    }

    /// What gives a session these settings. Tables come in any order, so foreign keys are not checked.
    pub fn statements(&self) -> [String; 2] {
        let value =
            |text: Option<&String>| text.map_or("DEFAULT".to_owned(), |it| format!("'{it}'"));
        let zone = value(Some(&self.time_zone).filter(|it| !it.is_empty()));
        let mut others = format!(
            "SET foreign_key_checks = 0, sql_mode = {}, time_zone = {zone}",
            value(self.sql_mode.as_ref())
        );
        if !self.collation.is_empty() {
            others += &format!(", collation_connection = '{}'", self.collation);
        }
        [format!("SET NAMES '{}'", self.charset()), others]
    }
}

/// The settings, and the user variables in which a dump keeps earlier ones.
#[derive(Debug, Default)]
pub struct Session {
    pub settings: Settings,
    saved: BTreeMap<String, Option<String>>,
    /// mysqldump saves the mode at its start and restores it at its end.
    pub awaits_end: bool,
}

impl Session {
    pub fn assign(&mut self, assignment: &Assignment, sql: &[u8]) -> Result<(), String> {
        let text =
            |bytes: &[u8]| String::from_utf8_lossy(&unquote(bytes.trim_ascii())).into_owned();
        let (name, written) = (text(&assignment.name), assignment.value.of(sql));
        let lower = text(written).to_lowercase();
        let value = match (lower.strip_prefix("@@"), lower.strip_prefix('@')) {
            (Some(variable), _) => self.settings.get(variable.trim_start_matches("session.")),
            (_, Some(variable)) => self.saved.get(variable).cloned().flatten(),
            _ => (lower != "default").then(|| text(written)),
        };
        self.awaits_end = name == "old_sql_mode" || (self.awaits_end && lower != "@old_sql_mode");
        match assignment.scope {
            Scope::User => drop(self.saved.insert(name, value)),
            Scope::Session => self.settings.set(&name, value.as_deref())?,
            Scope::Names | Scope::CharacterSet => {
                let words = written
                    .split(u8::is_ascii_whitespace)
                    .filter(|it| !it.is_empty());
                let mut words = words.map(text);
                self.settings
                    .set("character_set_client", words.next().as_deref())?;
                self.settings
                    .set("collation_connection", words.nth(1).as_deref())?;
            }
            _ => {}
        }
        Ok(())
    }
}
