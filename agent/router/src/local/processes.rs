//! SHOW PROCESSLIST, SHOW VITRAIL SESSIONS and QUERIES, and KILL.
//!
//! Session ids are the routers' own, as returned by CONNECTION_ID(); the servers do not know them.

use std::time::Instant;

use vt_proto::wire::agent_request::What;
use vt_proto::wire::{
    AgentAnswers, AgentRequest, EndSession, FindSession, ListSessions, SessionRow,
};
use vt_wire::result_set::Column;

use super::LocalReply;
use crate::Shared;
use crate::elsewhere::Unasked;
use crate::error::RouterError;
use crate::observe::other_routers;
use crate::observe::processlist::{Activity, Kill, Process};
use crate::state::State;

/// The sessions of all routers, as one session may see them.
#[derive(Clone, Copy)]
pub struct Processes<'a> {
    pub shared: &'a Shared,
    pub state: &'a State,
}

impl Processes<'_> {
    pub async fn kill_by_text(self, kill: vt_sql::Kill) -> Result<LocalReply, RouterError> {
        let what = if kill.connection {
            Kill::Connection
        } else {
            Kill::Query
        };
        let id = kill.id.ok_or(RouterError::KillExpression)?;
        self.kill(what, id).await
    }

    /// Kills another session of the same user, or only its statement, on whichever router it is.
    pub async fn kill(self, what: Kill, id: u64) -> Result<LocalReply, RouterError> {
        match self.kill_here(what, id) {
            Err(RouterError::KillUnknown(_)) => self.kill_elsewhere(what, id).await?,
            outcome => outcome?,
        }
        Ok(LocalReply::Done)
    }

    fn kill_here(&self, what: Kill, id: u64) -> Result<(), RouterError> {
        let found = u32::try_from(id)
            .ok()
            .and_then(|id| self.shared.processlist.find(id));
        match found {
            None => Err(RouterError::KillUnknown(id)),
            Some(process) if !self.may_see(&process) => Err(RouterError::KillDenied(id)),
            Some(process) => {
                process.kill(what);
                if process.id == self.state.process.id {
                    Err(RouterError::Interrupted)
                } else {
                    Ok(())
                }
            }
        }
    }

    async fn kill_elsewhere(&self, what: Kill, id: u64) -> Result<(), RouterError> {
        let (Some(_), Ok(session)) = (&self.shared.elsewhere, u32::try_from(id)) else {
            return Err(RouterError::KillUnknown(id));
        };
        let unsure = |why: Unasked| RouterError::KillUnsure {
            id,
            reason: why.to_string(),
        };
        let found = self.ask_others(What::Find(FindSession { session })).await;
        let link = other_routers::holder(id, &found.map_err(unsure)?)?;
        let end = EndSession {
            session,
            connection: what == Kill::Connection,
            link,
        };
        let told = self.ask_others(What::End(end)).await;
        // Only the session's router was asked, so its answer also tells whether the KILL reached the session.
        other_routers::holder(id, &told.map_err(unsure)?).map(|_| ())
    }

    pub async fn ask_others(&self, what: What) -> Result<AgentAnswers, Unasked> {
        let Some(elsewhere) = &self.shared.elsewhere else {
            return Ok(AgentAnswers::default());
        };
        let question = AgentRequest {
            id: 0,
            user: self.state.user.clone(),
            is_administrator: self.state.is_administrator(),
            what: Some(what),
        };
        elsewhere.ask(question).await
    }

    /// Whether the user may see this session: an administrator sees all, others only their own.
    fn may_see(&self, process: &Process) -> bool {
        self.state.is_administrator() || process.is_of(&self.state.user)
    }

    /// Lists the user's sessions on all routers, or all sessions for an administrator.
    pub async fn show_processlist(self, full: bool) -> LocalReply {
        let processes = self.shared.processlist.all();
        let seen = processes.iter().filter(|process| self.may_see(process));
        let mut sessions: Vec<_> = seen
            .map(|process| other_routers::row(process, full))
            .collect();
        let others = self.ask_others(What::List(ListSessions { full })).await;
        sessions.extend(rows_of_others(others));
        let rows = sessions.into_iter().map(row).collect();
        let columns = vec![
            Column::number(b"Id"),
            Column::text(b"User"),
            Column::text(b"Host"),
            Column::text(b"db"),
            Column::text(b"Command"),
            Column::number(b"Time"),
            Column::text(b"State"),
            Column::text(b"Info"),
        ];
        LocalReply::rows(columns, rows)
    }

    /// Lists the user's sessions (all for an administrator) with what each holds, longest open transaction first.
    pub fn show_sessions(self) -> LocalReply {
        let processes = self.shared.processlist.all();
        let mut sessions: Vec<_> = processes
            .iter()
            .filter(|process| self.may_see(process))
            .map(|process| (process, process.activity()))
            .collect();
        sessions.sort_by_key(|(process, activity)| {
            let since = activity.transaction_since;
            (since.is_none(), since, activity.since, process.id)
        });
        let rows = sessions
            .into_iter()
            .map(|(process, activity)| held_row(process, activity))
            .collect();
        let columns = vec![
            Column::number(b"Id"),
            Column::text(b"User"),
            Column::text(b"Host"),
            Column::text(b"db"),
            Column::text(b"Command"),
            Column::number(b"Time_ms"),
            Column::text(b"State"),
            Column::number(b"Transaction_ms"),
            Column::text(b"Kept_for"),
            Column::number(b"Connected_s"),
            Column::text(b"Info"),
        ];
        LocalReply::rows(columns, rows)
    }

    /// Lists the user's statement digests (all for an administrator) since this router started, the most costly first.
    pub fn show_queries(self) -> LocalReply {
        let own = (!self.state.is_administrator()).then_some(self.state.user.as_str());
        let digests = self.shared.digests.of_user(own);
        let number = |number: u128| Some(number.to_string().into_bytes());
        let rows = digests
            .into_iter()
            .map(|(name, figures)| {
                let count = u128::from(figures.count);
                vec![
                    Some(name.text),
                    Some(name.database.into_bytes()),
                    Some(name.user.into_bytes()),
                    number(count),
                    number(figures.errors.into()),
                    number(figures.rows.into()),
                    number(figures.affected_rows.into()),
                    number(figures.total.as_micros()),
                    number(figures.total.as_micros() / count.max(1)),
                    number(figures.percentile(95).as_micros()),
                    number(figures.percentile(99).as_micros()),
                    number(figures.longest.as_micros()),
                    number(figures.shards().into()),
                    number(figures.rows_shipped.into()),
                    Some(figures.advice.into_bytes()),
                    text(&name.id.map(|it| it.to_string()).unwrap_or_default()),
                    number(figures.held.as_micros()),
                    number(figures.connections.into()),
                    number(figures.first_seen_unix_ms.into()),
                ]
            })
            .collect();
        let numbers = [
            "Count",
            "Errors",
            "Rows",
            "Affected_rows",
            "Total_us",
            "Average_us",
            "P95_us",
            "P99_us",
            "Longest_us",
            "Shards",
            "Rows_shipped",
        ];
        let numbers = numbers.map(|name| Column::number(name.as_bytes()));
        let texts = ["Query", "db", "User"];
        let mut columns = texts.map(|name| Column::text(name.as_bytes())).to_vec();
        columns.extend(numbers);
        columns.push(Column::text(b"Advice"));
        columns.push(Column::text(b"Id"));
        let later = ["Held_us", "Connections", "First_seen_unix_ms"];
        columns.extend(later.map(|name| Column::number(name.as_bytes())));
        LocalReply::rows(columns, rows)
    }
}

