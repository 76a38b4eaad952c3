//! Finds the stored programs that routers would refuse to create. An earlier release, a migration or a restore can have
//! brought them. No router sees an event run, so those that lead to one are disabled.

use std::collections::BTreeSet;

use vt_planner::ddl::Barred;
use vt_proto::wire::TableProblem;
use vt_sql::splice::qualified;
use vt_sql::value::string;
use vt_wire::error_code::NOT_SUPPORTED_YET;

use super::Inspector;
use super::audit::PROBLEMS_MAX;
use super::facts::{literal, text};
use super::programs::qualifiers;
use crate::backend::Failure;

/// Whether a program looks unsafe, or may name another keyspace. Most keyspaces need no more than this query.
pub async fn has_suspects(inspector: &Inspector<'_>) -> Result<bool, Failure> {
    let (shard, mut pattern) = (inspector.any_shard(), Barred::suspect_bodies());
    // After these words, a name before a dot is that of a keyspace. So it is before that of a function.
    pattern.push_str(r"|\b(call|into|update|from|join|insert|replace|ignore)\s+[^\s(),;]+\s*\.|\.[^\s(),;]+\s*\(");
    let schema = literal(shard.schema.as_bytes());
    let sql = format!(
        "SELECT 1 FROM (SELECT routine_definition FROM information_schema.routines WHERE routine_schema = {schema} \
         UNION ALL SELECT action_statement FROM information_schema.triggers WHERE trigger_schema = {schema} \
         UNION ALL SELECT event_definition FROM information_schema.events WHERE event_schema = {schema}) AS programs (body) \
         WHERE REGEXP_LIKE(body, CONVERT({} USING utf8mb4), 'i') LIMIT 1",
        literal(pattern.as_bytes())
    );
    Ok(!inspector.catalog_at(shard, sql).await?.is_empty())
}

/// The programs of the keyspace, and then of all that they name. The number is that of its own.
async fn read(inspector: &Inspector<'_>) -> Result<(Barred, usize), Failure> {
    let own = inspector.keyspace().name;
    let (mut barred, mut count) = (Barred::default(), None);
    let (mut open, mut seen) = (vec![own.to_owned()], BTreeSet::from([own.to_owned()]));
    while let Some(name) = open.pop() {
        let Ok(home) = Inspector::new(inspector.account, &name) else {
            continue;
        };
        let programs = home.programs_at(home.shard_with_events(), false).await?;
        for program in &programs.all {
            let named = qualifiers(program).into_iter();
            open.extend(named.filter(|it| seen.insert(it.clone())));
            if program.kind != "view" {
                match home.check_program(program, &programs).await {
                    Err(Failure::Answer(error)) if error.code() == NOT_SUPPORTED_YET => {
                        let reason = error.to_string().replace("vitrail: ", "");
                        barred.reasons.insert(barred.programs.all.len(), reason);
                    }
                    checked => checked?,
                }
            }
            barred.programs.all.push(program.clone());
        }
        count.get_or_insert(programs.all.len());
        let sql = format!(
            "SELECT trigger_name, event_manipulation FROM information_schema.triggers WHERE trigger_schema = {}",
            literal(home.any_shard().schema.as_bytes())
        );
        let rows = home.catalog_at(home.any_shard(), sql).await?.into_iter();
        let pairs = rows.flat_map(<[_; 2]>::try_from);
        barred.fired_by.extend(pairs.map(|it| it.map(text).into()));
    }
    Ok((barred, count.unwrap_or(0)))
}

/// Returns the problems of the keyspace's own programs too.
pub async fn find_barred(
    inspector: &Inspector<'_>,
) -> Result<(Barred, Vec<TableProblem>), Failure> {
    let ((barred, own), mut problems) = (read(inspector).await?, Vec::new());
    for (index, program) in barred.programs.all[..own].iter().enumerate() {
        let message = if program.kind == "event"
            && let Some((_, reason)) = barred.run_by(program)
        {
            disable(inspector, &program.name).await?;
            Some(format!("{reason}; the event was disabled"))
        } else {
            barred.reasons.get(&index).cloned()
        };
        problems.extend(message.map(|message| TableProblem {
            table: program.name.clone(),
            message,
            is_of_program: true,
            ..TableProblem::default()
        }));
    }
    problems.truncate(PROBLEMS_MAX);
    Ok((barred, problems))
}

async fn disable(inspector: &Inspector<'_>, event: &str) -> Result<(), Failure> {
    let home = &inspector.first;
    let sql = format!(
        "SELECT definer FROM information_schema.events WHERE event_schema = {} AND event_name = {} AND status <> 'DISABLED'",
        literal(home.schema.as_bytes()),
        string("utf8mb4", event.as_bytes())
    );
    let rows = inspector.catalog_at(home, sql).await?;
    for definer in rows.into_iter().flatten().map(text) {
        let name = qualified(&home.schema, event.as_bytes());
        let sql = [b"ALTER EVENT ", &name[..], b" DISABLE"].concat();
        // Whoever alters an event becomes its definer.
        let user = definer.strip_suffix("@%").unwrap_or_default();
        inspector.account.change_as(user, home, sql).await?;
        tracing::warn!(
            keyspace = inspector.keyspace().name,
            event,
            "disabled an unsafe event; `vtctl doctor` says why"
        );
    }
    Ok(())
}
