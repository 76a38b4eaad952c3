//! Sets a pooled connection to the state that a session expects: variables, schema and last insert id.
//!
//! This takes one round trip, or none if the same session used the connection last.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::timeout;
use vt_wire::Capabilities;
use vt_wire::collation;
use vt_wire::command::{CommandByte, encode, encode_query};
use vt_wire::packet::put_packet;
use vt_wire::result_set::TextResult;
use vt_wire::scanner::Answer;

use super::connection::{ConnectError, Connection, Deferred};
use super::insert_id::{InsertId, LastInsertId};
use super::settings::{CLOCK, Settings, default_assignments, put_assignments, track_assignment};

/// The timeout for setting a connection's state, which takes a few commands that touch no table.
const ALIGN_TIME_MAX: Duration = Duration::from_secs(3);
/// The schema for a connection that should have none, since it cannot be unset. It has no user tables.
const NEUTRAL_SCHEMA: &str = "information_schema";

/// The query for LAST_INSERT_ID(). It has a LIMIT because the previous session's `sql_select_limit` may be 0.
const LAST_INSERT_ID: &[u8] = b"SELECT CAST(LAST_INSERT_ID() AS BINARY) LIMIT 1";

/// The state that a session expects.
#[derive(Debug, Clone, Copy)]
pub struct WantedState<'a> {
    pub session: u64,
    pub collation: u8,
    pub settings: &'a Rc<Settings>,
    pub schema: Option<&'a Rc<str>>,
    /// The session's capabilities. Only multi-statement support can be switched on an open connection.
    pub capabilities: Capabilities,
    pub insert_id: &'a Rc<LastInsertId>,
    /// The session holds the connection, so a reset would silently drop its transaction, locks and user variables. It
    /// may have variables that the session did not set: MySQL also reports those of a SET_VAR hint or trigger.
    pub is_held: bool,
}

/// Why a connection could not be set to the session's state.
#[derive(Debug)]
pub enum AlignError {
    /// Take another connection: this one is gone, or cannot be reset.
    Replace(ConnectError),
    /// The server refuses the session's state.
    Refused { code: u16, message: String },
}

struct Batch {
    capabilities: Capabilities,
    commands: Vec<u8>,
    answers: Vec<Answer>,
}

impl Batch {
    fn new(capabilities: Capabilities) -> Self {
        Self {
            capabilities,
            commands: Vec::new(),
            answers: Vec::new(),
        }
    }

    fn add(&mut self, command: CommandByte, arguments: &[u8], answer: Answer) {
        let payload = match command {
            CommandByte::QUERY => encode_query(arguments, self.capabilities),
            other => encode(other, arguments),
        };
        put_packet(&mut self.commands, 0, &payload);
        self.answers.push(answer);
    }
}

/// Sets `connection` to the session's state, and makes the session its owner.
pub async fn align(connection: &mut Connection, wanted: WantedState<'_>) -> Result<(), AlignError> {
    if adopt(connection, &wanted) {
        return Ok(());
    }
    // Boxed, or every idle session would carry the memory for this future.
    Box::pin(change(connection, wanted)).await
}

/// Makes the session the connection's owner, if that needs no command to the server. Returns whether it did.
#[inline]
pub fn adopt(connection: &mut Connection, wanted: &WantedState<'_>) -> bool {
    let is_alike = !connection.needs_reset
        && connection.schema.as_deref() == schema_for(connection, wanted)
        && takes_several(connection.capabilities) == takes_several(wanted.capabilities)
        && connection.insert_id.is_for(wanted.insert_id);
    if connection.owner == Some(wanted.session) {
        return is_alike && Rc::ptr_eq(&connection.settings, wanted.settings);
    }
    let is_adopted = is_alike
        && connection.is_tracked
        && !connection.insert_id.is_newest()
        && connection.settings == *wanted.settings;
    if is_adopted {
        connection.settings = Rc::clone(wanted.settings);
        (connection.owner, connection.answered) = (Some(wanted.session), 0);
    }
    is_adopted
}

fn schema_for<'a>(connection: &Connection, wanted: &WantedState<'a>) -> Option<&'a str> {
    match (wanted.schema, &connection.schema) {
        (None, Some(_)) => Some(NEUTRAL_SCHEMA),
        (schema, _) => schema.map(|schema| &**schema),
    }
}

