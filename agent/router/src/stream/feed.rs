//! Selects the events that a client gets from a succession of sources. Pure.
//!
//! A transaction is buffered until it is complete, so that another source can send it again if this one is lost.

use bytes::Bytes;
use vt_proto::atomic_commit::{DECISIONS, SCHEMA};
use vt_proto::commit_marks::COMMIT_MARKS;
use vt_proto::gtid::{GtidSet, GtidSource};
use vt_proto::row_moves::ROW_MOVES;
use vt_proto::user::User;
use vt_proto::workflow::{Mark, SCHEMA_PREFIX};
use vt_wire::Malformed;
use vt_wire::binlog::request::DumpRequest;
use vt_wire::binlog::statement::{statement_event, statement_event_with};
use vt_wire::binlog::stream::{Event, Payload, StreamReader, without_checksum, without_rows};
use vt_wire::binlog::xa::{XaStatement, blanked, with_length};
use vt_wire::binlog::{EventHeader, EventType};
use vt_wire::packet::put_packet;
use vt_wire::response::OK_BYTE;

use super::cascades::Cascades;
use super::fold::{Gtid, gtid_of};
use super::{Stop, is_control, lacks_right, may_stream, unreadable};
use crate::error::RouterError;

/// The most bytes buffered of one transaction. A longer one is forwarded as it arrives.
pub(super) const HELD_BYTES_MAX: usize = 1 << 20;
/// The most intervals in a client's GTID set. A set that grew only by failovers has far fewer.
const INTERVALS_MAX: usize = 4_096;
/// The schema of the agents' tables, such as the heartbeat. Clients look up each table and fail on one they cannot see.
const INTERNAL_SCHEMA: &str = "vitrail";
/// Schemas that hold no keyspace's rows: the agents' own, and those used by sessions without a database.
const OPEN_SCHEMAS: [&str; 3] = ["", INTERNAL_SCHEMA, "information_schema"];

#[derive(Debug)]
pub struct Feed {
    /// The client's starting GTID set, plus every complete transaction that was sent or is in `ready`.
    pub have: GtidSet,
    /// Packets for the client.
    pub ready: Vec<u8>,
    /// The sequence id of the next packet.
    pub sequence: u8,
    /// Whether the client expects event checksums: as it requested, then as the last format description event says.
    pub(super) checksums: bool,
    pub(super) wants_heartbeats: bool,
    /// `None` if the client runs cascades itself, or does not need them.
    pub cascades: Option<Cascades>,
    reader: StreamReader,
    is_first: bool,
    open: Option<Gtid>,
    held: Vec<Bytes>,
    /// The bytes of the open transaction so far, buffered or sent.
    open_bytes: usize,
    /// Whether all tables of the open transaction so far are the agents' own. `None` before its first table.
    is_internal: Option<bool>,
    /// The open transaction was written by a workflow.
    is_copy: bool,
    /// The open transaction has had an event other than a statement or a table map.
    has_rows: bool,
    /// The next row events belong to the table of atomic commit decisions.
    is_at_internal: bool,
    /// Whether some events of the open transaction were left out of the client's stream.
    has_dropped: bool,
    rest_length: u64,
}

fn source(sid: [u8; 16], tag: &[u8]) -> Result<GtidSource, Malformed> {
    GtidSource::from_bytes(sid, &String::from_utf8_lossy(tag))
        .map_err(|_| Malformed("a GTID whose tag is not valid"))
}

/// The schema that this event marks as the old copy of a moved shard, if any.
pub(super) fn old_copy_in(found: &Event<'_>) -> Option<String> {
    let Event::Statement { text, .. } = found else {
        return None;
    };
    match Mark::of(text)? {
        (_, Mark::OldCopy { schema }) => Some(schema),
        _ => None,
    }
}

/// Whether the event is a compressed transaction that has only tables of the agents, such as a heartbeat. Fails for a
/// compressed XA transaction, whose rows a consumer would publish before their outcome is known.
fn is_internal_payload(event: &[u8], has_checksum: bool) -> Result<bool, Stop> {
    let Some(mut payload) = Payload::open(event, has_checksum).map_err(unreadable)? else {
        return Ok(false);
    };
    let mut has_table = false;
    while let Some((found, _)) = payload.next_event().map_err(unreadable)? {
        match found {
            Event::Table { schema, .. } if schema == INTERNAL_SCHEMA.as_bytes() => has_table = true,
            Event::Statement { text, .. } if XaStatement::parse(text).is_some() => {
                let message = "a compressed XA transaction cannot be streamed: turn binlog_transaction_compression off, \
                               and begin with a new snapshot";
                return Err(RouterError::Stream(message.to_owned()).into());
            }
            Event::Statement { text, .. } if text == b"BEGIN" => {}
            Event::Table { .. } | Event::Statement { .. } => return Ok(false),
            _ => {}
        }
    }
    Ok(has_table)
}

