//! Requests to add, replace and remove the rules that block or limit statements.

use vt_proto::{
    audit::EventKind,
    backups::DAY_MS,
    query_rule::{Action, QueryRule},
    text::duration_text,
    topology::AuditEvent,
};

use super::{event, known_keyspace, missing, refuse};
use crate::{
    event::Now,
    log::{
        command::{Change, Command, RecordKey, RecordValue},
        refusal::Refusal,
        state::State,
    },
};

/// Routers compare each statement with every rule.
const RULES_MAX: usize = 100;
const TEXT_BYTES_MAX: usize = 500;
const DURATION_MS_MAX: u64 = 365 * DAY_MS;

#[derive(Clone, Debug, Default)]
pub struct Request {
    /// A rule with the value 0 removes the one that it would replace.
    pub set: Vec<QueryRule>,
    /// Zero: the rules do not expire.
    pub duration_ms: u64,
    pub remove: Vec<u64>,
}

/// The changes that delete the chosen rules.
pub(super) fn deletions(state: &State, is_chosen: impl Fn(&QueryRule) -> bool) -> Vec<Change> {
    let chosen = state.query_rules.values().filter(|it| is_chosen(&it.value));
    chosen
        .map(|it| Change::delete(it.revision, RecordKey::QueryRule(it.value.id)))
        .collect()
}

fn described(now: Now, kind: EventKind, rule: &QueryRule, what: &str) -> AuditEvent {
    let (id, effect, conditions) = (rule.id, rule.effect(), rule.conditions());
    let message = format!("rule {id} {what}: {effect} for {conditions}");
    event(now, kind, &RecordKey::QueryRule(id), message)
}

/// Also deletes the expired rules. A replaced rule gets a new id, so that its count of statements starts anew.
pub fn change(
    state: &State,
    request: &Request,
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    if let Some(id) = request
        .remove
        .iter()
        .find(|it| !state.query_rules.contains_key(it))
    {
        return missing(format!("there is no rule {id}: see `vtctl queries rules`"));
    }
    let is_ended = |rule: &QueryRule| {
        request.remove.contains(&rule.id) || request.set.iter().any(|it| it.replaces(rule))
    };
    let mut changes = deletions(state, |it| is_ended(it) || it.has_expired(now.unix_ms));
    let added = request.set.iter().filter(|it| it.value > 0);
    if state.query_rules.len() - changes.len() + added.clone().count() > RULES_MAX {
        return refuse(format!(
            "a cluster has at most {RULES_MAX} query rules: remove some with `vtctl queries unblock`"
        ));
    }
    let ended = state
        .query_rules
        .values()
        .map(|it| &it.value)
        .filter(|it| is_ended(it));
    let mut events = Vec::from_iter(
        ended.map(|it| described(now, EventKind::QueryRuleRemoved, it, "was removed")),
    );
    // Ids follow the log's index, so that a removed rule's id does not come to mean another rule.
    let highest = state.query_rules.keys().next_back().copied().unwrap_or(0);
    for (id, (position, rule)) in (highest.max(state.applied) + 1..).zip(added.clone().enumerate())
    {
        check(state, rule, request.duration_ms)?;
        if added
            .clone()
            .take(position)
            .any(|it| it.replaces(rule) || rule.replaces(it))
        {
            return refuse(
                "the request has two rules with the same conditions and action".to_owned(),
            );
        }
        let (until_unix_ms, mut what) = match request.duration_ms {
            0 => (0, "was set".to_owned()),
            ms => (
                now.unix_ms + ms,
                format!("was set for {}", duration_text(ms)),
            ),
        };
        if !rule.reason.is_empty() {
            what = format!("{what} ({})", rule.reason);
        }
        let rule = QueryRule {
            id,
            until_unix_ms,
            ..rule.clone()
        };
        events.push(described(now, EventKind::QueryRuleSet, &rule, &what));
        changes.push(Change::put(
            Default::default(),
            RecordValue::QueryRule(rule),
        ));
    }
    if events.is_empty() {
        return missing("no such rule is set: see `vtctl queries rules`".to_owned());
    }
    Ok(Command::new(request_id.to_owned(), changes, events))
}

