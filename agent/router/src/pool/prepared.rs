//! The prepared statements of pooled connections. Sessions that prepare the same SQL share one statement on the server.
//!
//! A session refers to a statement by the id of its *content*. The SQL is stored only to find that id; parameter values
//! are never stored.

use std::collections::BTreeMap;
use std::rc::Rc;

use vt_wire::command::{self, CommandByte};
use vt_wire::packet::put_packet;

use super::connection::Connection;
use super::settings::Settings;

/// The most prepared statements per connection. Beyond it, the least recently used is closed, and prepared again on
/// demand. With the servers' `max_connections`, this stays within their `max_prepared_stmt_count`.
const STATEMENTS_MAX: usize = 128;
/// The entries in each half (newer, older) of the statement cache. Both together hold at most 8 MiB of SQL.
const GENERATION_LENGTH_MAX: usize = 1_024;
/// Statements whose PREPARE packets are longer than this are not shared.
const SHARED_LENGTH_MAX: usize = 4 << 10;

/// Only parameter type lists of at least this many bytes trigger the `TYPES_LENGTH_MAX` check.
const COUNTED_TYPES_LENGTH_MIN: usize = 1 << 10;
/// The most bytes of parameter types cached per connection: enough for a statement with the most parameters.
const TYPES_LENGTH_MAX: usize = 256 << 10;

/// Everything that determines a prepared statement on the server. Sessions with equal values can share a statement.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Content {
    /// The packets of the COM_STMT_PREPARE.
    pub prepare_wire: Rc<[u8]>,
    pub schema: Option<Rc<str>>,
    pub settings: Rc<Settings>,
    pub collation: u8,
}

/// A session's reference to a prepared statement that sessions may share, identified by its [`Content`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Named {
    pub number: u64,
    /// Whether the same statement was prepared before, so that it may stay on servers after this session closes it.
    pub is_shared: bool,
    /// The settings, and the schema, under which the SQL was parsed.
    pub settings: Rc<Settings>,
    pub schema: Option<Rc<str>>,
}

/// The statements that a thread's sessions have prepared recently, each with its identifying number.
#[derive(Debug, Default)]
pub struct Contents {
    newer: BTreeMap<Content, u64>,
    older: BTreeMap<Content, u64>,
    last_number: u64,
}

impl Contents {
    /// Assigns a number to a prepared statement: the same as last time, if an equal one is still cached.
    pub fn name(&mut self, content: Content) -> Named {
        if content.prepare_wire.len() > SHARED_LENGTH_MAX {
            return self.name_apart(content.settings, content.schema);
        }
        let known = self.newer.get(&content).copied();
        if let Some(number) = known.or_else(|| self.older.remove(&content)) {
            let named = Named {
                number,
                is_shared: true,
                settings: Rc::clone(&content.settings),
                schema: content.schema.clone(),
            };
            self.remember(content, number);
            return named;
        }
        let named = self.name_apart(Rc::clone(&content.settings), content.schema.clone());
        self.remember(content, named.number);
        named
    }

    fn remember(&mut self, content: Content, number: u64) {
        if self.newer.len() >= GENERATION_LENGTH_MAX {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(content, number);
    }

    /// Assigns a new number to a prepared statement that no other session will share.
    pub fn name_apart(&mut self, settings: Rc<Settings>, schema: Option<Rc<str>>) -> Named {
        self.last_number += 1;
        Named {
            number: self.last_number,
            is_shared: false,
            settings,
            schema,
        }
    }
}

/// A prepared statement as one server knows it.
#[derive(Debug)]
struct OnServer {
    id: u32,
    /// The parameter types of the last execution. `None` before the first.
    types: Option<Vec<u8>>,
    /// The value of the use counter when `types` were sent.
    told_at: u64,
    used_at: u64,
}

/// A prepared statement that is about to be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InUse {
    pub number: u64,
    pub id: u32,
    /// Whether the server already has the parameter types from an earlier execution.
    pub knows_types: bool,
}

