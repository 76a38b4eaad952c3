//! Rewrites several servers' transactions into one binary log that has only the keyspace, under its own name. Pure.

use vt_proto::atomic_commit::{DECISIONS, SCHEMA};
use vt_proto::gtid::GtidSet;
use vt_proto::workflow::{Mark, SCHEMA_PREFIX};
use vt_wire::Malformed;
use vt_wire::binlog::edit::{
    ChosenTables, at_offset, heartbeat, with_statement, with_table, without_foreign_key_checks,
};
use vt_wire::binlog::rows::is_insert;
use vt_wire::binlog::statement::{statement_event, statement_event_with, transaction_settings};
use vt_wire::binlog::stream::{Event, rotation, without_checksum};
use vt_wire::binlog::xa::with_length;
use vt_wire::binlog::{EventHeader, EventType, MAGIC};

use super::column_switch::ColumnSwitch;
use super::direct_change::DirectChanges;
use super::granted::GrantedTables;
use super::recent::{RecentRows, RowLoss, Times};
use super::reference_tables::ReferenceTables;
use crate::error::RouterError;
use crate::stream::cascades::Cascades;
use crate::stream::feed::{Feed, HELD_BYTES_MAX, switched};
use crate::stream::fold::Gtid;
use crate::stream::{Stop, is_control, unreadable};

/// The size at which a new log file begins. Offsets in a file have only 32 bits.
const FILE_BYTES_MAX: u32 = 1 << 30;
/// The routers' own tables, which clients do not see.
const HIDDEN_PREFIX: &str = "_vitrail_";
const SAVEPOINT_WORDS: [&[u8]; 2] = [b"SAVEPOINT ", b"ROLLBACK TO "];
const FORGOTTEN: &str = "frees keys that rows of another shard may have taken, and the router cannot send those again. Start from \
    a new copy of the data, change such keys in smaller transactions, and leave binlog_row_value_options empty";
const KEY_CHANGED: &str = "frees a key that another shard has taken, and one of the two rows has changed its primary key, which \
    your replica may have skipped. Start from a new copy of the data";
const CASCADED: &str = "frees a key that a row of another shard has taken, and a cascade may have changed that row since, which \
    MySQL does not log. Start from a new copy of the data";
const KEY_NOT_LOGGED: &str = "changes rows whose keys may have moved to another shard, and with binlog_row_metadata = MINIMAL \
    the router cannot tell. Set that to FULL on each mysqld, and ten minutes later start from a new copy of the data";

#[must_use]
pub fn file_name(keyspace: &str, number: u32) -> String {
    format!("{keyspace}.{number:06}")
}

#[derive(Default)]
struct Transaction {
    /// The time of its commit, until its first event is taken.
    new_at_us: Option<u64>,
    gtid: Option<Gtid>,
    has_checksums: bool,
    /// The buffered events, GTID first. A long transaction is sent on as it arrives, with the source's declared length.
    held: Vec<Vec<u8>>,
    held_bytes: usize,
    is_sent_in_part: bool,
    tables: ChosenTables,
    has_rows: bool,
    is_copy: bool,
    has_own_rows: bool,
    /// The places in `held` of each SAVEPOINT and ROLLBACK TO.
    savepoints: Vec<usize>,
    rolls_back: bool,
}

pub struct Rewriter {
    pub keyspace: String,
    pub reference_tables: ReferenceTables,
    pub granted: GrantedTables,
    pub direct_changes: DirectChanges,
    /// The recently written rows. Tracked only while the keyspace is on several replica sets.
    pub recent: Option<RecentRows>,
    /// The first format description of any source, and whether it announces checksums.
    format: Option<(Vec<u8>, bool)>,
    server_id: u32,
    file: u32,
    offset: u32,
    open: Transaction,
}

/// The position of `part` in `text`, ignoring case, as a server may do for names.
fn find(text: &[u8], part: &[u8]) -> Option<usize> {
    text.windows(part.len())
        .position(|it| it.eq_ignore_ascii_case(part))
}

impl Rewriter {
    pub fn new(keyspace: &str) -> Self {
        Self {
            keyspace: keyspace.to_owned(),
            reference_tables: ReferenceTables::default(),
            granted: GrantedTables::default(),
            direct_changes: DirectChanges::default(),
            recent: None,
            format: None,
            server_id: 0,
            file: 0,
            offset: 0,
            open: Transaction::default(),
        }
    }

