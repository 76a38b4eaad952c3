//! Tracks the session state of a dump: the SET statements that change how its SQL is interpreted, and the transactions
//! and locks that a complete file must close.

use std::collections::BTreeMap;

use vt_sql::{Assignment, ClientCharset, Kind, LexOptions, Scope, Statement, Traits, unquote};

/// SQL modes of MySQL 5.7 and MariaDB that newer servers refuse, and that change no stored value.
const GONE_MODES: [&str; 4] = [
    "NO_AUTO_CREATE_USER",
    "NO_FIELD_OPTIONS",
    "NO_KEY_OPTIONS",
    "NO_TABLE_OPTIONS",
];

/// The collation of MySQL that is nearest to a collation of MariaDB.
pub fn nearest_collation(name: &str) -> Option<&'static str> {
    Some(match name.to_lowercase().replace("_nopad", "").as_str() {
        "utf8mb4_uca1400_ai_ci" => "utf8mb4_0900_ai_ci",
        "utf8mb4_uca1400_as_ci" => "utf8mb4_0900_as_ci",
        "utf8mb4_uca1400_as_cs" => "utf8mb4_0900_as_cs",
        "utf8mb3_uca1400_ai_ci" => "utf8_unicode_520_ci",
        _ => return None,
    })
}

/// The kind of load, which decides the session settings that are added to the dump's own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Purpose {
    /// Tables come in any order, so foreign keys are not checked.
    #[default]
    Parallel,
    /// A parallel load of rows. If the dump sets no sql_mode, ids of 0 and the old server's dates are stored unchanged.
    Rows,
    /// The dump runs in order, and no settings are added.
    InOrder,
}

/// The session settings under which a statement is interpreted. An empty value means the server's default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    charset: String,
    collation: String,
    /// None if the dump does not set it.
    sql_mode: Option<String>,
    time_zone: String,
    purpose: Purpose,
}

