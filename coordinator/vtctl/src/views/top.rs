//! Renders one screen of `vtctl top` and handles its keys. It does no terminal I/O itself.

use std::cmp::Reverse;

use serde_json::{Value, json};
use vt_proto::{
    inspection::ORDERS,
    query_rule::{Action, QueryRule},
    text::{microseconds_text, rate_text},
    wire::{ActivityView, BusySession, KillSessionRequest, StatementKind},
};

use super::status::Status;
use crate::output::{duration_text, or_dash};

const HELP: &str = "q quit   s sort   / filter   k kill a session   b block   l limit";
const ESCAPE: char = '\x1b';
/// Ctrl-C and Ctrl-D, which a terminal in raw mode delivers as ordinary characters.
const ENDS: [char; 2] = ['\x03', '\x04'];

/// A snapshot of the cluster's status and activity, from the coordinators.
pub struct ClusterActivity {
    pub status: Status,
    pub activity: ActivityView,
}

/// The prompt that is shown on the last line of the screen.
#[derive(Debug, Default)]
enum Question {
    #[default]
    None,
    Filter,
    /// Prompts for the number of the session to kill. Holds the digits typed so far.
    Which(String),
    Sure(Box<BusySession>),
    /// Prompts for the number of the statement to block or limit.
    WhichStatement(Action, String),
    SureOfRule(Box<QueryRule>, String),
}

/// The user's choices in `vtctl top`: sort order, filter and current prompt.
#[derive(Debug, Default)]
pub struct Choices {
    order: usize,
    filter: String,
    question: Question,
    /// A message that is shown on the last line until the next key press.
    pub news: String,
}

#[derive(Debug, PartialEq, Eq)]
pub enum KeyAction {
    Quit,
    Kill(KillSessionRequest),
    SetRule(QueryRule),
}

impl Choices {
    /// Whether refreshing is paused. Rows must keep their numbers while the user selects one.
    pub fn is_paused(&self) -> bool {
        !matches!(self.question, Question::None | Question::Filter)
    }

    pub fn press(&mut self, key: char, activity: &ActivityView) -> Option<KeyAction> {
        self.news.clear();
        let edit = |text: &mut String| match key {
            '\x7f' | '\x08' => drop(text.pop()),
            _ => text.extend((!key.is_control()).then_some(key)),
        };
        self.question = match (std::mem::take(&mut self.question), key) {
            _ if ENDS.contains(&key) => return Some(KeyAction::Quit),
            (Question::None, 'q') => return Some(KeyAction::Quit),
            (Question::None, 's') => {
                self.order = (self.order + 1) % ORDERS.len();
                Question::None
            }
            (Question::None, '/') => Question::Filter,
            (Question::None, 'k') => Question::Which(String::new()),
            (Question::None, 'b') => Question::WhichStatement(Action::Block, String::new()),
            (Question::None, 'l') => Question::WhichStatement(Action::Concurrency, String::new()),
            (Question::None | Question::Filter, ESCAPE) => {
                self.filter.clear();
                Question::None
            }
            (Question::Filter, '\r' | '\n') | (_, ESCAPE) | (Question::None, _) => Question::None,
            (Question::Filter, _) => {
                edit(&mut self.filter);
                Question::Filter
            }
            (Question::Which(typed), '\r' | '\n') => {
                let index = typed.parse::<usize>().ok().and_then(|it| it.checked_sub(1));
                match index.and_then(|it| self.sessions(activity).nth(it)) {
                    Some(session) => Question::Sure(Box::new(session.clone())),
                    None => {
                        self.news = format!("no session has the number {typed}");
                        Question::None
                    }
                }
            }
            (Question::Which(mut typed), _) => {
                edit(&mut typed);
                Question::Which(typed)
            }
            (Question::Sure(session), 'y') => {
                return Some(KeyAction::Kill(KillSessionRequest {
                    link: session.link,
                    id: session.id,
                    statement_only: false,
                }));
            }
            (Question::WhichStatement(action, typed), '\r' | '\n') => {
                self.rule_question(action, &typed, activity)
            }
            (Question::WhichStatement(action, mut typed), _) => {
                edit(&mut typed);
                Question::WhichStatement(action, typed)
            }
            (Question::SureOfRule(rule, _), 'y') => return Some(KeyAction::SetRule(*rule)),
            (Question::Sure(_) | Question::SureOfRule(..), _) => Question::None,
        };
        None
    }