    /// Creates a second rewriter for the same keyspace, and moves the recently written rows into it.
    pub fn lend_recent(&mut self) -> Self {
        Self {
            reference_tables: self.reference_tables.clone(),
            granted: self.granted.clone(),
            recent: self.recent.take(),
            ..Self::new(&self.keyspace)
        }
    }

    /// Whether `schema` is the keyspace's first shard, such as `shop$_80`. `None` for a schema of another keyspace.
    fn is_first_shard(&self, schema: &[u8]) -> Option<bool> {
        let (name, range) = schema.split_at_checked(self.keyspace.len())?;
        match range {
            // Ignore case, because a server may log names in lower case. No two keyspace names differ only in case.
            _ if !name.eq_ignore_ascii_case(self.keyspace.as_bytes()) => None,
            [] | [b'$', b'_', ..] => Some(true),
            [b'$', ..] => Some(false),
            _ => None,
        }
    }

    /// The switch that an event is, if it changes the columns of one of the keyspace's tables.
    pub fn column_switch(&self, found: &Event<'_>) -> Option<ColumnSwitch> {
        let Event::Statement { text, .. } = found else {
            return None;
        };
        let (workflow, mark) = Mark::of(text)?;
        let Mark::AlterShards {
            schema,
            statement,
            keeps_columns: false,
            ..
        } = mark
        else {
            return None;
        };
        Some(ColumnSwitch {
            has_first_shard: self.is_first_shard(schema.as_bytes())?,
            change: (workflow, statement),
        })
    }

    pub fn describe(
        &mut self,
        format: &[u8],
        has_checksums: bool,
        feed: &mut Feed,
    ) -> Result<(), Malformed> {
        if self.format.is_some() {
            return Ok(());
        }
        self.server_id = EventHeader::parse(format)?.server_id;
        self.format = Some((format.to_vec(), has_checksums));
        self.begin_file(feed)
    }

    fn begin_file(&mut self, feed: &mut Feed) -> Result<(), Malformed> {
        let Some((format, has_checksums)) = &self.format else {
            return Ok(());
        };
        self.file += 1;
        let rotation = rotation(self.server_id, &file_name(&self.keyspace, self.file), &[]);
        feed.put(&if feed.checksums {
            rotation
        } else {
            without_checksum(&rotation)
        });
        feed.checksums = *has_checksums;
        // A format description event always has room for a checksum.
        let format = at_offset(format, MAGIC.len() as u32, (true, true))?;
        self.offset = (MAGIC.len() + format.len()) as u32;
        feed.put(&format);
        Ok(())
    }

    pub fn heartbeat(&self, feed: &mut Feed) {
        if feed.wants_heartbeats && self.format.is_some() {
            let file = file_name(&self.keyspace, self.file);
            feed.put(&heartbeat(
                self.server_id,
                &file,
                self.offset,
                feed.checksums,
            ));
        }
    }

    pub fn begin(&mut self, gtid_event: &[u8], (gtid, times): (Gtid, Times), has_checksums: bool) {
        if let Some(recent) = &mut self.recent {
            recent.begin(times);
        }
        self.open = Transaction {
            gtid: Some(gtid),
            new_at_us: Some(times.commit_us),
            has_checksums,
            held: vec![gtid_event.to_vec()],
            ..Transaction::default()
        };
    }

    /// Discards the open transaction. False if the client has received part of it, and must be disconnected.
    pub fn forget_transaction(&mut self) -> bool {
        !std::mem::take(&mut self.open).is_sent_in_part
    }

    pub fn take(&mut self, found: &Event<'_>, event: &[u8], feed: &mut Feed) -> Result<(), Stop> {
        if let Some((time_us, cascades)) = self.open.new_at_us.take().zip(feed.cascades.as_mut()) {
            cascades.begin(time_us);
        }
        let events = match found {
            Event::Table { schema, table } => {
                return self.take_table((schema, table), event, feed);
            }
            Event::Statement { schemas, text } => {
                // DDL may remove remembered rows. Skip a workflow's internal renames, which leave rows in their shards.
                if let Some(recent) = &mut self.recent
                    && !matches!(Mark::of(text), Some((_, Mark::Internal)))
                {
                    recent.take_statement(schemas, text);
                }
                if !is_control(text) {
                    self.forget_keys(feed);
                }
                if Mark::of(text).is_none() && !is_control(text) {
                    self.direct_changes.take_statement(schemas, text);
                }
                let own = self.statement(schemas, text, event)?;
                if own.is_some() && SAVEPOINT_WORDS.iter().any(|it| text.starts_with(it)) {
                    self.open.savepoints.push(self.open.held.len());
                    self.open.rolls_back |= text.starts_with(b"ROLLBACK");
                }
                Vec::from_iter(own)
            }
            Event::Inside => self.rows(event, feed)?,
            _ => Vec::new(),
        };
        self.open.held_bytes += events.iter().map(Vec::len).sum::<usize>();
        self.open.held.extend(events);
        if self.open.held_bytes > HELD_BYTES_MAX {
            self.open.is_sent_in_part = true;
            self.send(feed).map_err(unreadable)?;
        }
        Ok(())
    }

