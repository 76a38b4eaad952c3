//! The Vitess commands that must query the cluster. They print the fields that scripts read, under Vitess' names.

use serde_json::{Value, json};
use vt_proto::keyrange::KeyRange;

use super::arguments::{Command, MoveTables, Named, Reshard, Workflow as Action};
use crate::{
    client::Client,
    commands::{keyspace, workflow},
    failure::{Failure, Kind},
    fetch::{fetch_set, fetch_sets, fetch_tablets},
    global::Global,
    output,
    views::{keyspace::Shard, workflow::Workflow},
};

/// Prints the command's result, or returns the arguments of a vtctl command that the caller must run.
pub async fn answer(command: &Command, global: &Global) -> anyhow::Result<Vec<String>> {
    let client = &mut global.client()?;
    let answer = match command {
        Command::CreateKeyspace { name, .. } => {
            let home = home_for(client, name).await?;
            return Ok(["keyspace", "create", name, "--replica-set", &home]
                .map(str::to_owned)
                .into());
        }
        Command::GetTablets { keyspace, shard } => {
            output::print_text(&tablets(client, keyspace.as_deref(), shard.as_deref()).await?)?;
            return Ok(Vec::new());
        }
        Command::GetKeyspace { name } => shards(client, name)
            .await
            .map(|_| json!({"name": name, "keyspace": {}}))?,
        Command::GetShard { shard } => shard_record(client, shard).await?,
        Command::GetFullStatus { alias } => full_status(client, alias).await?,
        Command::DeleteShards { shards, .. } => require_gone(client, shards).await?,
        Command::MoveTables(Named::<MoveTables> { workflow, .. })
        | Command::Reshard(Named::<Reshard> { workflow, .. }) => {
            shown(&workflow::fetch(client, workflow.as_deref().unwrap_or("?")).await?)
        }
        Command::VDiff(named) => compared(&workflow::fetch(client, named.name()?).await?),
        Command::Workflow(named) if matches!(named.action, Action::List) => {
            let all = workflow::list(client, "").await?;
            let own = all.iter().filter(|it| {
                !it.is_finished()
                    && named
                        .keyspace
                        .as_ref()
                        .is_none_or(|name| name == target(it))
            });
            own.map(|it| it.name.clone()).collect()
        }
        Command::Workflow(named) => shown(&workflow::fetch(client, named.name()?).await?),
        Command::ApplySchema { .. } | Command::ApplyVSchema { .. } => Value::Null,
    };
    output::print_text(&serde_json::to_string_pretty(&answer)?)?;
    Ok(Vec::new())
}

/// Refuses arguments that the translated vtctl command would misread: another keyspace's workflow, or a range of
/// several shards.
pub async fn check(command: &Command, global: &Global) -> anyhow::Result<()> {
    let (name, keyspace) = match command {
        Command::Reshard(Named {
            keyspace: Some(keyspace),
            action: Reshard::Create { source_shards, .. },
            ..
        }) => {
            return Ok(require_present(&mut global.client()?, keyspace, source_shards).await?);
        }
        Command::MoveTables(Named {
            workflow,
            keyspace,
            action: MoveTables::Step(_),
            ..
        })
        | Command::Reshard(Named {
            workflow,
            keyspace,
            action: Reshard::Step(_),
            ..
        })
        | Command::VDiff(Named {
            workflow, keyspace, ..
        })
        | Command::Workflow(Named {
            workflow, keyspace, ..
        }) => (workflow, keyspace),
        _ => return Ok(()),
    };
    let Some((name, keyspace)) = name.as_ref().zip(keyspace.as_ref()) else {
        return Ok(());
    };
    let found = workflow::fetch(&mut global.client()?, name).await?;
    if target(&found) != keyspace {
        return Err(Failure::new(
            Kind::NotFound,
            format!("keyspace {keyspace} has no workflow {name}"),
        )
        .into());
    }
    let is_start =
        matches!(command, Command::Workflow(named) if matches!(named.action, Action::Start));
    let Some(error) = found.record.error.filter(|_| is_start) else {
        return Ok(());
    };
    let failure = Failure::new(
        Kind::Refused,
        format!("workflow {name} has stopped: {error}"),
    );
    Err(failure
        .next(format!("fix that, and run `vtctl workflow resume {name}`"))
        .into())
}

