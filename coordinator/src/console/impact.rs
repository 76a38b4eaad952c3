//! Works out whether applications are affected, in which keyspaces and by what: from what the routers see, and from the
//! severe findings about the keyspaces' replica sets.

use std::collections::BTreeMap;

use vt_coordinator_core::findings::Finding;
use vt_proto::{audit::Severity, wire::KeyspaceLoad};

use super::view::View;

/// The most keyspaces that a title names.
const NAMES_MAX: usize = 3;

/// The effect on a keyspace's statements, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    Fail,
    Wait,
    None,
}

#[derive(Default)]
pub struct Impact<'a> {
    pub load: KeyspaceLoad,
    /// The worst severe finding about one of the keyspace's replica sets.
    pub cause: Option<&'a Finding>,
}

impl Impact<'_> {
    pub fn effect(&self) -> Effect {
        if self.load.failures_per_s > 0.0 {
            Effect::Fail
        } else if self.load.held + self.load.lock_waits > 0 || self.cause.is_some() {
            Effect::Wait
        } else {
            Effect::None
        }
    }
}

/// The keyspaces with statements or with a severe finding, the worst first.
pub fn impacts<'a>(view: &View<'a>) -> Vec<Impact<'a>> {
    let mut all = BTreeMap::<&str, Impact<'a>>::new();
    for load in &view.activity.keyspaces {
        all.entry(&load.keyspace).or_default().load = load.clone();
    }
    let findings = view.found.findings.iter();
    for finding in findings.take_while(|it| it.severity == Severity::Severe) {
        let members = view.sight.core.members();
        for shard in finding
            .set
            .iter()
            .flat_map(|it| members.shards_of(view.state(), it))
        {
            let name = shard.value.keyspace.as_str();
            let impact = all.entry(name).or_default();
            name.clone_into(&mut impact.load.keyspace);
            impact.cause.get_or_insert(finding);
        }
    }
    let mut all = Vec::from_iter(all.into_values());
    all.sort_by_key(Impact::effect);
    all
}

/// A sentence that names the keyspaces in which statements fail or wait. None if no application is affected.
pub fn verdict(all: &[Impact<'_>]) -> Option<String> {
    let clause = |effect, verb: &str| {
        let own = all.iter().filter(|it| it.effect() == effect);
        let mut names = Vec::from_iter(own.map(|it| match it.load.keyspace.as_str() {
            "" => "sessions without a database".to_owned(),
            name => name.to_owned(),
        }));
        if names.len() > NAMES_MAX {
            let more = names.split_off(NAMES_MAX - 1).len();
            names.push(format!("{more} more keyspaces"));
        }
        let last = names.pop()?;
        Some(if names.is_empty() {
            format!("{verb} in {last}")
        } else {
            format!("{verb} in {} and {last}", names.join(", "))
        })
    };
    let clauses = [clause(Effect::Fail, "fail"), clause(Effect::Wait, "wait")];
    let clauses = Vec::from_iter(clauses.into_iter().flatten());
    (!clauses.is_empty()).then(|| format!("Statements {}", clauses.join(", and ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_names_the_keyspaces_where_statements_fail_or_wait() {
        let of = |all: &[(&str, f64, u64)]| {
            let impact = |(name, failures_per_s, held): &(&str, f64, u64)| Impact {
                load: KeyspaceLoad {
                    keyspace: (*name).to_owned(),
                    failures_per_s: *failures_per_s,
                    held: *held,
                    slow: 1,
                    ..KeyspaceLoad::default()
                },
                cause: None,
            };
            verdict(&Vec::from_iter(all.iter().map(impact))).unwrap_or_default()
        };
        assert_eq!(of(&[("a", 0.0, 0)]), "");
        assert_eq!(
            of(&[("a", 0.1, 1), ("b", 0.0, 1), ("c", 0.0, 2), ("d", 0.0, 0)]),
            "Statements fail in a, and wait in b and c"
        );
        assert_eq!(
            of(&[("a", 0.0, 1); 5]),
            "Statements wait in a, a and 3 more keyspaces"
        );
    }
}