    /// Has the keys of the tables read again before they are next needed.
    pub fn forget_keys(&mut self, feed: &mut Feed) {
        self.recent.iter_mut().for_each(RecentRows::forget_keys);
        feed.cascades.iter_mut().for_each(Cascades::forget_keys);
    }

    /// Whether the keyspace's unique keys must be read before this event is taken.
    pub fn needs_keys(&self, found: &Event<'_>) -> bool {
        matches!(found, Event::Table { schema, .. } if self.is_first_shard(schema).is_some())
    }

    fn take_table(
        &mut self,
        (schema, table): (&[u8], &[u8]),
        map: &[u8],
        feed: &mut Feed,
    ) -> Result<(), Stop> {
        // Each part of an atomic commit ends with a row in this table.
        if let Some(recent) = &self.recent
            && (schema, table) == (SCHEMA.as_bytes(), DECISIONS.as_bytes())
        {
            recent.check_part().map_err(|it| self.error_of(&it))?;
        }
        // Recognize a workflow's transaction by its first row, which is always in the workflow's own schema.
        self.open.is_copy |= !self.open.has_rows && schema.starts_with(SCHEMA_PREFIX.as_bytes());
        let Some(is_first) = self.is_first_shard(schema) else {
            return Ok(());
        };
        if table.starts_with(HIDDEN_PREFIX.as_bytes())
            || !self.granted.has_table(table)
            || !is_first && self.reference_tables.has(schema, table)
        {
            return Ok(());
        }
        if !self.open.is_copy {
            self.direct_changes.check_rows(schema, table)?;
        }
        if let Some(cascades) = feed.cascades.as_mut().filter(|_| !self.open.is_copy) {
            cascades.take_table(map);
        }
        let name = (self.keyspace.as_bytes(), table);
        let map = with_table(map, name, self.open.has_checksums).map_err(unreadable)?;
        if let Some(recent) = &mut self.recent {
            recent.take_table((schema, table), &map, self.open.has_checksums);
        }
        self.open.has_own_rows = true;
        self.open.tables.choose(map).map_err(unreadable)
    }

    fn rows(&mut self, event: &[u8], feed: &mut Feed) -> Result<Vec<Vec<u8>>, Stop> {
        match EventHeader::parse(event).map_err(unreadable)?.kind {
            EventType::XID => Ok(vec![event.to_vec()]),
            EventType::TRANSACTION_PAYLOAD => Err(RouterError::Stream(
                "the log of a keyspace cannot be read from compressed transactions: turn binlog_transaction_compression off".to_owned(),
            )
            .into()),
            kind => {
                self.open.has_rows |= kind.has_rows();
                let chosen = self.open.tables.statement(event, self.open.has_checksums).map_err(unreadable)?;
                let (Some([map, mut rows]), sums) = (chosen.filter(|_| !self.open.is_copy), self.open.has_checksums) else {
                    return Ok(Vec::new());
                };
                feed.cascades.iter_mut().for_each(|it| it.take_rows(event, sums));
                let Some(recent) = &mut self.recent else {
                    return Ok(vec![map, rows]);
                };
                let repeated = recent.take_rows(event, sums).map_err(|it| self.error_of(&it))?;
                // An early INSERT displaces a row at a replica, which must not delete that row's children too.
                if is_insert(event) {
                    rows = without_foreign_key_checks(&rows, sums);
                }
                Ok([map, rows].into_iter().chain(repeated).collect())
            }
        }
    }

