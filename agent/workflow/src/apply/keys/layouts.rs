//! Code shared by the sharding and shard-splitting workflows: checks, creating the new shards, planning the copy.

use std::collections::BTreeSet;

use vt_proto::wire::WorkflowCheckResult as Checked;
use vt_sql::base_table::NOT_A_VIEW;

use super::inventory::Inventory;
use super::job::Job;
use crate::error::{Error, Result};
use crate::frame::session::Session;
use crate::plan::{
    flow::Flow,
    identity::UNINDEXED_ROWS_MAX,
    layout::{Extent, lookup_definition},
    places::{Places, Side},
    table::{Name, joined, list, quoted},
    ties::{Ties, order::sort_parents_first},
    work::Plan,
};

/// The time limit for scanning one column for NULL. A NULL that is not found now stops the copy later.
const SCAN_MS_MAX: u32 = 200;
const SCAN_TIMED_OUT: u16 = 3024;

pub async fn problems(session: &mut Session, job: &Job, extent: Extent) -> Result<Checked> {
    let inventory = Inventory::read(session, job, Side::OldBesideShards, extent).await?;
    let mut checked = Checked {
        problems: schemas(session, job, &inventory).await?,
        ..Checked::default()
    };
    let (layouts, copied) = (&inventory.layouts, &inventory.copied);
    let mut taken = Vec::from_iter(copied.iter().map(|it| it.table.clone()));
    let environment = session.environment(&Default::default()).await?;
    let ties = ties(session, &inventory).await?;
    checked
        .problems
        .extend(session.other_objects(&job.places.old_homes, &ties).await?);
    checked.problems.extend(layouts.program_problems(&ties));
    for name in copied {
        let (table, problems) = (session.table(name).await?, &mut checked.problems);
        let [mut flow, back] = match layouts.flows(&table) {
            Ok(flows) => flows,
            Err(problem) => {
                problems.push(problem);
                continue;
            }
        };
        if let Some(problem) = old_tables(session, &inventory, &back).await? {
            problems.push(problem);
            continue;
        }
        if flow.source_key.indexed == 0
            && !flow.source_key.is_unique
            && session.size(name).await?.0 > UNINDEXED_ROWS_MAX
        {
            problems.push(format!("table {} is too large to be copied without an index on a NOT NULL column; add a primary key", table.name));
        }
        problems.extend(
            crate::plan::shard::Layouts::check_copy_key(&table, &flow.source_key, &ties).err(),
        );
        if extent == Extent::Keyspace {
            problems.extend(layouts.check_ties(&table, &ties).err());
            problems.extend(layouts.key_problems(&table, &ties));
        }
        let copies = if flow.sharding.is_some() {
            1
        } else {
            flow.targets.len() as u64
        };
        for source in &flow.sources {
            let (rows, bytes) = session.size(source).await?;
            (checked.rows, checked.bytes) = (checked.rows + rows, checked.bytes + bytes * copies);
        }
        for lookup in flow.lookups.iter().map(|it| &it.tables[0].table) {
            if taken.contains(lookup) {
                problems.push(format!(
                    "the name of the lookup table {lookup} is in use; choose another"
                ));
            }
            taken.push(lookup.clone());
        }
        flow.environment = environment.clone();
        problems.extend(flow.environment_problem());
        problems.extend(null_key(session, &flow).await?);
    }
    checked.warnings.extend(left_out(&inventory, &taken));
    Ok(checked)
}

/// Warnings about tables of the old layout or of the new vschema that the new shards will lack.
fn left_out(inventory: &Inventory, created: &[String]) -> Vec<String> {
    let old = BTreeSet::from_iter(inventory.tables.concat());
    let dropped = old.iter().filter(|it| !created.contains(it)).map(|it| {
        format!("lookup table {it} is not copied, because no vindex of the new vschema fills it")
    });
    let named = inventory.layouts.new.vschema.tables();
    let named = named.map(|(name, _)| String::from_utf8_lossy(name).into_owned());
    let unknown = named.filter(|it| !created.contains(it) && !old.contains(it));
    let unknown = unknown.map(|it| format!("the vschema names {it}, but there is no such table"));
    dropped.chain(unknown).collect()
}

