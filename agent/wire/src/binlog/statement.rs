//! Builds QUERY events, with the session variables under which a replica runs their statements.

use super::{EVENT_HEADER_LENGTH, EventType};
use crate::{Malformed, PayloadReader};

/// The status variable for character sets: utf8mb4_0900_ai_ci for client, connection and server.
const UTF8: [u8; 7] = [4, 255, 0, 255, 0, 255, 0];
const NO_FOREIGN_KEY_CHECKS: u32 = 1 << 26;
/// The bits of the modes that change what DDL means.
const MODES: [(&str, u8); 11] = [
    ("REAL_AS_FLOAT", 0),
    ("PIPES_AS_CONCAT", 1),
    ("ANSI_QUOTES", 2),
    ("IGNORE_SPACE", 3),
    ("NO_UNSIGNED_SUBTRACTION", 6),
    ("NO_AUTO_VALUE_ON_ZERO", 19),
    ("NO_BACKSLASH_ESCAPES", 20),
    ("ALLOW_INVALID_DATES", 25),
    ("HIGH_NOT_PRECEDENCE", 29),
    ("NO_ENGINE_SUBSTITUTION", 30),
    ("TIME_TRUNCATE_FRACTIONAL", 32),
];

/// The session variables of a statement in UTF-8. Without them a replica uses those of the statement before, and the
/// default collation of MySQL 5.7.
#[derive(Debug)]
pub struct StatementSettings<'a> {
    /// Modes that only refuse or warn are left out: the statement has already succeeded.
    pub sql_mode: &'a str,
    pub time_zone: &'a str,
    /// The id of `collation_connection`.
    pub connection_collation: u16,
    pub foreign_key_checks: bool,
    pub explicit_defaults_for_timestamp: bool,
    pub default_collation_for_utf8mb4: &'a str,
}

impl StatementSettings<'_> {
    /// The status variables of a QUERY event.
    #[must_use]
    pub fn status(&self) -> Vec<u8> {
        let flags = u32::from(!self.foreign_key_checks) * NO_FOREIGN_KEY_CHECKS;
        let is_set = |it: &&(&str, u8)| self.sql_mode.split(',').any(|mode| mode == it.0);
        let modes: u64 = MODES.iter().filter(is_set).map(|it| 1 << it.1).sum();
        // MySQL allows only these two.
        let collation = match self.default_collation_for_utf8mb4 {
            "utf8mb4_general_ci" => 45,
            _ => 255,
        };
        [
            &[0][..],
            &flags.to_le_bytes(),
            &[1],
            &modes.to_le_bytes(),
            &UTF8[..3],
            &self.connection_collation.to_le_bytes(),
            &UTF8[5..],
            &[5, self.time_zone.len() as u8],
            self.time_zone.as_bytes(),
            &[16, self.explicit_defaults_for_timestamp.into()],
            &[18, collation, 0],
        ]
        .concat()
    }
}

/// The status variables of a BEGIN, XA START or SAVEPOINT in which a replica runs the transaction, such as
/// `sql_mode` and the time zone. MySQL writes them first. Those that follow may name schemas and accounts.
pub fn transaction_settings(query: &[u8]) -> Result<&[u8], Malformed> {
    let mut reader = PayloadReader::new(query);
    reader.take(EVENT_HEADER_LENGTH + 11)?;
    let length = reader.u16()?;
    let all = reader.take(length.into())?;
    let mut status = PayloadReader::new(all);
    loop {
        let read = all.len() - status.rest().len();
        match status.u8() {
            Ok(code @ (0 | 1 | 3..=7)) => skip_status_variable(code, &mut status)?,
            _ => return Ok(&all[..read]),
        }
    }
}

/// Skips the value of a status variable. Values have no length prefix, so each kind must be known.
pub(super) fn skip_status_variable(
    code: u8,
    status: &mut PayloadReader<'_>,
) -> Result<(), Malformed> {
    let length = match code {
        7 | 8 => 2,
        0 | 3 | 10 => 4,
        4 => 6,
        1 | 9 => 8,
        5 | 6 => status.u8()?,
        11 => {
            let user_length = status.u8()?;
            status.take(user_length.into())?;
            status.u8()?
        }
        _ => return Err(Malformed("query event with an unknown status variable")),
    };
    status.take(length.into()).map(drop)
}

/// A QUERY event for UTF-8 text, with the time, server and position of the event `like`.
#[must_use]
pub fn statement_event(like: &[u8], schema: &str, text: &str, has_checksum: bool) -> Vec<u8> {
    statement_event_with(like, &[], (schema, text), has_checksum)
}

/// Like [`statement_event`], with these status variables unless they are empty.
#[must_use]
pub fn statement_event_with(
    like: &[u8],
    status: &[u8],
    (schema, text): (&str, &str),
    has_checksum: bool,
) -> Vec<u8> {
    let status = if status.is_empty() { &UTF8 } else { status };
    let (thread_and_time, error) = ([0; 8], [0; 2]);
    let body = [
        &thread_and_time[..],
        &[schema.len() as u8],
        &error,
        &(status.len() as u16).to_le_bytes(),
        status,
        schema.as_bytes(),
        &[0],
        text.as_bytes(),
    ];
    super::edit::event(like, (EventType::QUERY.0, 0), &body.concat(), has_checksum)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_encoded_as_mysql_logs_them_without_the_modes_that_only_refuse() {
        let settings = StatementSettings {
            sql_mode: "REAL_AS_FLOAT,STRICT_ALL_TABLES,NO_ZERO_DATE,TIME_TRUNCATE_FRACTIONAL",
            time_zone: "+02:00",
            connection_collation: 8,
            foreign_key_checks: false,
            explicit_defaults_for_timestamp: true,
            default_collation_for_utf8mb4: "utf8mb4_general_ci",
        };
        let expected = b"\0\0\0\0\x04\x01\x01\0\0\0\x01\0\0\0\x04\xFF\0\x08\0\xFF\0\x05\x06+02:00\x10\x01\x12\x2D\0";
        assert_eq!(settings.status(), expected);
        let event = statement_event_with(&[], expected, ("s", "DO 0"), false);
        assert_eq!(event[30..], [&[34, 0], &expected[..], b"s\0DO 0"].concat());
    }

    #[test]
    fn the_settings_of_a_transaction_end_before_the_names_of_schemas() {
        let kept = b"\x01\x01\0\0\0\0\0\0\0\x06\x03std\x05\x06+02:00\x07\x04\0";
        for rest in [&b""[..], b"\x0C\x01other\0"] {
            let event = statement_event_with(&[], &[kept, rest].concat(), ("s", "BEGIN"), true);
            assert_eq!(transaction_settings(&event), Ok(&kept[..]));
        }
    }
}
