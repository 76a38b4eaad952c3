//! The engine's own tables. They change in the same transactions as the copied rows and are replicated with them, so a
//! new primary continues exactly where the old one stopped.

use vt_proto::gtid::GtidSet;

use crate::error::{Error, Result};
use crate::frame::session::{Session, number};
use crate::plan::{
    key::RowKey, places::Places, resume::Noted, table::literal, verification::Verdict,
};

pub const STATE: &str = "state";
pub const PROGRESS: &str = "progress";
const VERDICT: &str = "verdict";
/// Precedes the position of a workflow with foreign keys or triggers.
const WITH_TIES: &str = "format 2: ";

#[derive(Clone, Debug, Default)]
pub struct State {
    /// The empty copies of the tables have been created.
    pub is_prepared: bool,
    /// The transactions whose changes have been copied.
    pub position: GtidSet,
    /// Whether the new tables are in use after `switch_gtid`. A switch is recorded here just after it has happened.
    pub switched: bool,
    pub switch_gtid: String,
    pub diff: u32,
    /// Cleanup is dropping tables, so only `switched` still tells whether the old or the new ones are in use.
    pub is_cleaning: bool,
    /// The workflow has stored foreign keys or triggers.
    pub has_ties: bool,
}

/// The progress of a flow's initial copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The rows up to this key have been copied.
    pub last_key: Option<RowKey>,
    pub is_done: bool,
    pub rows: u64,
}

impl Progress {
    pub fn is_begun(&self) -> bool {
        self.is_done || self.last_key.is_some()
    }

    /// The progress after a further range, which ends at `last_key`.
    pub fn after(&self, last_key: Option<RowKey>, rows: u64) -> Self {
        Self {
            is_done: last_key.is_none(),
            last_key,
            rows: self.rows + rows,
        }
    }
}

impl State {
    pub fn noted(&self) -> Noted {
        Noted {
            is_prepared: self.is_prepared,
            switched: self.switched,
            is_cleaning: self.is_cleaning,
        }
    }

    pub async fn create(session: &mut Session, places: &Places) -> Result<()> {
        session
            .create_schema(places.id, &places.control(), &places.old_homes[0])
            .await?;
        let state = "id TINYINT PRIMARY KEY, writes BIGINT NOT NULL DEFAULT 0, prepared BOOL, position LONGBLOB, \
            switched BOOL, switch_gtid BLOB, diff INT UNSIGNED, cleaning BOOL";
        let progress = "flow INT PRIMARY KEY, last_key LONGBLOB, done BOOL, copied_rows BIGINT";
        for (table, columns) in [(STATE, state), (PROGRESS, progress)] {
            let table = places.own_table(table);
            session
                .create_state_table(places.id, &table, columns)
                .await?;
        }
        let sql = format!("INSERT INTO {} (id) VALUES (1)", places.own_table(STATE));
        session.run(&sql).await?;
        session.run("COMMIT").await.map(drop)
    }

    /// Reads the state table. None: the workflow has not created anything yet, or has already removed everything.
    pub async fn read(session: &mut Session, places: &Places) -> Result<Option<Self>> {
        let table = places.own_table(STATE);
        if !session.exists(&table).await? {
            return Ok(None);
        }
        let sql = format!(
            "SELECT prepared, position, switched, switch_gtid, diff, cleaning FROM {table}"
        );
        let Some([prepared, position, switched, switch_gtid, diff, cleaning]) =
            session.texts(&sql).await?.pop()
        else {
            return Ok(None);
        };
        let damaged = |_| Error::Stop(format!("the position in {table} is damaged"));
        Ok(Some(Self {
            is_prepared: prepared == "1",
            has_ties: position.starts_with(WITH_TIES),
            position: position
                .trim_start_matches(WITH_TIES)
                .parse()
                .map_err(damaged)?,
            switched: switched == "1",
            switch_gtid,
            diff: diff.parse().unwrap_or(0),
            is_cleaning: cleaning == "1",
        }))
    }

    /// Must be the first write of every transaction. It always changes the row, and readers of the binary log recognize
    /// the engine's transactions by that change.
    pub async fn write(&self, session: &mut Session, places: &Places) -> Result<()> {
        let sql = format!(
            "UPDATE {} SET writes = writes + 1 + {}, prepared = {}, position = '{}{}', switched = {}, switch_gtid = {}, diff = {}, cleaning = {}",
            places.own_table(STATE),
            session.zone_term(),
            self.is_prepared,
            if self.has_ties { WITH_TIES } else { "" },
            self.position,
            self.switched,
            literal(&self.switch_gtid),
            self.diff,
            self.is_cleaning
        );
        match session.run(&sql).await? {
            1 => Ok(()),
            _ => Err(Error::Stop(format!(
                "the row of {} has been deleted",
                places.own_table(STATE)
            ))),
        }
    }

    pub async fn commit(&self, session: &mut Session, places: &Places) -> Result<()> {
        self.write(session, places).await?;
        session.run("COMMIT").await.map(drop)
    }

    pub async fn verdict(session: &mut Session, places: &Places) -> Result<Option<Verdict>> {
        let table = places.own_table(VERDICT);
        if !session.exists(&table).await? {
            return Ok(None);
        }
        let stored = session
            .column(&format!("SELECT verdict FROM {table}"))
            .await?;
        Ok(Verdict::parse(&stored.concat()))
    }

    /// Stores and commits a verification result. Its table is created if missing, as in workflows of release 0.3.0.
    pub async fn commit_verdict(
        &self,
        session: &mut Session,
        places: &Places,
        verdict: &Verdict,
    ) -> Result<()> {
        let table = places.own_table(VERDICT);
        if !session.exists(&table).await? {
            let columns = "id TINYINT PRIMARY KEY, verdict BLOB";
            session
                .create_state_table(places.id, &table, columns)
                .await?;
        }
        self.write(session, places).await?;
        let text = literal(&verdict.to_string());
        session
            .run(&format!("REPLACE INTO {table} VALUES (1, {text})"))
            .await?;
        session.run("COMMIT").await.map(drop)
    }
}

impl Progress {
    pub async fn read(session: &mut Session, places: &Places, flows: usize) -> Result<Vec<Self>> {
        let mut all = vec![Self::default(); flows];
        let sql = format!(
            "SELECT flow, last_key, done, copied_rows FROM {}",
            places.own_table(PROGRESS)
        );
        for [flow, last_key, done, rows] in session.texts(&sql).await? {
            if let Some(progress) = all.get_mut(number(&flow) as usize) {
                *progress = Self {
                    last_key: Some(last_key).filter(|it| !it.is_empty()),
                    is_done: done == "1",
                    rows: number(&rows),
                };
            }
        }
        Ok(all)
    }

    pub async fn write(&self, session: &mut Session, places: &Places, flow: usize) -> Result<()> {
        let values = format!(
            "last_key = {}, done = {}, copied_rows = {}",
            literal(self.last_key.as_deref().unwrap_or_default()),
            self.is_done,
            self.rows
        );
        let table = places.own_table(PROGRESS);
        let sql = format!(
            "INSERT INTO {table} SET flow = {flow}, {values} ON DUPLICATE KEY UPDATE {values}"
        );
        session.run(&sql).await.map(drop)
    }
}