async fn schemas(session: &mut Session, job: &Job, inventory: &Inventory) -> Result<Vec<String>> {
    let (homes, mut problems) = (&job.places.old_homes, Vec::new());
    if inventory.tables[0].is_empty() {
        problems.push(format!(
            "{} has no tables; use `vtctl keyspace create --sharded`",
            homes[0]
        ));
    }
    for shard in &job.places.new_homes {
        if !session.tables(shard).await?.is_empty() {
            problems.push(format!(
                "schema {shard} has tables, perhaps of a deleted keyspace; drop it"
            ));
        }
    }
    let leaving = session.leaving_keys(homes).await?.into_iter();
    problems.extend(leaving.map(|[name, child, parent]| {
        format!("foreign key {name} of {child}{parent} connects two keyspaces; drop it")
    }));
    // Report tables whose columns differ between shards: one shard's definition is used to copy them all, and to find
    // keys in the binary log.
    let sql = format!(
        "SELECT table_name FROM (SELECT table_name, BIT_XOR(CRC32(CONCAT_WS(',', ordinal_position, HEX(column_name), HEX(column_type), \
         HEX(collation_name), HEX(is_nullable)))) AS shape FROM information_schema.columns WHERE table_schema IN ({}) \
         GROUP BY table_schema, table_name) AS t GROUP BY table_name HAVING COUNT(DISTINCT shape) > 1",
        list(homes)
    );
    let different = session.column(&sql).await?.into_iter();
    problems.extend(different.map(|it| {
        format!("table {it} has different columns in different shards; make them equal")
    }));
    Ok(problems)
}

/// Reports a mismatch between the old shards and their vschema: a missing table, or data that would not be copied.
async fn old_tables(
    session: &mut Session,
    inventory: &Inventory,
    back: &Flow,
) -> Result<Option<String>> {
    let mut needed = back
        .targets
        .iter()
        .chain(back.lookups.iter().flat_map(|it| &it.tables));
    if let Some(name) = needed.find(|it| !inventory.instances(&it.table).contains(it)) {
        return Ok(Some(format!(
            "table {name} does not exist, but the present vschema puts rows there; create it"
        )));
    }
    let others = inventory.instances(&back.table).into_iter();
    for name in others.filter(|it| !back.targets.contains(it)) {
        if session
            .number(&format!("SELECT 1 FROM {name} {NOT_A_VIEW} LIMIT 1"))
            .await?
            == 1
        {
            return Ok(Some(format!(
                "table {name} has rows, but the present vschema keeps {} in another shard; move or delete them",
                back.table
            )));
        }
    }
    for lookup in &back.lookups {
        let table = session.table(&lookup.tables[0]).await?;
        if table.columns.len() > lookup.from.columns.len() + 1 {
            return Ok(Some(format!(
                "lookup table {} has columns that vindex {} does not fill, and they would be lost; drop them",
                table.name, lookup.vindex
            )));
        }
    }
    Ok(None)
}

