//! Determines where statements other than queries are routed. It calls the planner's functions in the same order as a
//! router does, and runs nothing.

use serde_json::Value as Json;
use vt_planner::vitess::{Command, Target};
use vt_planner::{ddl::Definition, metadata};
use vt_sql::{Kind, LexOptions, Plan, Show, classify, syntax::Modes};

use super::Verdict;
use crate::world::World;

pub enum Reach<'a> {
    /// The statement is answered by the router, or by the session's current server.
    Session,
    /// The statement goes to one shard of this keyspace, which may be its only one.
    One(&'a str),
    All(&'a str),
}

pub fn is_query(sql: &str) -> bool {
    matches!(
        classify(sql.as_bytes(), &LexOptions::default()).kind,
        Kind::Select | Kind::Insert | Kind::Replace | Kind::Update | Kind::Delete
    )
}

/// Returns where a statement is routed, or why it is refused.
pub fn reach<'a>(sql: &str, world: &'a World) -> Result<Reach<'a>, String> {
    let (sql, options) = (sql.as_bytes(), &LexOptions::default());
    match Command::find(sql, options).map_err(|it| it.to_string())? {
        Some(Command::GtidExecuted(name)) => {
            let name = name.as_ref().or(world.default.as_ref());
            let place = name.and_then(|it| world.place(it)).ok_or("no keyspace")?;
            return Ok(match place.vschema {
                Some(_) => Reach::All(&place.name),
                None => Reach::One(&place.name),
            });
        }
        Some(_) => return Ok(Reach::Session),
        None => {}
    }
    let statement = classify(sql, options);
    match (Plan::unsharded(&statement), &statement.kind) {
        (Plan::Refuse(reason), _) => return Err(format!("{reason:?}")),
        (_, Kind::Use { database: name }) => {
            let target = Target::parse(&String::from_utf8_lossy(&name.name_of(sql)));
            return target.map(|_| Reach::Session).ok_or("no target".to_owned());
        }
        // These statements ask the session's current server about itself, or about the previous statement.
        (_, Kind::Show(Show::Warnings | Show::Errors)) => return Ok(Reach::Session),
        _ if [&b"show plugins"[..], b"show engines"].contains(&sql) => return Ok(Reach::Session),
        (Plan::Forward(_), _) => {}
        _ => return Ok(Reach::Session),
    }
    let mut named = statement
        .schemas
        .iter()
        .filter_map(|it| world.place(&String::from_utf8_lossy(&it.name_of(sql))));
    let Some(place) = named
        .next_back()
        .or(world.default.as_ref().and_then(|it| world.place(it)))
    else {
        return match statement.kind {
            Kind::Ddl | Kind::Maintenance => Err("no database selected".to_owned()),
            _ => Ok(Reach::Session),
        };
    };
    let Some(vschema) = &place.vschema else {
        return Ok(Reach::One(&place.name));
    };
    let shards: Vec<&str> = place.shards.iter().map(|it| &it.schema[..]).collect();
    let home = metadata::AnsweringShard {
        has_lookups: false,
        next_ids: &metadata::NextIds::new(),
        keyspace: &place.name,
        schema: shards[0],
        shards: &shards,
    };
    let found = match statement.kind {
        Kind::Ddl | Kind::Maintenance => {
            Definition::read(sql, options, &place.name, vschema).map(|_| Reach::All(&place.name))
        }
        Kind::Show(_) | Kind::Explain { .. } | Kind::Do => {
            metadata::rewrite(sql, options, Modes::default(), &home)
                .map(|_| Reach::One(&place.name))
        }
        _ => return Err("this statement in a sharded keyspace".to_owned()),
    };
    found.map_err(|it| it.to_string())
}

/// Compares our routing of a statement with Vitess' plan.
pub fn verdict(reach: &Reach<'_>, plan: &Json) -> Verdict {
    let mut operator = &plan["Instructions"];
    if operator["Inputs"][0]["OperatorType"] == "Send" {
        operator = &operator["Inputs"][0];
    }
    let keyspace = operator["Keyspace"]["Name"].as_str();
    let is_any = operator["TargetDestination"] == "AnyShard()";
    let is_one = is_any || operator["Keyspace"]["Sharded"] != true;
    let is_same = match reach {
        Reach::Session => keyspace.is_none() || is_any && operator["Keyspace"]["Sharded"] != true,
        Reach::One(name) => keyspace == Some(name) && is_one,
        Reach::All(name) => keyspace == Some(name) && !is_one,
    };
    if is_same && plan.is_object() {
        Verdict::Same
    } else {
        Verdict::Other
    }
}
