//! Finds the tables that must stay in the first shard, because a trigger or routine needs them there, or they have no key.

use std::collections::BTreeSet;

use vt_planner::ddl::Program;
use vt_vschema::{CompiledKeyspace, CompiledTable, Keyspace, Routine};

use crate::recording::Recording;
use crate::schema::Schema;

/// The routines that neither the recording, nor a trigger or view calls.
pub fn unused_routines(schema: &Schema, recording: &Recording) -> Vec<String> {
    let programs = &schema.programs;
    let is_routine = |it: &&Program| ["procedure", "function"].contains(&&*it.kind);
    let examples = recording.groups.iter().flat_map(|it| it.examples.first());
    let statements = examples
        .flatten()
        .map(|it| Program::of_statement(it.as_bytes()));
    let callers = statements.chain(programs.all.iter().filter(|it| !is_routine(it)).cloned());
    let used = BTreeSet::from_iter(callers.flat_map(|it| programs.reach(&it).routines));
    let routines = programs
        .all
        .iter()
        .filter(is_routine)
        .map(|it| it.name.clone());
    routines.filter(|it| !used.contains(it)).collect()
}

/// Disables those dispensable routines that could not run under the vschema.
pub fn disable_routines(schema: &Schema, vschema: &mut Keyspace) {
    let (programs, Ok(compiled)) = (&schema.programs, vschema.compile()) else {
        return;
    };
    for program in programs.all.iter().filter(|it| it.table.is_none()) {
        if schema.dispensable_routines.contains(&program.name)
            && programs.problem(program, &compiled).is_some()
        {
            let disabled = Routine {
                disabled: true,
                ..Routine::default()
            };
            vschema.routines.insert(program.name.clone(), disabled);
        }
    }
}

/// For each table, the first problem that spreading it over the shards would cause.
pub fn ties(schema: &Schema) -> Vec<Option<String>> {
    let (programs, unsharded) = (&schema.programs, CompiledKeyspace::default());
    let mut all = Vec::from_iter(programs.all.iter().map(|it| (it, programs.reach(it))));
    all.retain(|it| it.0.table.is_some() || !schema.dispensable_routines.contains(&it.0.name));
    all.retain(|(program, reach)| programs.problem_of(program, reach, &unsharded).is_none());
    let bytes: u64 = schema.tables.iter().map(|it| it.bytes).sum();
    let tie = |table: &crate::Table| {
        // For a larger table it is worth adding a key.
        if !table.has_key() && (table.spreads.is_empty() || table.bytes < bytes / 100) {
            return Some(
                "it has no primary key, which the copy to several shards needs".to_owned(),
            );
        }
        let mut vschema = unsharded.clone();
        vschema.set_table(table.name.as_bytes(), CompiledTable::scattered().clone());
        all.iter()
            .find_map(|(program, reach)| programs.problem_of(program, reach, &vschema))
    };
    schema.tables.iter().map(tie).collect()
}

/// A hint for each tied table that has at least a twentieth of the data, unless the vschema spreads it all the same.
pub fn hints(schema: &Schema, vschema: &CompiledKeyspace) -> impl Iterator<Item = String> {
    let all: u64 = schema.tables.iter().map(|it| it.bytes).sum();
    let large = schema
        .tables
        .iter()
        .zip(ties(schema))
        .filter(move |it| it.0.bytes >= all / 20)
        .filter(|it| {
            !vschema
                .table(it.0.name.as_bytes())
                .is_some_and(CompiledTable::is_spread)
        });
    large.filter_map(|(table, tie)| {
        Some(format!(
            "{} cannot be sharded, because {}",
            table.name,
            tie?.split(';').next()?
        ))
    })
}