async fn change(connection: &mut Connection, wanted: WantedState<'_>) -> Result<(), AlignError> {
    let (is_own, schema) = (
        connection.owner == Some(wanted.session),
        schema_for(connection, &wanted),
    );
    let same_schema = connection.schema.as_deref() == schema;
    let mut batch = Batch::new(connection.capabilities);
    let passes_on = !is_own && connection.insert_id.is_newest();
    let foreign_insert_id = passes_on.then(|| connection.insert_id.clone());
    if passes_on {
        batch.add(CommandByte::QUERY, LAST_INSERT_ID, Answer::Results);
    }
    let covered = connection
        .settings
        .keys()
        .all(|name| name == CLOCK || wanted.settings.contains_key(name));
    let reset = !wanted.is_held && (connection.needs_reset || !covered);
    if reset {
        add_reset(&mut batch, wanted.collation)?;
    }
    let insert_id =
        (!connection.insert_id.is_for(wanted.insert_id) || reset).then(|| wanted.insert_id.get());
    let from_scratch = reset || !connection.is_tracked;
    add_settings(&mut batch, connection, &wanted, from_scratch, insert_id);
    let several = takes_several(wanted.capabilities);
    if takes_several(connection.capabilities) != several {
        let option = u8::from(!several);
        batch.add(CommandByte::SET_OPTION, &[option, 0], Answer::Single);
    }
    if let Some(schema) = schema.filter(|_| !same_schema) {
        batch.add(CommandByte::INIT_DB, schema.as_bytes(), Answer::Single);
    }
    run(connection, &batch, foreign_insert_id.as_ref()).await?;
    if reset {
        connection.statements.clear();
    }
    connection.needs_reset = false;
    connection.is_tracked = true;
    let others = connection
        .capabilities
        .without(Capabilities::MULTI_STATEMENTS);
    connection.capabilities = others | (wanted.capabilities & Capabilities::MULTI_STATEMENTS);
    connection.settings = Rc::clone(wanted.settings);
    if !same_schema {
        connection.schema = wanted.schema.cloned().or_else(|| schema.map(Rc::from));
    }
    if let Some(insert_id) = insert_id {
        connection.insert_id = InsertId::Known(insert_id);
    }
    if !is_own {
        connection.answered = 0;
    }
    connection.owner = Some(wanted.session);
    Ok(())
}

/// Resets all session state on a connection, without assigning it to a session.
pub async fn reset(connection: &mut Connection, collation: u8) -> Result<(), AlignError> {
    let mut batch = Batch::new(connection.capabilities);
    add_reset(&mut batch, collation)?;
    batch.add(
        CommandByte::QUERY,
        format!("SET {}", track_assignment()).as_bytes(),
        Answer::Results,
    );
    run(connection, &batch, None).await?;
    connection.statements.clear();
    connection.needs_reset = false;
    connection.is_tracked = true;
    connection.settings = Rc::new(Settings::new());
    connection.deferred = Deferred::default();
    connection.insert_id = InsertId::Known(0);
    connection.owner = None;
    Ok(())
}

pub async fn roll_back(connection: &mut Connection) -> Result<(), AlignError> {
    let mut batch = Batch::new(connection.capabilities);
    batch.add(
        CommandByte::QUERY,
        b"ROLLBACK AND NO CHAIN NO RELEASE",
        Answer::Results,
    );
    run(connection, &batch, None).await
}

/// Whether the capabilities allow multi-statement queries.
pub fn takes_several(capabilities: Capabilities) -> bool {
    capabilities.contains(Capabilities::MULTI_STATEMENTS)
}

/// Adds a connection reset and SET NAMES: a reset restores the server's character set, not the handshake's.
fn add_reset(batch: &mut Batch, collation_id: u8) -> Result<(), AlignError> {
    let unknown = ConnectError::Protocol("the client's collation id is unknown");
    let collation = collation::by_id(collation_id).ok_or(AlignError::Replace(unknown))?;
    batch.add(CommandByte::RESET_CONNECTION, b"", Answer::Single);
    let names = format!(
        "SET NAMES {} COLLATE {}",
        collation.character_set, collation.name
    );
    batch.add(CommandByte::QUERY, names.as_bytes(), Answer::Results);
    Ok(())
}

fn add_settings(
    batch: &mut Batch,
    connection: &Connection,
    wanted: &WantedState<'_>,
    from_scratch: bool,
    insert_id: Option<u64>,
) {
    let mut assignments = Vec::new();
    let present = (!from_scratch).then_some(&*connection.settings);
    put_assignments(&mut assignments, wanted.settings, present);
    let mut parts = Vec::new();
    if from_scratch {
        parts.push(track_assignment().into_bytes());
    }
    if let Some(present) = present {
        parts.extend(default_assignments(
            present,
            wanted.settings,
            wanted.collation,
        ));
    }
    if !assignments.is_empty() {
        parts.push(assignments);
    }
    if let Some(insert_id) = insert_id {
        parts.push(format!("@@SESSION.last_insert_id={insert_id}").into_bytes());
    }
    if !parts.is_empty() {
        batch.add(
            CommandByte::QUERY,
            &[b"SET ", &parts.join(&b","[..])[..]].concat(),
            Answer::Results,
        );
    }
}

async fn run(
    connection: &mut Connection,
    batch: &Batch,
    foreign: Option<&InsertId>,
) -> Result<(), AlignError> {
    if batch.answers.is_empty() {
        return Ok(());
    }
    let mut commands = std::mem::take(&mut connection.outstanding);
    commands.extend_from_slice(&batch.commands);
    let answers = match timeout(
        ALIGN_TIME_MAX,
        connection.exchange(&commands, &batch.answers),
    )
    .await
    {
        Ok(answers) => answers.map_err(AlignError::Replace)?,
        Err(_) => return Err(AlignError::Replace(ConnectError::TimedOut)),
    };
    if let (Some(foreign), Some(answer)) = (foreign, answers.first())
        && let Ok(result) = TextResult::parse(&answer.wire, connection.capabilities)
        && let Some(Some(value)) = result.rows.first().and_then(|row| row.first())
        && let Some(value) = std::str::from_utf8(value)
            .ok()
            .and_then(|text| text.parse().ok())
    {
        foreign.tell(value);
    }
    match answers.into_iter().find_map(|answer| answer.error) {
        Some((code, message)) => Err(AlignError::Refused { code, message }),
        None => Ok(()),
    }
}