/// The statements prepared on one connection, keyed by the number that identifies their SQL and settings.
#[derive(Debug, Default)]
pub struct Statements {
    known: BTreeMap<u64, OnServer>,
    uses: u64,
}

impl Statements {
    /// Marks a statement as used, and returns its server id and whether the server already has these `types`.
    pub fn use_of(&mut self, number: u64, types: &[u8]) -> Option<InUse> {
        let statement = self.known.get_mut(&number)?;
        self.uses += 1;
        statement.used_at = self.uses;
        Some(InUse {
            number,
            id: statement.id,
            knows_types: statement.types.as_deref() == Some(types),
        })
    }

    /// Records that an execution is about to send these types. Types that are not cached are sent again next time.
    pub fn bind(&mut self, number: u64, types: &[u8]) {
        if types.len() >= COUNTED_TYPES_LENGTH_MIN
            && self.types_length() + types.len() > TYPES_LENGTH_MAX
        {
            for statement in self.known.values_mut() {
                statement.types = None;
            }
        }
        if let Some(statement) = self.known.get_mut(&number) {
            statement.types = (types.len() <= TYPES_LENGTH_MAX).then(|| types.to_vec());
            statement.told_at = self.uses;
        }
    }

    fn types_length(&self) -> usize {
        let types = self.known.values().filter_map(|it| it.types.as_ref());
        types.map(Vec::len).sum()
    }

    /// After an error, forgets the types sent with the last execution, since the server may not have accepted them.
    pub fn doubt_types(&mut self) {
        let told = self.known.values_mut().find(|it| it.told_at == self.uses);
        if let Some(statement) = told {
            statement.types = None;
        }
    }

    /// Removes a statement that the server no longer knows.
    pub fn forget(&mut self, number: u64) {
        self.known.remove(&number);
    }

    /// Removes all statements, once the server has dropped them.
    pub fn clear(&mut self) {
        self.known.clear();
    }

    fn oldest(&self, kept: &[u64]) -> Option<u64> {
        let free = self.known.iter().filter(|(it, _)| !kept.contains(it));
        let oldest = free.min_by_key(|(_, statement)| statement.used_at)?;
        Some(*oldest.0)
    }
}

impl Connection {
    /// Records a newly prepared statement. Closes the least recently used ones, except `kept`, to make room.
    pub fn add_statement(&mut self, number: u64, id: u32, kept: &[u64]) {
        self.close_statement(number);
        while self.statements.known.len() >= STATEMENTS_MAX
            && let Some(oldest) = self.statements.oldest(kept)
        {
            self.close_statement(oldest);
        }
        self.statements.uses += 1;
        let statement = OnServer {
            id,
            types: None,
            told_at: 0,
            used_at: self.statements.uses,
        };
        self.statements.known.insert(number, statement);
    }