impl Feed {
    pub fn new(
        request: &DumpRequest,
        sequence: u8,
        checksums: bool,
        wants_heartbeats: bool,
    ) -> Result<Self, Malformed> {
        let intervals = request.have.iter().map(|it| it.intervals.len().max(1));
        if intervals.sum::<usize>() > INTERVALS_MAX {
            return Err(Malformed("a GTID set with more than 4096 intervals"));
        }
        let mut have = GtidSet::new();
        for part in &request.have {
            let source = source(part.sid, &part.tag)?;
            for (from, to) in &part.intervals {
                have.add(source.clone(), *from, *to);
            }
        }
        Ok(Self {
            have,
            ready: Vec::new(),
            sequence,
            checksums,
            wants_heartbeats,
            cascades: None,
            reader: StreamReader::default(),
            is_first: true,
            open: None,
            held: Vec::new(),
            open_bytes: 0,
            is_internal: None,
            is_copy: false,
            has_rows: false,
            is_at_internal: false,
            has_dropped: false,
            rest_length: 0,
        })
    }

    /// Resets for a new source server. False if the client has received half a transaction, and must be disconnected.
    pub fn change_source(&mut self) -> bool {
        (self.reader, self.is_first, self.open) = (StreamReader::default(), true, None);
        self.held.clear();
        std::mem::take(&mut self.open_bytes) <= HELD_BYTES_MAX
    }

    #[must_use]
    pub fn is_inside(&self) -> bool {
        self.open.is_some()
    }

    /// Processes one event. `check_old_copy` may refuse a transaction that marks a schema as moved away.
    pub fn take(
        &mut self,
        event: Bytes,
        user: &User,
        check_old_copy: impl Fn(&str, &Gtid) -> Result<(), RouterError>,
    ) -> Result<(), Stop> {
        let found = self.reader.take(&event).map_err(unreadable)?;
        let is_of_workflow = self.is_of_workflow(&found);
        if let Some(cascades) = &mut self.cascades {
            match &found {
                Event::Begin(begin) => cascades.begin(begin.time_us),
                Event::Statement { text, .. } if !is_control(text) => cascades.forget_keys(),
                _ if is_of_workflow => {}
                Event::Table { .. } => cascades.take_table(&event),
                Event::Inside => cascades.take_rows(&event, self.reader.has_checksums()),
                _ => {}
            }
        }
        if is_of_workflow {
            if let Some((schema, gtid)) = old_copy_in(&found).zip(self.open.as_ref()) {
                check_old_copy(&schema, gtid)?;
            }
            return self.take_of_workflow(&found, event.clone(), user);
        }
        if self.is_internal_ddl(&found) || is_internal_payload(&event, self.reader.has_checksums())?
        {
            return self.replace_transaction(Some(Mark::Internal), event, user);
        }
        if !may_stream(user, None) {
            check_schemas(&found, &event, user)?;
        }
        if self.is_of_internal_row(&found, &event) {
            self.leave_out(&event);
            return Ok(());
        }
        // A source's first event, a rotate event, always has a checksum. Remove it if the client expects none.
        let is_first = std::mem::take(&mut self.is_first);
        match found {
            Event::Between if is_first && !self.checksums => self.put(&without_checksum(&event)),
            Event::Between => self.put(&event),
            Event::Heartbeat if self.wants_heartbeats && !self.is_inside() => self.put(&event),
            Event::Heartbeat => {}
            Event::Format => {
                self.checksums = self.reader.has_checksums();
                self.put(&event);
            }
            Event::Begin(begin) => {
                self.open = Some(gtid_of(&begin).map_err(unreadable)?);
                (self.is_at_internal, self.rest_length) =
                    (false, begin.length - event.len() as u64);
                self.has_dropped = false;
                self.open_bytes = event.len();
                self.is_internal = None;
                (self.is_copy, self.has_rows) = (false, false);
                self.held.push(event);
            }
            Event::Table { schema, .. } => {
                let is_internal = schema == INTERNAL_SCHEMA.as_bytes();
                self.is_internal = Some(is_internal && self.is_internal != Some(false));
                self.hold(event);
            }
            Event::Statement { .. } => self.hold(event),
            Event::Inside => {
                self.has_rows = true;
                self.hold(event);
            }
        }
        Ok(())
    }

