//! Plans a query that names a vindex as its table. The planner computes the rows, and a server
//! returns them as constants.

use vt_sql::{splice::quoted, syntax::names::Source, value::Value};
use vt_vschema::vindex::Vindex;

use super::pass::{PassOutcome::Unchanged, PassResult, planned};
use crate::sharding::catalog::Keyspace;
use crate::sharding::context::Statement;
use crate::sharding::plan::{Part, Route};
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::select::vindex_query::{ShardRange, VindexQuery};

pub fn run(statement: &Statement<'_>) -> PassResult {
    let Statement {
        sql,
        names,
        catalog,
        ..
    } = statement;
    let route = names.tables.iter().find_map(|table| {
        let Source::Stored { schema, name } = table.source else {
            return None;
        };
        let keyspace = catalog.keyspace(schema.map(|it| it.name_of(sql)).as_deref())?;
        let name = name.name_of(sql);
        let vindex = keyspace
            .vschema
            .filter(|it| it.table(&name).is_none())?
            .vindex(&name)?;
        // If the name is also that of the vindex's lookup table, which need not be in the vschema, it means the table.
        let own_table = vindex.lookup().and_then(|it| it.table.rsplit('.').next());
        let is_table = own_table.is_some_and(|it| it.trim_matches('`').as_bytes() == &*name);
        (!is_table).then(|| answer(statement, &keyspace, vindex))
    });
    route.map_or(Ok(Unchanged), |it| planned(it?))
}

fn answer(
    statement: &Statement<'_>,
    keyspace: &Keyspace<'_>,
    vindex: &Vindex,
) -> Result<Route, Refusal> {
    if statement.names.tables.len() > 1 {
        return construct(
            "a vindex in FROM together with other tables; query the vindex separately",
        );
    }
    let query = VindexQuery::read(statement.sql, statement.options, statement.modes)?;
    let ranges = (0..keyspace.shards.len()).map(|it| statement.catalog.range(keyspace.name, it));
    let (Some(ranges), Some(home)) = (ranges.collect::<Option<Vec<_>>>(), keyspace.shards.first())
    else {
        return construct("a vindex in FROM, when the key ranges of the shards are unknown");
    };
    let ranges: Vec<_> = ranges
        .iter()
        .map(|(start, end)| ShardRange { start, end })
        .collect();
    let found = query.rows(vindex, &ranges)?;
    let select = |row: &Vec<Option<Vec<u8>>>| {
        let items = row.iter().zip(&found.columns).map(|(value, name)| {
            [
                value
                    .as_deref()
                    .map_or(Value::Null, Value::Bytes)
                    .literal()
                    .into_bytes(),
                quoted(name.as_bytes()),
            ]
            .join(&b" AS "[..])
        });
        [b"SELECT ", &items.collect::<Vec<_>>().join(&b", "[..])[..]].concat()
    };
    let sql = if found.rows.is_empty() {
        [&select(&vec![None; found.columns.len()])[..], b" LIMIT 0"].concat()
    } else {
        found
            .rows
            .iter()
            .map(select)
            .collect::<Vec<_>>()
            .join(&b" UNION ALL "[..])
    };
    Ok(Route::One(Part::new(home.set, home.schema.clone(), sql)))
}