    /// Queues a COM_STMT_CLOSE, which is sent with the next command.
    pub fn close_statement(&mut self, number: u64) {
        if let Some(statement) = self.statements.known.remove(&number) {
            let close = command::encode(CommandByte::STMT_CLOSE, &statement.id.to_le_bytes());
            put_packet(&mut self.outstanding, 0, &close);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn content(text: &str, schema: &str) -> Content {
        Content {
            prepare_wire: Rc::from(text.as_bytes()),
            schema: Some(Rc::from(schema)),
            settings: Rc::default(),
            collation: 45,
        }
    }

    #[test]
    fn prepared_statements_with_the_same_sql_schema_and_settings_share_one_id() {
        let mut contents = Contents::default();
        let first = contents.name(content("a", "shop"));
        assert!(!first.is_shared);
        let again = contents.name(content("a", "shop"));
        assert_eq!((again.number, again.is_shared), (first.number, true));
        let settings = Settings::from([(b"sql_mode".to_vec(), b"ANSI_QUOTES".to_vec())]);
        for other in [
            content("b", "shop"),
            content("a", "other"),
            Content {
                settings: Rc::new(settings),
                ..content("a", "shop")
            },
            Content {
                collation: 8,
                ..content("a", "shop")
            },
        ] {
            assert!(!contents.name(other).is_shared);
        }
        let long = "x".repeat(SHARED_LENGTH_MAX + 1);
        assert!(!contents.name(content(&long, "shop")).is_shared);
        assert!(!contents.name(content(&long, "shop")).is_shared);
    }

    #[test]
    fn cached_statements_that_are_no_longer_prepared_are_evicted() {
        let mut contents = Contents::default();
        let often = contents.name(content("often", "shop")).number;
        let once = contents.name(content("once", "shop")).number;
        for turn in 0..3 * GENERATION_LENGTH_MAX {
            contents.name(content(&turn.to_string(), "shop"));
            assert_eq!(contents.name(content("often", "shop")).number, often);
        }
        assert_ne!(contents.name(content("once", "shop")).number, once);
        assert!(contents.newer.len() + contents.older.len() <= 2 * GENERATION_LENGTH_MAX);
    }

    #[test]
    fn parameter_types_count_as_known_only_after_an_execution_sends_them() {
        let mut statements = Statements::default();
        let statement = OnServer {
            id: 7,
            types: None,
            told_at: 0,
            used_at: 0,
        };
        statements.known.insert(1, statement);
        for types in [&[][..], &[8, 0]] {
            let mut knows = || statements.use_of(1, types).unwrap().knows_types;
            // `use_of` alone records no types, because the execution may be refused before it is sent.
            assert!(!knows() && !knows(), "{types:?}");
            statements.bind(1, types);
            assert!(statements.use_of(1, types).unwrap().knows_types);
        }
        // If an execution that sent no parameter types fails, the earlier types still count as known.
        statements.doubt_types();
        assert!(statements.use_of(1, &[8, 0]).unwrap().knows_types);
        statements.bind(1, &[5, 0]);
        statements.doubt_types();
        assert!(!statements.use_of(1, &[5, 0]).unwrap().knows_types);
    }

    #[test]
    fn the_parameter_types_cached_per_connection_are_bounded() {
        let mut statements = Statements::default();
        for (number, length, others_are_known) in [
            (1, 10, true),
            (2, TYPES_LENGTH_MAX / 2, true),
            (3, TYPES_LENGTH_MAX / 2 - 10, true),
            (4, COUNTED_TYPES_LENGTH_MIN, false),
            (5, TYPES_LENGTH_MAX, false),
            (6, TYPES_LENGTH_MAX + 1, false),
        ] {
            let statement = OnServer {
                id: 0,
                types: None,
                told_at: 0,
                used_at: 0,
            };
            statements.known.insert(number, statement);
            let before = statements.types_length();
            let types = vec![0; length];
            statements.bind(number, &types);
            let in_use = statements.use_of(number, &types).unwrap();
            assert_eq!(in_use.knows_types, length <= TYPES_LENGTH_MAX);
            let kept = if others_are_known { before } else { 0 };
            let own = if in_use.knows_types { length } else { 0 };
            assert_eq!(statements.types_length(), kept + own, "{number}");
        }
    }

    #[test]
    fn the_least_recently_used_statement_is_evicted_first() {
        let mut statements = Statements::default();
        for number in 1..=3 {
            let statement = OnServer {
                id: number as u32,
                types: None,
                told_at: 0,
                used_at: number,
            };
            statements.known.insert(number, statement);
            statements.uses = number;
        }
        assert_eq!(statements.use_of(1, &[]).map(|it| it.id), Some(1));
        assert_eq!(statements.oldest(&[]), Some(2));
        assert_eq!(statements.oldest(&[2]), Some(3));
        assert_eq!(statements.oldest(&[1, 2, 3]), None);
    }
}
