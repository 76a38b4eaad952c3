//! Applies the source primary's row changes to the local copy, storing the GTID position in the same transactions.

use std::time::{Duration, Instant};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use vt_client::{BinlogStream, Connection, within};
use vt_proto::gtid::GtidSet;
use vt_wire::binlog::{EventHeader, EventType};

use super::{
    control::{Control, IN_SERVER_ZONE, IN_UTC},
    copy::{copied, open_source},
    job::Job,
};
use crate::error::{Error, Result};
use crate::frame::process::Process;
use crate::frame::session::Session;
use crate::plan::replay::{Copied, Duty, Replay};

const HEARTBEAT: Duration = Duration::from_secs(1);
/// The timeout for reading one event, which may be as large as a gigabyte.
const SILENCE_MAX: Duration = Duration::from_secs(120);
/// The size limit of one BINLOG statement, unless a single event is larger.
const STATEMENT_BYTES: usize = 1 << 20;
/// How long source transactions are batched into one local transaction. A longer one would delay the replicas.
const TRANSACTION_TIME: Duration = Duration::from_millis(200);
/// How often the position is stored while only other schemas change.
const IDLE_SAVE_PERIOD: Duration = Duration::from_secs(10);
/// MySQL's XAER_NOTA.
const UNKNOWN_XID: u16 = 1397;
/// The errors for a missing row, a duplicate row and foreign key violations.
const DIFFERENT_ROWS: [u16; 4] = [1032, 1062, 1451, 1452];

pub struct Follower {
    pub source: Session,
    log: BinlogStream,
    pub replay: Replay,
    /// The GTIDs that the source is known to have committed. Its binary log may have more, which a failover can undo.
    committed: GtidSet,
    position_name: String,
    is_in_transaction: bool,
    saved: Instant,
    pub are_parked: bool,
    /// A second local session, open while prepared XA transactions that came with the clone remain.
    pub inheritance: Option<Session>,
}

/// The control table key for the GTID position applied so far. Each switch of traffic starts a new key.
pub fn position_name(job: &Job) -> String {
    format!("position {}", job.round())
}

impl Follower {
    pub async fn start(process: &Process, job: &Job, control: &Control) -> Result<Self> {
        let start = job.inherited();
        let own = |schema: &String| control.gtids(&copied(schema)).filter(|_| start.is_none());
        let copy = |(schema, source): (String, String)| Copied {
            has: own(&schema).unwrap_or_default(),
            source,
            schema,
        };
        let copies = Vec::from_iter(job.pairs().into_iter().map(copy));
        let oldest = copies
            .iter()
            .map(|it| it.has.clone())
            .min_by_key(GtidSet::count);
        let position = control
            .gtids(&position_name(job))
            .or(start)
            .or(oldest)
            .unwrap_or_default();
        let mut source = open_source(process, job).await?;
        let committed = source.executed().await?;
        if !committed.contains(&position) {
            return Err(Error::Stop(format!(
                "the other replica set has lost transactions that the copy has ({}): cancel or complete the workflow",
                position.subtract(&committed)
            )));
        }
        let server = process.peer_server(&process.peer.streamer)?;
        let log = Connection::open(&server.address, &server.account).await;
        let mut log =
            log.map_err(|error| Error::Temporary(format!("{}: {error}", server.address)))?;
        log.query("SET SESSION net_write_timeout = 86400", SILENCE_MAX)
            .await?;
        let request = BinlogStream::request(log, &position, HEARTBEAT, false);
        let log = within(SILENCE_MAX, request).await?;
        Ok(Self {
            source,
            log,
            replay: Replay::new(
                position,
                copies,
                job.tables().map(<[String]>::to_vec),
                job.case,
            ),
            committed,
            position_name: position_name(job),
            is_in_transaction: false,
            saved: Instant::now(),
            are_parked: false,
            inheritance: None,
        })
    }