impl Settings {
    /// Stores a value if the variable is tracked. Values are plain words, so they are safe to put into a statement.
    pub fn set(&mut self, name: &str, value: Option<&str>) -> Result<(), String> {
        let text = value.unwrap_or_default();
        match name {
            "character_set_client" => text.clone_into(&mut self.charset),
            // Older versions of mydumper name a character set here.
            "collation_connection" if !text.contains('_') => self.collation.clear(),
            "collation_connection" => nearest_collation(text)
                .unwrap_or(text)
                .clone_into(&mut self.collation),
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
                "{name} is set to an expression: replace it with a literal value"
            ));
        }
        match self.options().charset {
            ClientCharset::AsciiSafe
            | ClientCharset::National
            | ClientCharset::Latin
            | ClientCharset::Dos => Ok(()),
            _ => Err(format!(
                "the character set {text} is not supported: dump with --default-character-set=utf8mb4"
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

    /// These settings, adapted for tables and rows that are loaded in parallel.
    #[must_use]
    pub fn for_rows(&self) -> Self {
        Self {
            purpose: Purpose::Rows,
            ..self.clone()
        }
    }

    /// These settings, adapted for a dump that runs statement by statement.
    #[must_use]
    pub fn in_order(&self) -> Self {
        Self {
            purpose: Purpose::InOrder,
            ..self.clone()
        }
    }

    pub(super) fn keeps_zero(&self) -> bool {
        let mut modes = self.sql_mode.as_deref().unwrap_or_default().split(',');
        modes.any(|it| it.eq_ignore_ascii_case("NO_AUTO_VALUE_ON_ZERO"))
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

    pub fn statements(&self) -> [String; 2] {
        let value = |text: Option<&str>| text.map_or("DEFAULT".to_owned(), |it| format!("'{it}'"));
        let zone = value(Some(self.time_zone.as_str()).filter(|it| !it.is_empty()));
        let implied = (self.purpose == Purpose::Rows).then_some("NO_AUTO_VALUE_ON_ZERO");
        let mode = value(self.sql_mode.as_deref().or(implied));
        let checks = match self.purpose {
            Purpose::InOrder => "",
            Purpose::Parallel | Purpose::Rows => "foreign_key_checks = 0, ",
        };
        let mut others = format!("SET {checks}sql_mode = {mode}, time_zone = {zone}");
        if !self.collation.is_empty() {
            others += &format!(", collation_connection = '{}'", self.collation);
        }
        [format!("SET NAMES '{}'", self.charset()), others]
    }
}

/// A dump's current settings, and the user variables in which it has saved earlier ones.
#[derive(Debug, Default)]
pub struct Session {
    pub settings: Settings,
    saved: BTreeMap<String, Option<String>>,
    /// Whether the dump's closing lines are still to come, where mysqldump, HeidiSQL and Workbench restore sql_mode.
    pub awaits_end: bool,
    /// Whether LOCK TABLES is in effect.
    pub is_locked: bool,
    /// Whether a write without autocommit is not committed yet.
    awaits_commit: bool,
    /// Whether a BEGIN is open. phpMyAdmin commits it in its last lines, although its first CREATE TABLE already has.
    has_begun: bool,
    lacks_autocommit: bool,
}

impl Session {
    /// Updates the state of transactions and locks for a statement.
    pub fn follow(&mut self, statement: &Statement) {
        self.awaits_commit &= !statement.traits.contains(Traits::IMPLICIT_COMMIT);
        match statement.kind {
            Kind::Begin(_) => self.has_begun = true,
            Kind::Commit(end) | Kind::Rollback(end) => {
                (self.has_begun, self.awaits_commit) = (end.chain, false);
            }
            Kind::LockTables => self.is_locked = true,
            Kind::UnlockTables => self.is_locked = false,
            Kind::Update | Kind::Delete => self.note_write(),
            _ => {}
        }
    }

    pub fn note_write(&mut self) {
        self.awaits_commit |= self.lacks_autocommit;
    }

    /// Why the file would be incomplete if it ended here. None if it would be complete.
    pub fn missing(&self) -> Option<&'static str> {
        if self.has_begun || self.awaits_commit {
            Some("no COMMIT ends its last transaction")
        } else if self.awaits_end || self.is_locked {
            Some(
                "it lacks the closing statements of a dump (if you know that it is complete, add a last line `-- Dump completed`)",
            )
        } else {
            None
        }
    }

    /// Resolves the value of a SET. None for DEFAULT, and for the server's own default.
    fn value(&self, written: &str) -> Option<String> {
        let lower = written.to_lowercase();
        // HeidiSQL restores its settings with `IFNULL(@saved, default)`.
        let fallback = lower
            .strip_prefix("ifnull(@")
            .and_then(|it| it.strip_suffix(')')?.split_once(','));
        if let Some((variable, otherwise)) = fallback {
            let saved = self.saved.get(variable.trim()).cloned();
            return saved.unwrap_or_else(|| Some(otherwise.trim().trim_matches('\'').to_owned()));
        }
        match (lower.strip_prefix("@@"), lower.strip_prefix('@')) {
            (Some(variable), _) => self.settings.get(variable.trim_start_matches("session.")),
            (_, Some(variable)) => self.saved.get(variable).cloned().flatten(),
            _ => (lower != "default").then(|| written.to_owned()),
        }
    }

    pub fn assign(&mut self, assignment: &Assignment, sql: &[u8]) -> Result<(), String> {
        let text =
            |bytes: &[u8]| String::from_utf8_lossy(&unquote(bytes.trim_ascii())).into_owned();
        let (name, written) = (text(&assignment.name), assignment.value.of(sql));
        let (value, lower) = (self.value(&text(written)), text(written).to_lowercase());
        let restores = lower.contains("@old_sql_mode");
        self.awaits_end = name == "old_sql_mode" || (self.awaits_end && !restores);
        if assignment.scope == Scope::Session && name == "autocommit" {
            self.lacks_autocommit = ["0", "off", "false"].contains(&lower.as_str());
            self.awaits_commit &= self.lacks_autocommit;
        }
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