fn text(text: &str) -> Option<Vec<u8>> {
    Some(text.as_bytes().to_vec())
}

/// The other routers' sessions, plus a row for each router whose sessions are unknown.
fn rows_of_others(answers: Result<AgentAnswers, Unasked>) -> Vec<SessionRow> {
    let unknown = |router: String, why: String| SessionRow {
        host: router,
        command: "Daemon".to_owned(),
        state: why,
        ..SessionRow::default()
    };
    let answers = match answers {
        Ok(answers) => answers,
        Err(why) => {
            let state = format!("sessions of other routers are not shown: {why}");
            return vec![unknown(String::new(), state)];
        }
    };
    let mut rows = Vec::new();
    for told in answers.answers {
        let answer = told.answer.unwrap_or_default();
        rows.extend(answer.sessions);
        if answer.left_out > 0 {
            let state = format!("{} more sessions are not shown", answer.left_out);
            rows.push(unknown(told.router, state));
        }
    }
    let silent = answers.silent.into_iter();
    rows.extend(silent.map(|router| unknown(router, "did not answer in time".to_owned())));
    rows
}

fn row(session: SessionRow) -> Vec<Option<Vec<u8>>> {
    vec![
        text(&session.id.to_string()),
        text(&session.user),
        text(&session.host),
        session.database.map(String::into_bytes),
        text(&session.command),
        text(&session.seconds.to_string()),
        text(&session.state),
        session.text,
    ]
}

fn held_row(process: &Process, activity: Activity) -> Vec<Option<Vec<u8>>> {
    let milliseconds = |since: Instant| text(&since.elapsed().as_millis().to_string());
    let reasons: Vec<_> = activity.kept_for.reasons().collect();
    vec![
        text(&process.id.to_string()),
        text(&activity.user),
        text(&process.peer.to_string()),
        activity.database.map(String::into_bytes),
        text(activity.command),
        milliseconds(activity.since),
        text(activity.state),
        activity.transaction_since.and_then(milliseconds),
        (!reasons.is_empty()).then(|| reasons.join(", ").into_bytes()),
        text(&process.entered.elapsed().as_secs().to_string()),
        (!activity.text.is_empty()).then_some(activity.text),
    ]
}