    /// Whether the event is DDL on the agents' own schema, which a replica would need a filter for.
    fn is_internal_ddl(&self, found: &Event<'_>) -> bool {
        let Event::Statement { schemas, .. } = found else {
            return false;
        };
        let is_open = |schema: &&[u8]| OPEN_SCHEMAS.iter().any(|it| it.as_bytes() == *schema);
        self.held.len() == 1
            && !self.reader.is_inside()
            && schemas.contains(&INTERNAL_SCHEMA.as_bytes())
            && schemas.iter().all(is_open)
    }

    /// Whether the event belongs to a row of an internal table. It is hidden: clients fail on a table that they cannot see.
    fn is_of_internal_row(&mut self, found: &Event<'_>, event: &[u8]) -> bool {
        if let Event::Table { schema, table } = found {
            self.is_at_internal = *schema == SCHEMA.as_bytes()
                && [DECISIONS, ROW_MOVES, COMMIT_MARKS]
                    .iter()
                    .any(|it| it.as_bytes() == *table);
        }
        self.is_at_internal && EventHeader::parse(event).is_ok_and(|it| it.kind.is_of_rows())
    }

    fn leave_out(&mut self, event: &[u8]) {
        if self.open_bytes > HELD_BYTES_MAX {
            // The transaction's length was sent already, so send a blank event of the same size.
            self.put(&blanked(event, self.reader.has_checksums()));
        } else {
            self.has_dropped = true;
            self.rest_length -= event.len() as u64;
        }
    }

    /// Whether a workflow wrote the event. Its transactions begin with a row in its own schema, and its DDL with a
    /// comment. Under LOCK TABLES, the table maps of all locked tables come before that row.
    fn is_of_workflow(&self, found: &Event<'_>) -> bool {
        match found {
            Event::Table { schema, .. } => {
                self.is_copy || !self.has_rows && schema.starts_with(SCHEMA_PREFIX.as_bytes())
            }
            Event::Statement { text, .. } => self.is_copy || Mark::of(text).is_some(),
            Event::Inside => self.is_copy,
            _ => false,
        }
    }

    /// Hides a workflow's transaction: clients get an empty one for copied rows, and an ALTER TABLE for the switch.
    fn take_of_workflow(
        &mut self,
        found: &Event<'_>,
        event: Bytes,
        user: &User,
    ) -> Result<(), Stop> {
        self.is_copy = true;
        if self.reader.is_inside() {
            return Ok(());
        }
        let mark = match found {
            Event::Statement { text, .. } => Mark::of(text).map(|it| it.1),
            _ => None,
        };
        self.replace_transaction(mark, event, user)
    }

    /// Ends the open transaction without its rows. `event` is its last, and is replaced by what `mark` stands for.
    fn replace_transaction(
        &mut self,
        mark: Option<Mark>,
        event: Bytes,
        user: &User,
    ) -> Result<(), Stop> {
        let sums = self.reader.has_checksums();
        let events = match mark {
            None => vec![event.to_vec()],
            Some(Mark::Internal | Mark::OldCopy { .. }) => {
                Vec::from(["BEGIN", "COMMIT"].map(|it| statement_event(&event, "", it, sums)))
            }
            Some(Mark::Alter { schema, .. }) if !may_stream(user, schema.split('$').next()) => {
                return Err(lacks_right(user, "'*'").into());
            }
            Some(Mark::Alter {
                schema,
                statement,
                status,
            }) => {
                vec![statement_event_with(
                    &event,
                    &status,
                    (&schema, &statement),
                    sums,
                )]
            }
            Some(Mark::Switch | Mark::Split | Mark::AlterShards { .. }) => {
                return Err(switched(self.open.as_ref()).into());
            }
        };
        self.held.extend(events.into_iter().map(Bytes::from));
        self.drop_held_rows();
        for event in std::mem::take(&mut self.held) {
            self.put(&event);
        }
        self.end_transaction();
        Ok(())
    }

    fn end_transaction(&mut self) {
        if let Some((source, number)) = self.open.take() {
            self.have.add(source, number, number);
            self.open_bytes = 0;
        }
    }

