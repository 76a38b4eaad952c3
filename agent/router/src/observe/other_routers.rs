//! Session requests between routers: answers those of other routers, and combines their answers to this one.
//!
//! It does not close sessions: it signals a session, which then closes itself.

use std::sync::Arc;
use std::time::Duration;

use vt_proto::wire::agent_request::What;
use vt_proto::wire::{AgentAnswer, AgentAnswers, AgentRequest, SessionFate, SessionRow};

use super::processlist::{Kill, Process, Processlist};
use crate::error::RouterError;

/// How many bytes of a statement SHOW PROCESSLIST shows without FULL, as in MySQL.
const SHORT_TEXT_LENGTH_MAX: usize = 100;
/// The most sessions in one answer. If there are more, active ones come first.
const ROWS_MAX: usize = 1_000;

/// A session as SHOW PROCESSLIST shows it.
pub fn row(process: &Process, full: bool) -> SessionRow {
    let activity = process.activity();
    let length_max = if full {
        activity.text.len()
    } else {
        SHORT_TEXT_LENGTH_MAX.min(activity.text.len())
    };
    SessionRow {
        id: process.id,
        user: activity.user,
        host: process.peer.to_string(),
        database: activity.database,
        command: activity.command.to_owned(),
        seconds: activity.since.elapsed().as_secs(),
        state: activity.state.to_owned(),
        text: (!activity.text.is_empty()).then(|| activity.text[..length_max].to_vec()),
    }
}

/// This router's answer to another router's request.
pub fn answer(list: &Processlist, question: &AgentRequest) -> AgentAnswer {
    let may_see = |process: &Process| question.is_administrator || process.is_of(&question.user);
    match &question.what {
        Some(What::List(wanted)) => {
            let all = list.all();
            let seen = all.iter().filter(|process| may_see(process));
            let mut sessions: Vec<_> = seen.map(|process| row(process, wanted.full)).collect();
            let left_out = sessions.len().saturating_sub(ROWS_MAX);
            if left_out > 0 {
                sessions.sort_by_key(|row| (row.text.is_none(), row.seconds));
                sessions.truncate(ROWS_MAX);
            }
            AgentAnswer {
                sessions,
                left_out: u32::try_from(left_out).unwrap_or(u32::MAX),
                ..AgentAnswer::default()
            }
        }
        Some(What::Find(wanted)) => told(list.find(wanted.session), may_see, |_| {}),
        Some(What::End(wanted)) => {
            let what = if wanted.connection {
                Kill::Connection
            } else {
                Kill::Query
            };
            told(list.find(wanted.session), may_see, |process| {
                process.kill(what);
            })
        }
        Some(What::DeadlockVictim(victim)) => told(list.find(victim.session), may_see, |process| {
            process.choose_as_victim(Duration::from_millis(victim.time_ms));
        }),
        // Other requests are not about sessions, and get an empty answer.
        _ => AgentAnswer::default(),
    }
}

fn told(
    found: Option<Arc<Process>>,
    may_see: impl Fn(&Process) -> bool,
    then: impl FnOnce(&Process),
) -> AgentAnswer {
    let fate = match found {
        None => SessionFate::Unknown,
        Some(process) if !may_see(&process) => SessionFate::Denied,
        Some(process) => {
            then(&process);
            SessionFate::Found
        }
    };
    AgentAnswer {
        fate: fate.into(),
        ..AgentAnswer::default()
    }
}

/// Finds the router that has session `id`, and returns the number of its connection to the leader. Session ids start at
/// random, so two routers can have the same id.
pub fn holder(id: u64, answers: &AgentAnswers) -> Result<u64, RouterError> {
    let of = |fate: SessionFate| {
        let answers = answers.answers.iter();
        answers.filter(move |it| it.answer.as_ref().is_some_and(|told| told.fate() == fate))
    };
    let mut found = of(SessionFate::Found);
    match (found.next(), found.next()) {
        (Some(one), None) => Ok(one.link),
        (Some(one), Some(other)) => Err(RouterError::KillAmbiguous {
            id,
            routers: format!("{} and {}", one.router, other.router),
        }),
        (None, _) if of(SessionFate::Denied).next().is_some() => Err(RouterError::KillDenied(id)),
        (None, _) if !answers.silent.is_empty() => Err(RouterError::KillUnsure {
            id,
            reason: format!("no answer from {}", answers.silent.join(", ")),
        }),
        (None, _) => Err(RouterError::KillUnknown(id)),
    }
}

#[cfg(test)]
mod tests {
    use vt_proto::wire::{EndSession, FindSession, ListSessions, RouterAnswer};