async fn require_present(
    client: &mut Client,
    keyspace: &str,
    names: &[String],
) -> Result<(), Failure> {
    let present = shards(client, keyspace).await?;
    for name in names {
        let wanted = range(name)?;
        let is_it = |it: &Shard| {
            range(&it.range).is_ok_and(|it| it.short_bounds() == wanted.short_bounds())
        };
        if !present.iter().any(is_it) {
            return Err(Failure::new(
                Kind::NotFound,
                format!("there is no shard {keyspace}/{name}"),
            ));
        }
    }
    Ok(())
}

/// Chooses the replica set for a new keyspace. Vitess needs no such choice, because its tablets name their keyspace.
async fn home_for(client: &mut Client, name: &str) -> Result<String, Failure> {
    let keyspaces = keyspace::fetch(client).await?;
    let sets = Vec::from_iter(fetch_sets(client, "").await?.into_iter().map(|it| it.name));
    let is_empty = |set: &&String| {
        keyspaces
            .iter()
            .flat_map(|it| &it.shards)
            .all(|it| it.replica_set != **set)
    };
    let only = sets.first().filter(|_| sets.len() == 1);
    let home = sets
        .iter()
        .find(|it| *it == name)
        .or(sets.iter().find(is_empty))
        .or(only);
    home.cloned().ok_or_else(|| {
        Failure::new(Kind::Usage, format!("no replica set is called {name} or is without shards"))
            .next(format!("start the tablets of one first, or run `vtctl keyspace create {name} --replica-set SET`"))
    })
}

async fn shards(client: &mut Client, name: &str) -> Result<Vec<Shard>, Failure> {
    let found = keyspace::fetch(client)
        .await?
        .into_iter()
        .find(|it| it.name == name);
    Ok(found
        .ok_or_else(|| Failure::new(Kind::NotFound, format!("there is no keyspace {name}")))?
        .shards)
}

/// Parses a shard name. Vitess calls the shard of an unsharded keyspace `0`.
fn range(text: &str) -> Result<KeyRange, Failure> {
    let text = if text == "0" { "-" } else { text };
    text.parse().map_err(|_| {
        Failure::new(
            Kind::Usage,
            format!("{text} is not the name of a shard, such as 0 or -80"),
        )
    })
}

/// Whether a shard's range overlaps `wanted`. A shard not yet created by a split thus matches those it will replace.
fn meets(shard: &Shard, wanted: &KeyRange) -> bool {
    let (from, to) = wanted.bounds();
    range(&shard.range).is_ok_and(|it| it.meets(from, to))
}

async fn tablets(
    client: &mut Client,
    keyspace: Option<&str>,
    only: Option<&str>,
) -> Result<String, Failure> {
    let (wanted, all) = (
        range(only.unwrap_or("-"))?,
        fetch_tablets(client, String::new()).await?,
    );
    let mut lines = Vec::new();
    for found in keyspace::fetch(client)
        .await?
        .iter()
        .filter(|it| keyspace.is_none_or(|name| it.name == name))
    {
        for shard in found.shards.iter().filter(|it| meets(it, &wanted)) {
            let name = only.unwrap_or(if shard.range == "-" {
                "0"
            } else {
                &shard.range
            });
            for tablet in all.iter().filter(|it| it.replica_set == shard.replica_set) {
                let kind = if tablet.role == "primary" {
                    "primary"
                } else {
                    tablet.kind
                };
                let [router, mysql] =
                    [&tablet.router, &tablet.mysql].map(|it| it.as_deref().unwrap_or("<null>"));
                lines.push(format!(
                    "{} {} {name} {kind} {router} {mysql} [] <null>",
                    tablet.alias, found.name
                ));
            }
        }
    }
    lines.sort();
    lines.dedup();
    Ok(lines.join("\n"))
}