    /// Applies and commits one batch of changes. Returns true once all of `wanted` are applied, and no later ones.
    pub async fn apply(&mut self, control: &mut Control, wanted: &GtidSet) -> Result<bool> {
        self.committed = self.committed.union(wanted);
        let began = Instant::now();
        while self.replay.is_inside()
            || !self.replay.seen.contains(wanted) && began.elapsed() < TRANSACTION_TIME
        {
            let ended =
                || Error::Temporary("the other primary has ended its binary log".to_owned());
            let event = &self.log.next_event(SILENCE_MAX).await?.ok_or_else(ended)?;
            if EventHeader::parse(event)?.kind == EventType::FORMAT_DESCRIPTION {
                self.commit(control).await?;
            }
            match self.replay.take(event)? {
                Duty::None => {}
                Duty::Describe => {
                    run_events(control, event).await?;
                    // Reset GTID_NEXT: after a format description event the session expects the source's GTIDs, but
                    // this server must assign its own.
                    control.session.run("SET GTID_NEXT = 'AUTOMATIC'").await?;
                }
                Duty::Confirm(gtid) => self.confirm(&gtid).await?,
                Duty::EndXa(sql) => self.end_inherited(&sql).await?,
            }
            if self.replay.ready_bytes >= STATEMENT_BYTES {
                self.flush(control).await?;
            }
        }
        self.commit(control).await?;
        Ok(self.replay.seen.contains(wanted))
    }

    async fn confirm(&mut self, gtid: &GtidSet) -> Result<()> {
        if !self.committed.contains(gtid) {
            self.source
                .run(&format!("DO WAIT_FOR_EXECUTED_GTID_SET('{gtid}', 5)"))
                .await?;
            self.committed = self.source.executed().await?;
        }
        if self.committed.contains(gtid) {
            Ok(())
        } else {
            Err(Error::Temporary(
                "the other primary is waiting for its replicas".to_owned(),
            ))
        }
    }

    /// Ends an XA transaction that came with the clone. Repeating this after a crash is harmless.
    async fn end_inherited(&mut self, sql: &str) -> Result<()> {
        // Earlier changes need not be committed first: this XA transaction's locks kept them off its rows.
        let Some(session) = &mut self.inheritance else {
            return Ok(());
        };
        match session.run(sql).await {
            Err(error) if error.code() != Some(UNKNOWN_XID) => Err(error),
            _ => Ok(()),
        }
    }

    async fn flush(&mut self, control: &mut Control) -> Result<()> {
        let mut events = Vec::new();
        let mut changes = self
            .replay
            .take_ready(self.are_parked)?
            .into_iter()
            .peekable();
        while let Some(change) = changes.next() {
            events.extend(change);
            if changes
                .peek()
                .is_some_and(|next| events.len() + next.len() <= STATEMENT_BYTES)
            {
                continue;
            }
            if !std::mem::replace(&mut self.is_in_transaction, true) {
                control.session.run(IN_SERVER_ZONE).await?;
                control.begin().await?;
            }
            run_events(control, &std::mem::take(&mut events)).await?;
        }
        Ok(())
    }

    async fn commit(&mut self, control: &mut Control) -> Result<()> {
        self.flush(control).await?;
        if self.is_in_transaction || self.saved.elapsed() >= IDLE_SAVE_PERIOD {
            control
                .set(&self.position_name, &self.replay.position())
                .await?;
            control.session.run("COMMIT").await?;
            control.session.run(IN_UTC).await?;
            (self.is_in_transaction, self.saved) = (false, Instant::now());
        }
        Ok(())
    }
}

async fn run_events(control: &mut Control, events: &[u8]) -> Result<()> {
    let sql = format!("BINLOG '{}'", STANDARD.encode(events));
    control.require_room(sql.len()).await?;
    match control.session.run(&sql).await {
        Err(error) if error.code().is_some_and(|it| DIFFERENT_ROWS.contains(&it)) => {
            Err(Error::Stop(format!(
                "a change does not fit the copy, so somebody else has written to it: cancel or complete the workflow. MySQL says: {error}"
            )))
        }
        applied => applied.map(drop),
    }
}