    fn hold(&mut self, event: Bytes) {
        self.open_bytes = self.open_bytes.saturating_add(event.len());
        self.held.push(event);
        let is_whole = !self.reader.is_inside();
        if is_whole && self.open_bytes <= HELD_BYTES_MAX && self.is_internal == Some(true) {
            self.drop_held_rows();
        }
        if is_whole || self.open_bytes > HELD_BYTES_MAX {
            if std::mem::take(&mut self.has_dropped)
                && let Some(gtid) = self.held.first_mut()
                && let Ok(shorter) =
                    with_length(gtid, self.rest_length, self.reader.has_checksums())
            {
                *gtid = shorter.into();
            }
            for event in std::mem::take(&mut self.held) {
                self.put(&event);
            }
        }
        if is_whole {
            self.end_transaction();
        }
    }

    /// Drops the buffered rows but keeps the GTID. Otherwise the client's position would have a gap for each heartbeat.
    fn drop_held_rows(&mut self) {
        let events: Vec<&[u8]> = self.held.iter().map(|it| &it[..]).collect();
        if let Some(kept) = without_rows(&events, self.reader.has_checksums()) {
            self.held = kept.into_iter().map(Bytes::from).collect();
        }
    }

    pub(super) fn put(&mut self, event: &[u8]) {
        self.put_payload(&[&[OK_BYTE], event].concat());
    }

    pub fn put_payload(&mut self, payload: &[u8]) {
        self.sequence = put_packet(&mut self.ready, self.sequence, payload);
    }
}

/// The error for a workflow's switch, which a client that filters by schema or caches table definitions would miss.
pub(super) fn switched(transaction: Option<&Gtid>) -> RouterError {
    let mut gtid = GtidSet::new();
    if let Some((source, number)) = transaction.cloned() {
        gtid.add(source, number, number);
    }
    RouterError::Stream(format!(
        "a workflow switched tables to other schemas or definitions in transaction {gtid}, which changed no row. You have every \
             change before it. See `vtctl workflow list --all`, adapt this client, add that GTID to its position, and connect again"
    ))
}

/// Checks the user's rights on the event's schemas: the log also has keyspaces that were deleted or created later.
fn check_schemas(found: &Event<'_>, event: &[u8], user: &User) -> Result<(), RouterError> {
    let kind = EventHeader::parse(event)?.kind;
    // The router cannot tell which schemas the rows and SQL inside these events belong to.
    if matches!(kind, EventType::TRANSACTION_PAYLOAD | EventType::ROWS_QUERY) {
        return Err(lacks_right(user, "'*'"));
    }
    let schemas = match found {
        Event::Table { schema, .. } => std::slice::from_ref(schema),
        Event::Statement { schemas, .. } => schemas,
        _ => &[],
    };
    for schema in schemas {
        let schema = String::from_utf8_lossy(schema);
        let keyspace = schema.split('$').next();
        if !OPEN_SCHEMAS.contains(&&*schema) && !may_stream(user, keyspace) {
            return Err(lacks_right(user, "'*'"));
        }
    }
    Ok(())
}

#[cfg(test)]
pub(super) mod tests {
    use vt_proto::user::PasswordHashes;

    use super::*;

    pub fn event(kind: u8, body: &[u8]) -> Bytes {
        let length = (19 + body.len() as u32).to_le_bytes();
        [&[0, 0, 0, 0, kind, 0, 0, 0, 0][..], &length, &[0; 6], body]
            .concat()
            .into()
    }

    /// A transaction with a GTID, a table map, and two row events of `rows` bytes each.
    fn transaction(number: u64, schema: &str, rows: usize) -> Vec<Bytes> {
        let rows = event(30, &vec![7; rows]);
        with_gtid(number, vec![table(schema), rows.clone(), rows])
    }

    pub fn table(schema: &str) -> Bytes {
        let names = [
            &[0; 8][..],
            &[schema.len() as u8],
            schema.as_bytes(),
            b"\0\x01t",
        ];
        event(19, &names.concat())
    }

    pub fn with_gtid(number: u64, mut events: Vec<Bytes>) -> Vec<Bytes> {
        let head = [&[0][..], &[1; 16], &number.to_le_bytes(), &[0; 24], &[0xFE]].concat();
        let length = 19 + head.len() + 8 + events.iter().map(Bytes::len).sum::<usize>();
        let body = [&head[..], &(length as u64).to_le_bytes()].concat();
        events.insert(0, event(33, &body));
        events
    }