fn parts(word: &str) -> Result<(&str, &str), Failure> {
    word.split_once(['/', ':'])
        .ok_or_else(|| Failure::new(Kind::Usage, format!("write KEYSPACE/SHARD, not {word}")))
}

async fn shard_record(client: &mut Client, word: &str) -> Result<Value, Failure> {
    let (keyspace, name) = parts(word)?;
    let wanted = range(name)?;
    let found = shards(client, keyspace)
        .await?
        .into_iter()
        .find(|it| meets(it, &wanted));
    let found =
        found.ok_or_else(|| Failure::new(Kind::NotFound, format!("there is no shard {word}")))?;
    let set = fetch_set(client, &found.replica_set).await?;
    let primary = set.primary.as_ref().and_then(|it| it.rsplit_once('-'));
    let primary = primary.map(|(cell, uid)| json!({"cell": cell, "uid": uid.parse::<u32>().ok()}));
    let is_serving = set.serving && found.range == wanted.to_string();
    Ok(
        json!({"keyspace": keyspace, "name": name, "shard": {"primary_alias": primary, "is_primary_serving": is_serving}}),
    )
}

async fn full_status(client: &mut Client, alias: &str) -> Result<Value, Failure> {
    let tablet = fetch_tablets(client, alias.to_owned()).await?.pop();
    let report = tablet.and_then(|it| it.report);
    let report = report
        .ok_or_else(|| Failure::new(Kind::NotFound, format!("no tablet {alias} has reported")))?;
    Ok(json!({
        "server_uuid": report.server_uuid,
        "version": report.mysql_version,
        "super_read_only": report.super_read_only,
        "semi_sync_primary_enabled": report.semi_sync_source,
        "semi_sync_replica_enabled": report.semi_sync_replica,
    }))
}

async fn require_gone(client: &mut Client, words: &[String]) -> Result<Value, Failure> {
    for word in words {
        let (keyspace, name) = parts(word)?;
        let name = range(name)?.to_string();
        if shards(client, keyspace)
            .await?
            .iter()
            .any(|it| it.range == name)
        {
            let failure = Failure::new(Kind::Refused, format!("shard {word} is in use"));
            return Err(failure.next("`Reshard complete` removes old shards, and `vtctl keyspace delete` a whole keyspace"));
        }
    }
    Ok(json!({"deleted": words}))
}

fn target(workflow: &Workflow) -> &String {
    let moved = workflow.record.moved.as_ref();
    moved
        .and_then(|it| it.to_keyspace.as_ref())
        .unwrap_or(&workflow.record.keyspace)
}

fn shown(workflow: &Workflow) -> Value {
    use vt_proto::workflow::WorkflowState::{Ready, SwitchedBack, Switching};
    let record = &workflow.record;
    let is_copied = record.switched || matches!(workflow.state, Ready | Switching | SwitchedBack);
    let (state, message) = match &record.error {
        Some(error) => ("Error", error.clone()),
        None if workflow.is_finished() => ("Stopped", workflow.line()),
        None if is_copied => ("Running", "Copy phase completed".to_owned()),
        None => ("Copying", workflow.line()),
    };
    json!({"workflows": [{
        "name": workflow.name,
        "source": {"keyspace": record.keyspace},
        "target": {"keyspace": target(workflow)},
        "max_v_replication_lag": workflow.lag_ms.map(|it| it / 1_000),
        "state": state,
        "message": message,
        "traffic_state": if record.switched { "All Reads Switched. Writes Switched" } else { "Reads Not Switched. Writes Not Switched" },
    }]})
}

/// The result of VDiff. A mismatch stops the workflow with an error, so any error is reported as a mismatch.
fn compared(workflow: &Workflow) -> Value {
    let error = &workflow.record.error;
    let state = match (error, workflow.compared) {
        (Some(_), _) => "error",
        (None, true) => "completed",
        (None, false) => "started",
    };
    json!({"Workflow": workflow.name, "Keyspace": target(workflow), "State": state, "HasMismatch": error.is_some(), "Errors": error})
}