    fn rule_question(&mut self, action: Action, typed: &str, activity: &ActivityView) -> Question {
        let index = typed.parse::<usize>().ok().and_then(|it| it.checked_sub(1));
        let kind = index.and_then(|it| self.statements(activity).get(it).copied());
        let Some((id, kind)) = kind.and_then(|it| Some((it.id.parse().ok()?, it))) else {
            self.news = format!("no statement with an ID has the number {typed}");
            return Question::None;
        };
        let rule = QueryRule {
            statement: Some(id),
            ..QueryRule::new(action, 1)
        };
        Question::SureOfRule(Box::new(rule), kind.text.clone())
    }

    fn statements<'a>(&self, activity: &'a ActivityView) -> Vec<&'a StatementKind> {
        let is_shown =
            |it: &&StatementKind| self.shows(&[&it.text, &it.user, &it.database, &it.id]);
        let mut kinds = Vec::from_iter(activity.statements.iter().filter(is_shown));
        kinds.sort_by_key(|it| Reverse(ORDERS[self.order].1(it)));
        kinds
    }

    fn shows(&self, words: &[&String]) -> bool {
        let wanted = self.filter.to_lowercase();
        words.iter().any(|it| it.to_lowercase().contains(&wanted))
    }

    fn sessions<'a>(&self, activity: &'a ActivityView) -> impl Iterator<Item = &'a BusySession> {
        let is_shown = |it: &&BusySession| {
            self.shows(&[&it.user, &it.client, &it.router, &it.database, &it.text])
        };
        activity.sessions.iter().filter(is_shown)
    }

    pub fn last_line(&self) -> String {
        match &self.question {
            Question::None if !self.news.is_empty() => self.news.clone(),
            Question::None if self.filter.is_empty() => HELP.to_owned(),
            Question::None => format!("{HELP}   Esc clear filter '{}'", self.filter),
            Question::Filter => format!("filter: {}", self.filter),
            Question::Which(typed) => format!("number (#) of the session to kill: {typed}"),
            Question::WhichStatement(Action::Block, typed) => {
                format!("number (#) of the statement to block: {typed}")
            }
            Question::WhichStatement(_, typed) => {
                format!("number (#) of the statement to limit: {typed}")
            }
            Question::SureOfRule(rule, text) => format!("{} for 1 h? y/n  {text}", rule.effect()),
            Question::Sure(it) => format!(
                "kill the session of {} from {} and roll back its transaction? y/n",
                it.user, it.client
            ),
        }
    }
}

/// Cuts a line to `width` characters, and replaces control characters so that a client's text cannot move the cursor.
pub fn fitted(line: &str, width: usize) -> String {
    let printable = |it: char| if it.is_control() { ' ' } else { it };
    let line: String = line.chars().take(width).map(printable).collect();
    line.trim_end().to_owned()
}

/// Formats the header and at most `room` rows as aligned columns. The last column is not truncated.
fn columns<const N: usize>(
    header: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
    room: usize,
) -> Vec<String> {
    let rows = Vec::from_iter(
        [header.map(String::from)]
            .into_iter()
            .chain(rows.take(room)),
    );
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max();
    let widths = Vec::from_iter((0..N).map(|column| width(column).unwrap_or(0)));
    let line = |row: &[String; N]| {
        let cells = row
            .iter()
            .zip(&widths)
            .map(|(cell, width)| format!("{cell:width$}"));
        Vec::from_iter(cells).join("  ")
    };
    [String::new()]
        .into_iter()
        .chain(rows.iter().map(line))
        .collect()
}

impl ClusterActivity {
    /// Renders the screen, in at most `height` lines.
    pub fn lines(&self, choices: &Choices, (width, height): (usize, usize)) -> Vec<String> {
        let (activity, load) = (&self.activity, self.activity.load.unwrap_or_default());
        let mut lines = vec![
            self.status.title(),
            format!(
                "{} statements/s, p99 {}, {} errors/s; {} clients at {} routers, {} waiting",
                rate_text(load.statements_per_s),
                microseconds_text(load.p99_us),
                rate_text(load.errors_per_s),
                load.clients,
                activity.routers,
                load.held
            ),
        ];
        if !activity.silent.is_empty() {
            lines.push(format!(
                "not included, no answer from: {}",
                activity.silent.join(", ")
            ));
        }
        if !activity.unknown_lock_waits.is_empty() {
            lines.push(format!(
                "lock waits unknown, mysqld is too slow on: {}",
                activity.unknown_lock_waits.join(", ")
            ));
        }
        let room =
            |lines: &[String], tables: usize| height.saturating_sub(lines.len() + 2 * tables);
        lines.extend(self.replica_sets(room(&lines, 3) / 4));
        let sessions = choices.sessions(activity).count().min(room(&lines, 2) / 2);
        lines.extend(self.statements(choices, room(&lines, 2) - sessions));
        let row = |(index, it): (usize, &BusySession)| {
            [
                (index + 1).to_string(),
                it.user.clone(),
                it.client.clone(),
                or_dash(it.transaction_ms.map(duration_text)),
                format!("{} {}", it.doing(), it.text),
            ]
        };
        let rows = choices.sessions(activity).enumerate().map(row);
        lines.extend(columns(
            ["#", "USER", "CLIENT", "TRANSACTION", "ACTIVITY"],
            rows,
            room(&lines, 1),
        ));
        lines
            .iter()
            .take(height)
            .map(|it| fitted(it, width))
            .collect()
    }