    fn error_of(&self, loss: &RowLoss) -> RouterError {
        let mut gtid = GtidSet::new();
        if let Some((source, number)) = self.open.gtid.clone() {
            gtid.add(source, number, number);
        }
        let reason = match loss {
            RowLoss::Forgotten => FORGOTTEN,
            RowLoss::KeyNotLogged => KEY_NOT_LOGGED,
            RowLoss::KeyChanged => KEY_CHANGED,
            RowLoss::Cascaded => CASCADED,
        };
        RouterError::Stream(format!("transaction {gtid} {reason}"))
    }

    /// Rewrites a statement event. DDL runs in every shard, and the client gets only the first shard's.
    fn statement(
        &self,
        schemas: &[&[u8]],
        text: &[u8],
        event: &[u8],
    ) -> Result<Option<Vec<u8>>, Stop> {
        let (name, sums) = (self.keyspace.as_str(), self.open.has_checksums);
        if self.open.is_copy && SAVEPOINT_WORDS.iter().any(|it| text.starts_with(it)) {
            return Ok(None);
        }
        if is_control(text) {
            // The sql_mode also decides how the name of a savepoint is quoted.
            let settings = transaction_settings(event).map_err(unreadable)?;
            let text = String::from_utf8_lossy(text);
            return Ok(Some(statement_event_with(
                event,
                settings,
                ("", &text),
                sums,
            )));
        }
        let names_keyspace = || {
            ["`", "$"]
                .iter()
                .any(|end| find(text, format!("`{name}{end}").as_bytes()).is_some())
        };
        let schema = match Mark::of(text).map(|it| it.1) {
            Some(Mark::Switch) if names_keyspace() => {
                return Err(switched(self.open.gtid.as_ref()).into());
            }
            Some(
                Mark::Alter {
                    schema,
                    statement,
                    status,
                }
                | Mark::AlterShards {
                    schema,
                    statement,
                    status,
                    ..
                },
            ) => {
                let is_sent = self.is_first_shard(schema.as_bytes()) == Some(true)
                    && self.granted.has_statement(statement.as_bytes());
                let alter = || statement_event_with(event, &status, (name, &statement), sums);
                return Ok(is_sent.then(alter));
            }
            Some(_) => None,
            None => schemas
                .iter()
                .find(|it| self.is_first_shard(it) == Some(true)),
        };
        let schema = schema.filter(|_| self.granted.has_statement(text));
        let Some(schema) =
            schema.filter(|_| find(text, format!("`{HIDDEN_PREFIX}").as_bytes()).is_none())
        else {
            return Ok(None);
        };
        let (mut renamed, mut rest) = (Vec::new(), text);
        while schema.contains(&b'$')
            && let Some(at) = find(rest, schema)
        {
            renamed.extend([&rest[..at], name.as_bytes()].concat());
            rest = &rest[at + schema.len()..];
        }
        renamed.extend(rest);
        with_statement(event, name, &renamed, sums)
            .map(Some)
            .map_err(unreadable)
    }

    fn send(&mut self, feed: &mut Feed) -> Result<(), Malformed> {
        for event in std::mem::take(&mut self.open.held) {
            let event = at_offset(
                &event,
                self.offset,
                (self.open.has_checksums, feed.checksums),
            )?;
            self.offset = self.offset.wrapping_add(event.len() as u32);
            feed.put(&event);
        }
        Ok(())
    }

    /// Ends a transaction. One without changes of the keyspace is sent empty, so that the client's position has no gap.
    pub fn end(&mut self, feed: &mut Feed) -> Result<(), Malformed> {
        let (open, sums) = (&mut self.open.held, self.open.has_checksums);
        if !self.open.is_sent_in_part {
            // Their names may be those of another keyspace, and only a rollback of own rows needs them.
            if !(self.open.has_own_rows && self.open.rolls_back) {
                let mut places = 0..;
                open.retain(|_| {
                    places
                        .next()
                        .is_some_and(|it| self.open.savepoints.binary_search(&it).is_err())
                });
            }
            if let [gtid] = &open[..] {
                open.extend(["BEGIN", "COMMIT"].map(|it| statement_event(gtid, "", it, sums)));
            }
            let rest = open.iter().skip(1).map(Vec::len).sum::<usize>();
            // A tagged GTID event keeps its old transaction length, which clients only display.
            if let Some(gtid) = open.first_mut()
                && let Ok(exact) = with_length(gtid, rest as u64, sums)
            {
                *gtid = exact;
            }
        }
        self.send(feed)?;
        self.open = Transaction::default();
        if self.offset > FILE_BYTES_MAX {
            self.begin_file(feed)
        } else {
            Ok(())
        }
    }
}
