//! Finds the tables that must stay in the first shard, because a trigger or routine needs them there.

use vt_vschema::{CompiledKeyspace, CompiledTable};

use crate::schema::Schema;

/// For each table, the first problem that spreading it over the shards would cause.
pub fn ties(schema: &Schema) -> Vec<Option<String>> {
    let (programs, unsharded) = (&schema.programs, CompiledKeyspace::default());
    let mut all = Vec::from_iter(programs.all.iter().map(|it| (it, programs.reach(it))));
    all.retain(|(program, reach)| programs.problem_of(program, reach, &unsharded).is_none());
    let tie = |table: &crate::Table| {
        let mut vschema = unsharded.clone();
        vschema.set_table(table.name.as_bytes(), CompiledTable::scattered().clone());
        all.iter()
            .find_map(|(program, reach)| programs.problem_of(program, reach, &vschema))
    };
    schema.tables.iter().map(tie).collect()
}

/// A hint for each tied table that has at least a twentieth of the data.
pub fn hints(schema: &Schema) -> impl Iterator<Item = String> {
    let all: u64 = schema.tables.iter().map(|it| it.bytes).sum();
    let large = schema
        .tables
        .iter()
        .zip(ties(schema))
        .filter(move |it| it.0.bytes >= all / 20);
    large.filter_map(|(table, tie)| {
        Some(format!(
            "{} cannot be sharded, because {}",
            table.name,
            tie?.split(';').next()?
        ))
    })
}
