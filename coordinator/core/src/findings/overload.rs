//! Findings about statements that overload a server, from the routers' reports, and about the rules against them.

use std::collections::BTreeMap;

use vt_proto::{
    audit::{FindingId, Severity},
    ids::ReplicaSetName,
    query_rule::Action,
    text::duration_text,
    wire::{OverloadReport, SlowStatement},
};

use super::{About, ClusterView, Finding};
use crate::log::command::RecordKey;

/// How much of a statement a finding quotes, in bytes.
const TEXT_BYTES_MAX: usize = 200;

/// Reports the rules that were set for an incident. Lasting limits are configuration.
pub(super) fn rules(sight: ClusterView<'_>, all: &mut Vec<Finding>) {
    let now_ms = sight.status.now.unix_ms;
    let rules = sight.core.state().query_rules.values().map(|it| &it.value);
    for rule in rules.filter(|it| !it.has_expired(now_ms)) {
        let time = match rule.until_unix_ms {
            0 if rule.action != Action::Block => continue,
            0 => "until it is removed".to_owned(),
            until_ms => format!("for another {}", duration_text(until_ms - now_ms)),
        };
        let mut about = About {
            subject: RecordKey::QueryRule(rule.id),
            set: None,
            all,
        };
        let (id, effect, conditions) = (rule.id, rule.effect(), rule.conditions());
        about.add(
            Severity::Note,
            FindingId::QueryRule,
            format!("query rule {id} applies {time}: {effect} for {conditions}"),
            format!("When the cause is fixed: `vtctl queries unblock {id}`"),
        );
    }
}

/// For each replica set: the slow statement that wants the most connections, and each server that is full.
pub fn overload_findings<'a>(
    reports: impl Iterator<Item = &'a OverloadReport> + Clone,
) -> Vec<Finding> {
    let mut sums = BTreeMap::<_, SlowStatement>::new();
    for slow in reports.clone().flat_map(|it| &it.slow) {
        let add = |sum: &mut SlowStatement| {
            sum.running += slow.running;
            sum.waiting += slow.waiting;
            sum.since_ms = sum.since_ms.max(slow.since_ms);
            sum.is_confined |= slow.is_confined;
        };
        let key = (&slow.replica_set, &slow.id);
        sums.entry(key)
            .and_modify(add)
            .or_insert_with(|| slow.clone());
    }
    let mut sums = Vec::from_iter(sums.into_values());
    sums.sort_by_key(|it| it.running + it.waiting);
    let worst = BTreeMap::from_iter(sums.iter().map(|it| (&it.replica_set, it)));
    let mut all = Vec::from_iter(worst.into_values().filter_map(slow_finding));
    let mut full = BTreeMap::<_, (u64, u64)>::new();
    for server in reports.flat_map(|it| &it.full) {
        let (routers, size) = full
            .entry((&server.replica_set, &server.server))
            .or_default();
        (*routers, *size) = (*routers + 1, *size + server.pool_size);
    }
    for ((set, server), (routers, size)) in full {
        all.extend(finding(
            set,
            FindingId::ServerFull,
            format!("mysqld at {server} has reached max_connections; it has refused {routers} routers, whose pools may open {size} connections"),
            "Raise max_connections in mysqld's include file, or lower server_connections_max in [router]".to_owned(),
        ));
    }
    all
}

fn slow_finding(slow: &SlowStatement) -> Option<Finding> {
    let SlowStatement {
        server,
        replica_set,
        id,
        user,
        client,
        running,
        waiting,
        ..
    } = slow;
    let what = if slow.is_transaction {
        format!("transactions that begin with statement {id} are")
    } else {
        format!("statement {id} is")
    };
    let text = &slow.text[..slow.text.floor_char_boundary(TEXT_BYTES_MAX)];
    let text = text.replace(char::is_control, " ");
    let since = duration_text(slow.since_ms);
    let waits = if slow.is_confined {
        "are held back"
    } else {
        "wait for a connection"
    };
    let sentence = format!(
        "{what} overloading {replica_set}; for {since} at {server}, where {running} run and {waiting} {waits}; \
         sent by user {user}, for example from {client}: {text}"
    );
    let next_step = format!(
        "Stop it with `vtctl queries block {id} --for 1h`, or slow it with `vtctl queries limit {id} --concurrency 1 --for 1h`"
    );
    finding(replica_set, FindingId::QueryOverload, sentence, next_step)
}

fn finding(set: &str, id: FindingId, sentence: String, next_step: String) -> Option<Finding> {
    let set: ReplicaSetName = set.parse().ok()?;
    Some(Finding {
        severity: Severity::Warning,
        id,
        subject: RecordKey::ReplicaSet(set.clone()),
        set: Some(set),
        sentence,
        next_step,
    })
}

#[cfg(test)]
mod tests {
    use vt_proto::wire::FullServer;

    use super::*;

    #[test]
    fn the_statement_that_wants_most_connections_over_all_routers_is_named_with_its_command() {
        let report = |id: &str, waiting| OverloadReport {
            slow: vec![SlowStatement {
                replica_set: "main".to_owned(),
                id: id.to_owned(),
                user: "app".to_owned(),
                running: 1,
                waiting,
                ..SlowStatement::default()
            }],
            full: vec![FullServer {
                replica_set: "main".to_owned(),
                server: "db1:3306".to_owned(),
                pool_size: 256,
            }],
        };
        let reports = [report("aa", 30), report("bb", 50), report("aa", 30)];
        let [slow, full] = &overload_findings(reports.iter())[..] else {
            panic!("expected two findings");
        };
        for words in [
            "statement aa is overloading main;",
            "2 run and 60 wait",
            "user app",
        ] {
            assert!(slow.sentence.contains(words), "{}", slow.sentence);
        }
        assert!(slow.next_step.contains("`vtctl queries block aa --for 1h`"));
        assert!(
            full.sentence
                .contains("3 routers, whose pools may open 768")
        );
    }
}