    /// Lists the replica sets: first those that need an operator, then the busiest.
    fn replica_sets(&self, room: usize) -> Vec<String> {
        let mut sets = Vec::from_iter(
            self.activity
                .replica_sets
                .iter()
                .map(|it| (self.status.worst_of(&it.name), it)),
        );
        sets.sort_by_key(|(worst, it)| {
            (
                worst.is_none(),
                Reverse(it.transactions_per_s.map(|it| it as u64)),
            )
        });
        let rows = sets.into_iter().map(|(worst, it)| {
            [
                it.name.clone(),
                or_dash(Some(&it.primary)),
                or_dash(it.transactions_per_s.map(rate_text)),
                or_dash(it.lag_ms.map(duration_text)),
                worst.unwrap_or("healthy").to_owned(),
            ]
        });
        columns(
            ["REPLICA SET", "PRIMARY", "TRANSACTIONS/S", "LAG", "STATE"],
            rows,
            room,
        )
    }

    fn statements(&self, choices: &Choices, room: usize) -> Vec<String> {
        let (all, (by, _)) = (&self.activity.statements, ORDERS[choices.order]);
        let all_us = all.iter().map(StatementKind::cost_us).sum();
        let kinds = choices.statements(&self.activity);
        let cells = |(number, it): (usize, &StatementKind)| {
            [
                number.to_string(),
                format!("{} %", it.share(all_us)),
                rate_text(it.per_s),
                microseconds_text(it.p99_us),
                it.errors.to_string(),
                it.rows.to_string(),
                it.shown().to_owned(),
            ]
        };
        let title = format!("STATEMENT (last minute, by {by})");
        if !kinds.iter().any(|it| it.asked_several_shards()) {
            let header = ["#", "TIME", "PER S", "P99", "ERRORS", "ROWS", &title];
            return columns(header, (1..).zip(kinds).map(cells), room);
        }
        let with_shards = |(number, it): (usize, &StatementKind)| {
            let [number, share, per_s, p99, errors, rows, text] = cells((number, it));
            let (shards, shipped) = (rate_text(it.average_shards()), it.rows_shipped.to_string());
            [
                number, share, per_s, p99, errors, rows, shards, shipped, text,
            ]
        };
        let header = [
            "#", "TIME", "PER S", "P99", "ERRORS", "ROWS", "SHARDS", "SHIPPED", &title,
        ];
        columns(header, (1..).zip(kinds).map(with_shards), room)
    }

    pub fn json(&self) -> Value {
        let (activity, load) = (&self.activity, self.activity.load.unwrap_or_default());
        let sets = activity.replica_sets.iter().map(|it| {
            json!({
                "name": it.name, "primary": it.primary, "transactions_per_s": it.transactions_per_s, "lag_ms": it.lag_ms,
                "finding": self.status.worst_of(&it.name),
            })
        });
        let statement = |it: &StatementKind| {
            json!({
                "query": it.text, "database": it.database, "user": it.user, "count": it.count, "errors": it.errors,
                "rows": it.rows, "total_us": it.total_us, "p99_us": it.p99_us, "per_s": it.per_s,
                "shards": it.shards(), "rows_shipped": it.rows_shipped, "advice": (!it.advice.is_empty()).then_some(&it.advice),
                "id": it.id, "held_us": it.held_us, "connections": it.connections, "first_seen_unix_ms": it.first_seen_unix_ms,
            })
        };
        let session = |it: &BusySession| {
            json!({
                "router": it.router, "id": it.id, "user": it.user, "client": it.client, "database": it.database, "command": it.command,
                "time_ms": it.time_ms, "transaction_ms": it.transaction_ms, "kept_for": it.kept_for, "state": it.state, "text": it.text,
                "blocks": it.blocks, "waits_for": it.waits_for,
            })
        };
        json!({
            "headline": self.status.headline, "statements_per_s": load.statements_per_s, "errors_per_s": load.errors_per_s,
            "p99_us": load.p99_us, "clients": load.clients, "held": load.held, "routers": activity.routers, "missing": activity.silent,
            "unknown_lock_waits": activity.unknown_lock_waits, "replica_sets": Vec::from_iter(sets),
            "queries": Vec::from_iter(activity.statements.iter().map(statement)),
            "sessions": Vec::from_iter(activity.sessions.iter().map(session)),
        })
    }
}

