//! SHOW BINARY LOG STATUS and SHOW BINARY LOGS for a client that is about to read the binary log.

use std::collections::BTreeSet;

use bytes::Bytes;
use tokio::time::{Instant, sleep};
use vt_client::Row;
use vt_proto::gtid::GtidSet;
use vt_proto::ids::ReplicaSetName;
use vt_proto::topology::Endpoint;
use vt_wire::result_set::{Column, TextResult};
use vt_wire::scanner::Answer;

use super::Stop;
use super::keyspace::file_name;
use super::log::no_server;
use super::serve::{Meant, RETRY_PAUSE, Streamer};
use super::source::{ANSWER_TIME_MAX, connect};
use crate::backend::Request;
use crate::backend::route::{Resolution, resolve};
use crate::error::RouterError;
use crate::state::Written;

impl Streamer<'_> {
    /// Answers SHOW BINARY LOG STATUS or SHOW BINARY LOGS. `None` for other statements, or if the user may not stream.
    pub async fn show_log(&mut self, sql: &[u8]) -> Option<Result<TextResult, RouterError>> {
        let columns = log_question(sql)?;
        let rows = match self.log_meant().ok()? {
            Meant::ReplicaSet(set) => self.log_of(set, columns == STATUS).await,
            Meant::Keyspace(name) => self.log_of_keyspace(&name, columns == STATUS).await,
        };
        let rows = match rows {
            Ok(rows) => rows,
            Err(error) => return Some(Err(error)),
        };
        let column = |(at, name): (usize, &&str)| match at {
            1 => Column::number(name.as_bytes()),
            _ => Column::text(name.as_bytes()),
        };
        let values =
            |row: Vec<Option<Bytes>>| row.into_iter().map(|it| it.map(Vec::from)).collect();
        Some(Ok(TextResult {
            columns: columns.iter().enumerate().map(column).collect(),
            rows: rows.into_iter().map(values).collect(),
        }))
    }

    async fn log_of(
        &mut self,
        set: ReplicaSetName,
        is_status: bool,
    ) -> Result<Vec<Row>, RouterError> {
        let began = Instant::now();
        let rows = loop {
            let reader = self.reading_server(&set);
            match self.ask_log(&set, reader.as_ref(), is_status).await {
                Ok(rows) => break rows,
                Err(_) if began.elapsed() < ANSWER_TIME_MAX => sleep(RETRY_PAUSE).await,
                Err(why) => {
                    return Err(RouterError::BackendRefused {
                        endpoint: format!("replica set {set}"),
                        reason: match why {
                            Stop::Lost(why) => why,
                            Stop::Refused(error) => error.to_string(),
                            Stop::Gone => "the session is ending".to_owned(),
                        },
                    });
                }
            }
        };
        if let Some(position) = executed(&rows).and_then(Written::parse) {
            self.await_position(set, position);
        }
        Ok(rows)
    }

    /// Describes a keyspace's log as one new file. Its position covers all replica sets that hold or held the keyspace.
    async fn log_of_keyspace(
        &mut self,
        name: &str,
        is_status: bool,
    ) -> Result<Vec<Row>, RouterError> {
        let row = |texts: &[&str]| {
            vec![Vec::from_iter(
                texts.iter().map(|it| Some(Bytes::from((*it).to_owned()))),
            )]
        };
        let file = file_name(name, 1);
        if !is_status {
            return Ok(row(&[&file, "4", "No"]));
        }
        let snapshot = self.worker.topology.load();
        let keyspace = snapshot
            .keyspace(name)
            .ok_or_else(|| RouterError::UnknownDatabase(name.to_owned()))?;
        let present = BTreeSet::from_iter(keyspace.shards.iter().map(|it| &it.replica_set));
        let former = BTreeSet::from_iter(keyspace.handovers.iter().map(|it| &it.from));
        let past = keyspace.handovers.iter();
        let mut all = past.fold(GtidSet::new(), |all, it| {
            all.union(&it.closed_at).union(&it.opened_at)
        });
        for set in present
            .union(&former)
            .filter(|it| snapshot.replica_set(it).is_some())
        {
            let rows = match self.log_of((*set).clone(), true).await {
                Err(_) if !present.contains(set) => continue,
                rows => rows?,
            };
            let text = String::from_utf8_lossy(executed(&rows).unwrap_or_default()).into_owned();
            all = all.union(&text.parse().unwrap_or_default());
        }
        Ok(row(&[&file, "4", "", "", &all.to_string()]))
    }

    /// The server that answers the session's reads; chooses one if needed. The binary log position must come from it:
    /// another server may be ahead, and the rows in between would be in neither the client's snapshot nor its stream.
    fn reading_server(&mut self, set: &ReplicaSetName) -> Option<Endpoint> {
        let lease = self.state.lease.as_ref();
        if let Some(lease) =
            lease.filter(|it| self.state.is_in_transaction() && it.place.replica_set == *set)
        {
            return Some(lease.place.endpoint().clone());
        }
        self.state.forget_places();
        let request = Request::new(Vec::new(), Answer::Results);
        match resolve(self.worker, self.state, &request, false) {
            Resolution::Ready(place) => Some(place.endpoint().clone()),
            Resolution::Wait { .. } | Resolution::Refuse(_) => None,
        }
    }

    /// Adds `position` to the session's writes, so that later reads on any replica wait for it.
    fn await_position(&self, set: ReplicaSetName, position: Written) {
        let mut written = self.state.common.written.borrow_mut();
        let both = written.get(&set).map(|it| it.with(&position));
        written.insert(set, both.unwrap_or(position));
    }

    async fn ask_log(
        &self,
        set: &ReplicaSetName,
        reader: Option<&Endpoint>,
        is_status: bool,
    ) -> Result<Vec<Row>, Stop> {
        let (snapshot, role) = (self.worker.topology.load(), self.state.role());
        let servers = super::servers(&snapshot, (set, role), reader, self.state.id);
        let servers = servers.ok_or_else(no_server)?;
        let mut server = connect(&self.shared.access, &servers.source).await?;
        let sql = match is_status {
            true if server.version.starts_with("8.0.") => "SHOW MASTER STATUS",
            true => "SHOW BINARY LOG STATUS",
            false => "SHOW BINARY LOGS",
        };
        Ok(server.query(sql, ANSWER_TIME_MAX).await?)
    }
}

/// The GTID set in an answer with the columns [`STATUS`].
fn executed(rows: &[Row]) -> Option<&[u8]> {
    rows.first()?.get(4)?.as_deref()
}

const STATUS: &[&str] = &[
    "File",
    "Position",
    "Binlog_Do_DB",
    "Binlog_Ignore_DB",
    "Executed_Gtid_Set",
];

/// The result's columns, if `sql` asks about the binary log. Old and new syntax work with any server version.
fn log_question(sql: &[u8]) -> Option<&'static [&'static str]> {
    let text = std::str::from_utf8(sql).ok().filter(|it| it.len() < 64)?;
    let text = text.trim().trim_end_matches(';').to_ascii_lowercase();
    match text.split_whitespace().collect::<Vec<_>>()[..] {
        ["show", "master", "status"] | ["show", "binary", "log", "status"] => Some(STATUS),
        ["show", "binary" | "master", "logs"] => Some(&["Log_name", "File_size", "Encrypted"]),
        _ => None,
    }
}