    fn user(place: &str) -> User {
        User {
            name: "cdc".parse().unwrap(),
            password: PasswordHashes::HIDDEN,
            grants: [(place.parse().unwrap(), "read,stream".parse().unwrap())].into(),
            connections_max: None,
            statements_per_second_max: None,
            certificate: None,
        }
    }

    fn feed() -> Feed {
        Feed::new(&DumpRequest::default(), 1, true, false).unwrap()
    }

    fn take(feed: &mut Feed, events: &[Bytes], user: &User) -> Result<(), Stop> {
        let mut events = events.iter().cloned();
        events.try_for_each(|it| feed.take(it, user, |_, _| Ok(())))
    }

    #[test]
    fn a_stream_may_switch_servers_unless_the_client_has_received_part_of_a_transaction() {
        let (mut feed, user, short) = (feed(), user("*"), transaction(1, "shop", 10));
        take(&mut feed, &short[..3], &user).unwrap();
        assert!(feed.ready.is_empty() && feed.change_source() && feed.have.is_empty());
        take(&mut feed, &short, &user).unwrap();
        assert_eq!((feed.sequence, feed.have.count()), (5, 1));
        let long = transaction(2, "shop", HELD_BYTES_MAX);
        take(&mut feed, &long[..3], &user).unwrap();
        assert_eq!((feed.sequence, feed.have.count()), (8, 1));
        assert!(!feed.change_source());
    }

    #[test]
    fn a_heartbeat_write_becomes_an_empty_transaction() {
        let (rows, commit) = (event(31, &[7; 300]), event(16, &[0; 8]));
        for (schemas, is_emptied) in [
            (&["vitrail"][..], true),
            (&["shop"], false),
            (&["vitrail", "shop"], false),
            (&["shop", "vitrail"], false),
        ] {
            let events = schemas.iter().flat_map(|it| [table(it), rows.clone()]);
            let whole = with_gtid(1, events.chain([commit.clone()]).collect());
            let sent = if is_emptied {
                with_gtid(1, vec![commit.clone()])
            } else {
                whole.clone()
            };
            let (mut found, mut expected) = (feed(), feed());
            take(&mut found, &whole, &user("*")).unwrap();
            sent.iter().for_each(|it| expected.put(it));
            assert_eq!(found.ready, expected.ready, "{schemas:?}");
            assert_eq!(found.have.count(), 1);
        }
    }

    #[test]
    fn the_decision_row_of_an_atomic_commit_is_hidden_from_the_client() {
        let names = [&[0; 8][..], b"\x07vitrail\0\x10commit_decisions"].concat();
        let (decision, commit) = ([event(19, &names), event(30, &[9; 40])], event(16, &[0; 8]));
        for (length, kinds) in [
            (10, &[33, 19, 30, 16][..]),
            (HELD_BYTES_MAX, &[33, 19, 30, 28, 28, 16]),
        ] {
            let rows = [table("shop"), event(30, &vec![7; length])];
            let whole = with_gtid(
                1,
                [&rows[..], &decision, std::slice::from_ref(&commit)].concat(),
            );
            let (mut feed, mut reader) = (feed(), StreamReader::default());
            take(&mut feed, &whole, &user("shop")).unwrap();
            let sent =
                Vec::from_iter(crate::backend::renamed::packets(&feed.ready).map(|it| &it.1[1..]));
            assert!(sent.iter().all(|it| reader.take(it).is_ok()) && !reader.is_inside());
            assert_eq!(Vec::from_iter(sent.iter().map(|it| it[4])), kinds);
        }
    }

    #[test]
    fn events_of_a_keyspace_without_the_stream_right_are_not_sent() {
        for (schema, place, passes) in [
            ("shop", "shop", true),
            ("shop$_80", "shop", true),
            ("vitrail", "shop", true),
            ("shops", "shop", false),
            ("mysql", "shop", false),
            ("bank", "*", true),
        ] {
            let mut feed = feed();
            let taken = take(&mut feed, &transaction(1, schema, 10), &user(place));
            assert_eq!((taken.is_ok(), feed.ready.is_empty()), (passes, !passes));
        }
        let mut packed = transaction(1, "shop", 10);
        packed[1] = event(EventType::TRANSACTION_PAYLOAD.0, b"");
        assert!(take(&mut feed(), &packed, &user("shop")).is_err());
    }
}