    use super::*;
    use crate::observe::processlist::Listed;

    fn listed(list: &Arc<Processlist>, id: u32, user: &str) -> Listed {
        let listed = list.enter(id, "127.0.0.1:1".parse().unwrap());
        listed.process().set_user(user);
        listed
    }

    fn question(user: &str, what: What) -> AgentRequest {
        AgentRequest {
            id: 1,
            user: user.to_owned(),
            is_administrator: user == "root",
            what: Some(what),
        }
    }

    #[test]
    fn sessions_are_shown_to_their_user_and_to_administrators() {
        let list = Arc::new(Processlist::default());
        let (_shop, app) = (listed(&list, 7, "shop"), listed(&list, 8, "app"));
        app.process()
            .begin("Query", &[b'x'; 300], std::time::Instant::now());
        let seen = |user, full| {
            let asked = question(user, What::List(ListSessions { full }));
            let rows = answer(&list, &asked).sessions.into_iter();
            rows.map(|row| (row.id, row.text.map_or(0, |text| text.len())))
                .collect::<Vec<_>>()
        };
        assert_eq!(seen("app", true), [(8, 300)]);
        assert_eq!(seen("root", false), [(7, 0), (8, SHORT_TEXT_LENGTH_MAX)]);
        assert!(seen("other", false).is_empty());
    }

    #[test]
    fn idle_sessions_are_left_out_first_when_there_are_too_many() {
        let list = Arc::new(Processlist::default());
        let ids = 0..u32::try_from(ROWS_MAX).unwrap() + 2;
        let all: Vec<_> = ids.map(|id| listed(&list, id, "app")).collect();
        let last = all.last().unwrap().process();
        last.begin("Query", b"SELECT SLEEP(9)", std::time::Instant::now());
        let told = answer(
            &list,
            &question("app", What::List(ListSessions { full: false })),
        );
        assert_eq!((told.sessions.len(), told.left_out), (ROWS_MAX, 2));
        assert_eq!(told.sessions[0].id, last.id);
    }

    #[test]
    fn only_a_permitted_user_can_find_and_kill_a_session() {
        let list = Arc::new(Processlist::default());
        let listed = listed(&list, 7, "app");
        let fate = |user, what| answer(&list, &question(user, what)).fate();
        let find = |session| What::Find(FindSession { session });
        let end = |connection| {
            What::End(EndSession {
                session: 7,
                connection,
                link: 1,
            })
        };
        assert_eq!(fate("app", find(9)), SessionFate::Unknown);
        assert_eq!(fate("app", find(7)), SessionFate::Found);
        assert_eq!(fate("other", end(true)), SessionFate::Denied);
        assert_eq!(listed.process().order(), None);
        assert_eq!(fate("app", end(false)), SessionFate::Found);
        assert_eq!(listed.process().order(), Some(Kill::Query));
        assert_eq!(fate("root", end(true)), SessionFate::Found);
        assert_eq!(listed.process().order(), Some(Kill::Connection));
    }

    #[test]
    fn a_session_lookup_returns_the_one_router_that_has_the_session_or_an_error() {
        use SessionFate::{Denied, Found, Unknown};
        let answers = |fates: &[SessionFate], silent: &[&str]| AgentAnswers {
            answers: fates
                .iter()
                .zip(1..)
                .map(|(fate, link)| RouterAnswer {
                    router: format!("zone1-{link}"),
                    link,
                    answer: Some(AgentAnswer {
                        fate: (*fate).into(),
                        ..AgentAnswer::default()
                    }),
                })
                .collect(),
            silent: silent.iter().map(|&name| name.to_owned()).collect(),
            ..AgentAnswers::default()
        };
        let ambiguous = RouterError::KillAmbiguous {
            id: 7,
            routers: "zone1-1 and zone1-3".to_owned(),
        };
        let unsure = RouterError::KillUnsure {
            id: 7,
            reason: "no answer from a, b".to_owned(),
        };
        for (fates, silent, expected) in [
            (&[Unknown, Found][..], &["a"][..], Ok(2)),
            (&[Found, Unknown, Found], &[], Err(ambiguous)),
            (&[Unknown, Denied], &["a"], Err(RouterError::KillDenied(7))),
            (&[Unknown], &["a", "b"], Err(unsure)),
            (&[Unknown], &[], Err(RouterError::KillUnknown(7))),
            (&[], &[], Err(RouterError::KillUnknown(7))),
        ] {
            assert_eq!(holder(7, &answers(fates, silent)), expected, "{fates:?}");
        }
    }
}
