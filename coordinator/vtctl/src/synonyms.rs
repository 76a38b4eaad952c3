//! Maps command names of Vitess, Orchestrator, MySQL Shell and Patroni to the equivalent vtctl command.

const SYNONYMS: [(&str, &str); 20] = [
    ("OnlineDDL", "workflow list"),
    ("LookupVindex", "keyspace shard NAME --vschema FILE"),
    ("GetTablets GetTablet ListAllTablets", "tablet list"),
    (
        "GetKeyspaces GetKeyspace GetShard FindAllShardsInKeyspace",
        "keyspace list",
    ),
    ("CreateKeyspace", "keyspace create NAME"),
    ("DeleteKeyspace", "keyspace delete NAME"),
    ("DeleteTablets forget", "tablet delete ALIAS"),
    ("ApplySchema", "schema apply --keyspace NAME FILE"),
    ("ApplyVSchema", "vschema apply --keyspace NAME FILE"),
    ("GetVSchema", "vschema show KEYSPACE"),
    ("ApplyRoutingRules", "vschema apply-rules FILE"),
    ("GetRoutingRules", "vschema show-rules"),
    (
        "PlannedReparentShard switchover setPrimaryInstance graceful-master-takeover graceful-master-takeover-auto",
        "replica-set switchover SET",
    ),
    (
        "EmergencyReparentShard failover recover force-master-failover history",
        "why SET",
    ),
    ("list clusters describe", "status"),
    ("Validate replication-analysis", "doctor"),
    (
        "pause disable-global-recoveries",
        "hold SET --for 1h --reason TEXT",
    ),
    ("resume enable-global-recoveries", "hold SET --end"),
    ("begin-downtime begin-maintenance", "host drain HOST"),
    ("end-downtime end-maintenance", "host undrain HOST"),
];

/// Vitess' commands that have no equivalent, and what comes nearest.
const LACKING: [(&str, &str); 2] = [
    (
        "Materialize",
        "fill the table with INSERT ... SELECT, or from a stream of the binary log",
    ),
    (
        "Migrate Mount",
        "`vtctl replica-set create` follows an outside server, and `vtctl keyspace import` loads a dump",
    ),
];

/// What to tell somebody who has typed another system's command.
pub fn hint(word: &str) -> Option<String> {
    let lacking = || Some(format!("Vitrail has no {word}: {}", find(&LACKING, word)?));
    let ours = here(word).map(|it| format!("in Vitrail, use: vtctl {it}"));
    ours.or_else(lacking)
}

/// The vtctl arguments that are equivalent to another system's command.
fn here(word: &str) -> Option<&'static str> {
    find(&SYNONYMS, word)
}

fn find(all: &[(&str, &'static str)], word: &str) -> Option<&'static str> {
    let found = all
        .iter()
        .find(|(theirs, _)| theirs.split(' ').any(|it| it.eq_ignore_ascii_case(word)));
    found.map(|(_, ours)| *ours)
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn every_synonym_maps_to_a_valid_vtctl_command() {
        for (_, ours) in SYNONYMS {
            Cli::try_parse_from(format!("vtctl {ours}").split(' ')).unwrap();
        }
        for command in crate::command().get_subcommands() {
            assert_eq!(hint(command.get_name()), None, "a synonym hides it");
        }
        assert_eq!(
            here("plannedreparentshard"),
            Some("replica-set switchover SET")
        );
        assert!(hint("Materialize").is_some_and(|it| it.contains("INSERT ... SELECT")));
    }
}