#[cfg(test)]
mod tests {
    use vt_proto::wire::StatusView;

    use super::*;

    fn cluster() -> ClusterActivity {
        let statement = |number: u64| StatementKind {
            text: format!("SELECT c{number} {}", "\x1b[2J é".repeat(40)),
            total_us: 100 - number,
            count: number,
            id: format!("{number:016x}"),
            ..StatementKind::default()
        };
        let session = |id: u32| BusySession {
            id,
            link: 7,
            user: format!("user{id}"),
            ..BusySession::default()
        };
        ClusterActivity {
            status: StatusView::default().into(),
            activity: ActivityView {
                statements: (0..60).map(statement).collect(),
                sessions: (100..160).map(session).collect(),
                replica_sets: vec![Default::default(); 60],
                ..ActivityView::default()
            },
        }
    }

    fn typed(keys: &str) -> (Choices, Vec<KeyAction>) {
        let (mut choices, activity) = (Choices::default(), cluster().activity);
        let actions = keys
            .chars()
            .filter_map(|key| choices.press(key, &activity))
            .collect();
        (choices, actions)
    }

    #[test]
    fn a_screen_fits_any_terminal() {
        for size in [(80, 23), (200, 60), (10, 3), (0, 0)] {
            let lines = cluster().lines(&Choices::default(), size);
            assert_eq!(lines.len(), size.1);
            assert!(
                lines
                    .iter()
                    .all(|it| it.chars().count() <= size.0 && !it.contains('\x1b'))
            );
        }
    }

    #[test]
    fn the_shards_column_is_shown_only_for_multi_shard_statements() {
        let mut seen = cluster();
        let screen = |it: &ClusterActivity| it.lines(&Choices::default(), (80, 23)).join("\n");
        assert!(!screen(&seen).contains("SHARDS"));
        seen.activity.statements[1].further_shards = 15;
        assert!(screen(&seen).contains("SHARDS  SHIPPED"));
        assert_eq!(seen.json()["queries"][1]["shards"], 16);
    }

    #[test]
    fn key_presses_sort_and_filter_the_screen() {
        for (keys, shown, hidden) in [
            ("", "c0 ", "c59 "),
            ("s", "c59 ", "c0 "),
            ("/C42x\x7f\r", "c42 ", "c0 "),
            ("/c42\r\x1b", "c0 ", "c42 "),
        ] {
            let text = cluster().lines(&typed(keys).0, (80, 23)).join("\n");
            assert!(
                text.contains(shown) && !text.contains(hidden),
                "{keys:?}\n{text}"
            );
        }
    }

    #[test]
    fn the_numbered_statement_is_blocked_or_limited_only_after_confirmation() {
        let rule = |action, id: &str| {
            vec![KeyAction::SetRule(QueryRule {
                statement: id.parse().ok(),
                ..QueryRule::new(action, 1)
            })]
        };
        for (keys, actions) in [
            ("b2\ry", rule(Action::Block, "0000000000000001")),
            ("sl1\ry", rule(Action::Concurrency, "000000000000003b")),
            ("b2\rn", vec![]),
            ("b99\ry", vec![]),
        ] {
            assert_eq!(typed(keys).1, actions, "{keys:?}");
        }
    }

    #[test]
    fn a_session_is_killed_only_after_confirmation() {
        let kill = |id| {
            vec![KeyAction::Kill(KillSessionRequest {
                link: 7,
                id,
                statement_only: false,
            })]
        };
        for (keys, actions) in [
            ("k2\ry", kill(101)),
            ("/user15\rk2\ry", kill(151)),
            ("k2\rn", vec![]),
            ("k0\ry", vec![]),
            ("k99\ry", vec![]),
            ("/q", vec![]),
            ("q", vec![KeyAction::Quit]),
            ("k\x03", vec![KeyAction::Quit]),
        ] {
            assert_eq!(typed(keys).1, actions, "{keys:?}");
        }
    }
}