fn check(state: &State, rule: &QueryRule, duration_ms: u64) -> Result<(), Refusal> {
    if let Some(keyspace) = &rule.keyspace {
        known_keyspace(state, keyspace)?;
    }
    let names_statements = rule.statement.is_some() || !rule.comment.is_empty();
    let is_plain = |text: &String| text.len() <= TEXT_BYTES_MAX && !text.contains(char::is_control);
    let is_pair = |it: (&str, &str)| !it.0.is_empty() && !it.1.is_empty();
    let mistake = if rule.conditions().is_empty() {
        "a rule needs a statement, a user, a keyspace or a comment".to_owned()
    } else if !is_plain(&rule.reason) || !is_plain(&rule.comment) {
        format!(
            "the reason and the comment must each be one line of at most {TEXT_BYTES_MAX} bytes"
        )
    } else if !rule.comment.is_empty() && !rule.comment.split_once('=').is_some_and(is_pair) {
        "write the comment as KEY=VALUE, such as controller=search".to_owned()
    } else if names_statements && rule.action == Action::IdleTransactionTimeout {
        "a timeout for idle transactions applies to a user or a keyspace, not to a statement"
            .to_owned()
    } else if names_statements && duration_ms == 0 {
        "a rule for a statement or a comment must expire: give its duration, such as --for 1h"
            .to_owned()
    } else if duration_ms > DURATION_MS_MAX {
        "a rule lasts at most 365 days".to_owned()
    } else {
        return Ok(());
    };
    refuse(mistake)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::state::Versioned;

    const NOW: Now = Now {
        monotonic_ms: 0,
        unix_ms: 1_000,
    };

    fn of_user(action: Action, value: u64) -> QueryRule {
        QueryRule {
            user: "reports".parse().ok(),
            ..QueryRule::new(action, value)
        }
    }

    /// Has rule 1, which limits the user, and rule 2, which has expired.
    fn state() -> State {
        let mut state = State {
            applied: 7,
            ..State::default()
        };
        for (id, action, until_unix_ms) in [(1, Action::Concurrency, 0), (2, Action::Block, 999)] {
            let value = QueryRule {
                id,
                until_unix_ms,
                ..of_user(action, 4)
            };
            let revision = Default::default();
            state.query_rules.insert(id, Versioned { revision, value });
        }
        state
    }

    /// The changed keys, with `+` for a new rule and `-` for a deleted one.
    fn outcome(rule: QueryRule, duration_ms: u64) -> Result<String, String> {
        let request = Request {
            set: vec![rule],
            duration_ms,
            remove: Vec::new(),
        };
        let command = change(&state(), &request, "id", NOW).map_err(|it| it.to_string())?;
        let sign = |it: &Change| if it.value.is_some() { '+' } else { '-' };
        Ok(command
            .changes
            .iter()
            .map(|it| format!("{}{}", sign(it), it.key.name()))
            .collect())
    }

    #[test]
    fn a_rule_replaces_the_one_with_the_same_conditions_and_action_and_expired_rules_go() {
        let dry_run = QueryRule {
            is_dry_run: true,
            ..of_user(Action::Concurrency, 2)
        };
        for (rule, changes) in [
            (of_user(Action::Concurrency, 2), "-1-2+8"),
            (of_user(Action::Concurrency, 0), "-1-2"),
            (of_user(Action::Timeout, 2), "-2+8"),
            (dry_run, "-2+8"),
        ] {
            assert_eq!(outcome(rule, 0).as_deref(), Ok(changes));
        }
    }

    #[test]
    fn a_mistaken_rule_is_refused_with_advice() {
        let with_comment = |comment: &str| QueryRule {
            comment: comment.to_owned(),
            ..QueryRule::new(Action::Block, 1)
        };
        let elsewhere = QueryRule {
            keyspace: "shop".parse().ok(),
            ..QueryRule::new(Action::Timeout, 1)
        };
        for (rule, duration_ms, words) in [
            (with_comment(""), 1, "needs a statement"),
            (with_comment("search"), 1, "KEY=VALUE"),
            (with_comment("a=\n"), 1, "one line"),
            (with_comment("a=b"), 0, "must expire"),
            (with_comment("a=b"), u64::MAX, "365 days"),
            (of_user(Action::Timeout, 0), 0, "no such rule"),
            (elsewhere, 0, "shop"),
        ] {
            let refusal = outcome(rule, duration_ms).unwrap_err();
            assert!(refusal.contains(words), "{refusal}");
        }
    }
}
