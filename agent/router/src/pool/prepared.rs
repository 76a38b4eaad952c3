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

/// Prepared statements on one connection; beyond it, the one that was not used for the longest time is closed, and prepared anew when
/// it is needed. With the servers' `max_connections` this stays within their `max_prepared_stmt_count`.
const STATEMENTS_MAX: usize = 128;
/// Contents of one generation. The newer and the older one of a thread remember at most 8 MiB of texts.
const GENERATION_LENGTH_MAX: usize = 1_024;
/// Texts that are longer are not shared, in bytes of their packets.
const SHARED_LENGTH_MAX: usize = 4 << 10;

/// Longer types of parameters are counted; so many short ones as there are statements take little.
const COUNTED_TYPES_LENGTH_MIN: usize = 1 << 10;
/// So much of types is remembered for one connection: enough for as many parameters as a statement may have.
const TYPES_LENGTH_MAX: usize = 256 << 10;

/// What a server makes a prepared statement of.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Content {
    /// The packets of its COM_STMT_PREPARE.
    pub prepare_wire: Rc<[u8]>,
    pub schema: Option<Rc<str>>,
    pub settings: Rc<Settings>,
    pub collation: u8,
}

/// A content as a session names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Named {
    pub number: u64,
    /// It was prepared before: it may stay on servers when this session is done with it.
    pub is_shared: bool,
    /// With which the text was read, and where.
    pub settings: Rc<Settings>,
    pub schema: Option<Rc<str>>,
}

/// The contents that the sessions of a thread prepared lately.
#[derive(Debug, Default)]
pub struct Contents {
    newer: BTreeMap<Content, u64>,
    older: BTreeMap<Content, u64>,
    last_number: u64,
}

impl Contents {
    /// Names a content that is prepared: as the last time, if it is remembered.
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

    /// A number that nobody else gets.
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
    /// The types of parameters that it was executed with last; `None` before its first execution.
    types: Option<Vec<u8>>,
    /// With which use it was told them.
    told_at: u64,
    used_at: u64,
}

/// One that is about to be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InUse {
    pub number: u64,
    pub id: u32,
    /// The server has the types of its parameters from an execution before.
    pub knows_types: bool,
}

/// What was prepared on one connection, by the numbers of the contents.
#[derive(Debug, Default)]
pub struct Statements {
    known: BTreeMap<u64, OnServer>,
    uses: u64,
}

impl Statements {
    /// The server's word for a statement that is about to be used, with parameters of these types.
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

    /// An execution that is about to go out tells the server these types. What is not remembered it is told again.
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

    /// An error was the answer to the last use: the server may not have taken types that came with it.
    pub fn doubt_types(&mut self) {
        let told = self.known.values_mut().find(|it| it.told_at == self.uses);
        if let Some(statement) = told {
            statement.types = None;
        }
    }

    /// The server has forgotten it.
    pub fn forget(&mut self, number: u64) {
        self.known.remove(&number);
    }

    /// The server has forgotten all.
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
    /// The server has prepared a statement. Others are closed until there is room for it, but none of `kept`.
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

    /// Closes a prepared statement with the next command that goes out.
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
    fn the_same_text_read_in_the_same_way_has_one_number() {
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
    fn what_is_not_prepared_any_more_is_forgotten() {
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
    fn types_are_known_from_their_first_execution_on() {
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
            // To ask is not to tell: the execution may be refused before it goes out.
            assert!(!knows() && !knows(), "{types:?}");
            statements.bind(1, types);
            assert!(statements.use_of(1, types).unwrap().knows_types);
        }
        // An error that came with no types says nothing of them.
        statements.doubt_types();
        assert!(statements.use_of(1, &[8, 0]).unwrap().knows_types);
        statements.bind(1, &[5, 0]);
        statements.doubt_types();
        assert!(!statements.use_of(1, &[5, 0]).unwrap().knows_types);
    }

    #[test]
    fn what_connections_remember_of_types_has_a_bound() {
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
    fn the_one_that_was_not_used_for_the_longest_time_goes_first() {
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
