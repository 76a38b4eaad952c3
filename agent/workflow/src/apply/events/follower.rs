//! Applies the giver's changes of the shards to the taker's copy. The position is stored in the same transactions.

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
/// One event may have a gigabyte.
const SILENCE_MAX: Duration = Duration::from_secs(120);
/// Of one BINLOG statement, unless a single event is longer.
const STATEMENT_BYTES: usize = 1 << 20;
/// One transaction here takes the changes of many, but its replicas must not wait long for it.
const TRANSACTION_TIME: Duration = Duration::from_millis(200);
/// While only other schemas change, the position is stored so often.
const IDLE_SAVE_PERIOD: Duration = Duration::from_secs(10);
/// MySQL's XAER_NOTA.
const UNKNOWN_XID: u16 = 1397;
/// A row is missing or is there already, or a foreign key refuses it.
const DIFFERENT_ROWS: [u16; 4] = [1032, 1062, 1451, 1452];

pub struct Follower {
    pub source: Session,
    log: BinlogStream,
    pub replay: Replay,
    /// What the giver is known to have committed. Its binary log may have more, which a failover can take back.
    committed: GtidSet,
    position_name: String,
    is_in_transaction: bool,
    saved: Instant,
    pub are_parked: bool,
    /// A second session here, while prepared transactions are left that a clone has brought along.
    pub inheritance: Option<Session>,
}

/// Under this name the control table has the position of the present round.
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

    /// Applies changes for a moment, and commits them. True once all of `wanted` are applied, and none behind them.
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
                    // The description makes the session wait for the source's GTID, but this server gives its own.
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
        match self.committed.contains(gtid) {
            true => Ok(()),
            false => Err(Error::Temporary(
                "the other primary is waiting for its replicas".to_owned(),
            )),
        }
    }

    /// If the position is not stored afterwards, it runs again and finds nothing.
    async fn end_inherited(&mut self, sql: &str) -> Result<()> {
        // Changes that wait here came earlier, but cannot concern its rows, which it has kept locked.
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
