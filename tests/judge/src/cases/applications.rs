//! Plans the statements that a Rails and a Django application sent, for a keyspace in which every table is sharded by
//! `id` and has a sequence. Nothing is run: the tables have the columns that the statements name, and no rows.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::json;
use vt_planner::sharding::{Answer, Answers, Column, Keys, Question, Route, route};
use vt_sql::{LexOptions, syntax::Modes};
use vt_vschema::Keyspace;

use super::tables::{KnownColumns, Table, needed};
use super::{others, read};
use crate::world::World;

const KEYSPACE: &str = "application";

pub fn plan(folder: &Path) -> Result<()> {
    for (name, file) in [("Rails", "lobsters.txt"), ("Django", "django.txt")] {
        let text = read(&folder.join(file))?;
        let world = world_of(&text)?;
        let mut refused: BTreeMap<String, usize> = BTreeMap::new();
        for reason in text.lines().filter_map(|sql| planned(sql, &world).err()) {
            *refused.entry(reason).or_default() += 1;
        }
        let all = text.lines().count();
        println!(
            "{name}: {} of {all} statements planned",
            all - refused.values().sum::<usize>()
        );
        for (reason, count) in refused {
            println!("  refused {count:4}  {reason}");
        }
    }
    Ok(())
}

fn world_of(text: &str) -> Result<World> {
    let mut world = World {
        default: Some(KEYSPACE.to_owned()),
        ..World::default()
    };
    world.add(KEYSPACE, None, 1);
    let mut tables: BTreeMap<String, Table> = BTreeMap::new();
    for table in text
        .lines()
        .filter_map(|sql| needed(sql, &world, &KnownColumns::default(), true))
        .flatten()
    {
        tables
            .entry(table.name.clone())
            .or_insert_with(|| table.clone())
            .add(table.columns);
    }
    let mut vschema = json!({"sharded": true, "vindexes": {"hash": {"type": "hash"}}});
    for name in tables.keys() {
        let table = &mut vschema["tables"][name];
        table["column_vindexes"] = json!([{"column": "id", "name": "hash"}]);
        table["auto_increment"] = json!({"column": "id", "sequence": "office.ids"});
    }
    let compiled = Keyspace::parse(&vschema.to_string())
        .ok()
        .and_then(|it| it.document.compile().ok());
    world.places.clear();
    world.add(KEYSPACE, Some(compiled.context("vschema")?), 4);
    world.spread(2);
    for (name, mut table) in tables {
        table.add(vec![("id".to_owned(), String::new())]);
        world.learn(
            KEYSPACE,
            name.clone().into(),
            table
                .columns
                .iter()
                .map(|it| Column::of_type(&it.0, "bigint", "bigint"))
                .collect(),
        );
        world.learn_keys(
            KEYSPACE,
            name.into(),
            Keys::of_rows([("PRIMARY".to_owned(), "id".to_owned())]),
        );
    }
    Ok(world)
}

fn planned(sql: &str, world: &World) -> Result<(), String> {
    if !others::is_query(sql) {
        return others::reach(sql, world).map(drop);
    }
    let mut answers = Answers::default();
    loop {
        let plan = route(
            sql.as_bytes(),
            &LexOptions::default(),
            Modes::default(),
            world,
            &answers,
        );
        let Route::Ask(question) = plan.map_err(|it| it.to_string())?.route else {
            return Ok(());
        };
        let answer = match question {
            Question::Types(_) => Answer::Types(Vec::new()),
            Question::Estimates(_) => Answer::Estimates(Vec::new()),
            Question::Probe(_)
            | Question::Snapshot
            | Question::LockLookup(_)
            | Question::WatchMoves(_) => Answer::Nothing,
            Question::Numbers { .. } => Answer::Numbers(1),
            Question::Rows(_)
            | Question::Lookup(_)
            | Question::Attempt(_)
            | Question::Uncommitted(_) => Answer::Rows(Vec::new()),
            _ => return Err(format!("{question:?}")),
        };
        answers.add(question, answer);
    }
}