/// The keyspace's foreign keys, triggers, views, routines and events, with its tables spelled as in the vschema.
async fn ties(session: &mut Session, inventory: &Inventory) -> Result<Ties> {
    let (case, mut keys) = (session.name_case().await?, Vec::new());
    let tables = Vec::from_iter(inventory.copied.iter().map(|it| it.table.clone()));
    let respell = |name: &String| tables.iter().find(|it| case.same(it, name)).cloned();
    for schema in &inventory.layouts.old.schemas {
        for mut key in session.foreign_keys(schema).await? {
            let Some(ends) = respell(&key.table).zip(respell(&key.parent)) else {
                continue;
            };
            (key.table, key.parent) = ends;
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
    }
    let (homes, mut triggers) = (&inventory.layouts.old.schemas, Vec::new());
    let sql = format!(
        "SELECT DISTINCT event_object_table FROM information_schema.triggers WHERE trigger_schema IN ({}) ORDER BY 1",
        list(homes)
    );
    let triggered = Vec::from_iter(session.column(&sql).await?.iter().filter_map(respell));
    let mut programs = session.programs(&homes[0]).await?;
    programs.extend(session.events(&homes[0]).await?);
    for (number, home) in homes.iter().enumerate() {
        let mut own = Vec::new();
        for table in &triggered {
            own.extend(session.triggers(&Name::new(home, table)).await?);
        }
        if number > 0 && own != triggers {
            return Err(Error::Stop(format!(
                "{home} has other triggers than {}; make them equal",
                homes[0]
            )));
        }
        triggers = own;
    }
    Ok(Ties {
        tables,
        triggers,
        programs,
        keys: [keys.clone(), keys],
        ..Ties::default()
    })
}

async fn null_key(session: &mut Session, flow: &Flow) -> Result<Option<String>> {
    let Some(sharding) = &flow.sharding else {
        return Ok(None);
    };
    let (key, columns) = (&flow.source_key, &sharding.vindex.columns);
    let is_null = joined(
        columns.iter().map(|it| format!("{} IS NULL", quoted(it))),
        " OR ",
    );
    let each = flow
        .sources
        .iter()
        .map(|it| format!("{} FROM {it} {NOT_A_VIEW} WHERE {is_null}", key.select()));
    let sql = format!(
        "SELECT /*+ MAX_EXECUTION_TIME({SCAN_MS_MAX}) */ {} LIMIT 1",
        joined(each, " UNION ALL SELECT ")
    );
    let rows = match session.rows(&sql).await {
        Err(error)
            if matches!(
                error.code(),
                Some(SCAN_TIMED_OUT | crate::error::INTERRUPTED)
            ) =>
        {
            Vec::new()
        }
        other => other?,
    };
    let found = rows.first().and_then(|it| key.of_result(it));
    Ok(found.map(|it| {
        format!(
            "{}: its sharding column {} is NULL; give it a value",
            flow.row(&it),
            columns.join(", ")
        )
    }))
}

/// Creates the new shards. Each gets every table, even one whose rows are all in another shard.
pub async fn create_shards(session: &mut Session, job: &Job, extent: Extent) -> Result<Ties> {
    let (id, shards) = (job.places.id, &job.places.new_homes);
    session.allow_any_foreign_key().await?;
    for shard in shards {
        session
            .create_schema(id, shard, &job.places.old_homes[0])
            .await?;
    }
    let inventory = Inventory::read(session, job, Side::OldBesideShards, extent).await?;
    for source in &inventory.copied {
        let (table, constraints) = (
            session.table(source).await?,
            session.constraints(source).await?,
        );
        let [flow, _] = inventory.layouts.flows(&table).map_err(Error::Stop)?;
        session.check_float_defaults(source).await?;
        session.check_stopwords(source).await?;
        for shard in shards {
            session
                .create_like(id, &Name::new(shard, &table.name), source, &constraints)
                .await?;
            for lookup in &flow.lookups {
                let target = Name::new(shard, &lookup.tables[0].table);
                let sql = format!(
                    "CREATE TABLE {target} {}",
                    lookup_definition(lookup, &table)
                );
                session.ddl(id, &sql).await?;
            }
        }
    }
    ties(session, &inventory).await
}

/// Gives each new shard the views and functions that it lacks.
pub async fn create_programs(session: &mut Session, job: &Job, ties: &Ties) -> Result<()> {
    if ties.programs.is_empty() {
        return Ok(());
    }
    let inventory =
        Inventory::read(session, job, Side::OldBesideShards, Extent::SomeShards).await?;
    for shard in &job.places.new_homes {
        let mut programs = ties.programs.clone();
        programs.retain(|it| !it.is_event());
        for program in &mut programs {
            let own =
                inventory
                    .layouts
                    .in_shard(&program.statement, &program.variables.lex(), shard);
            program.statement = own.map_err(Error::Stop)?;
        }
        session
            .create_programs(job.places.id, shard, programs)
            .await?;
    }
    session.run("COMMIT").await.map(drop)
}

/// Moves the events to the first of the shards in use. That is not possible under the locks of a switch.
pub async fn move_events(session: &mut Session, places: &Places, switched: bool) -> Result<()> {
    let mut schemas = [&places.old_homes, &places.new_homes].map(|it| it[0].as_str());
    schemas.rotate_left(usize::from(!switched));
    if schemas[0] == schemas[1] {
        return Ok(());
    }
    session.move_events(places.id, schemas).await
}

pub async fn plan_tables(
    session: &mut Session,
    job: &Job,
    side: Side,
    extent: Extent,
) -> Result<Plan> {
    let inventory = Inventory::read(session, job, side, extent).await?;
    let (mut plan, mut new_tables) = (Plan::default(), Vec::new());
    for name in &inventory.copied {
        let table = session.table(name).await?;
        let [forward, back] = inventory.layouts.flows(&table).map_err(Error::Stop)?;
        new_tables.push(table.name);
        new_tables.extend(forward.lookups.iter().map(|it| it.tables[0].table.clone()));
        // Skip a table with nothing to copy, which is one pinned to a shard that is not being split.
        if !forward.targets.is_empty() {
            plan.flows.push(forward);
            plan.opposite.push(back);
        }
    }
    plan.old_tables = inventory.tables;
    let (mut keys, case) = (Vec::new(), session.name_case().await?);
    for schema in BTreeSet::from_iter(inventory.copied.iter().map(|it| &it.schema)) {
        keys.extend(session.foreign_keys(schema).await?);
    }
    for tables in plan.old_tables.iter_mut().chain([&mut new_tables]) {
        sort_parents_first(tables, |it| it, &keys, case);
    }
    plan.new_tables = vec![new_tables; job.places.new_homes.len()];
    Ok(plan)
}
