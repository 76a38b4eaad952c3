//! ALTER DATABASE of a keyspace's default character set and collation. Each shard's schema keeps them.

use vt_sql::ddl::{Action, DdlStatement};
use vt_sql::splice::quoted_name;
use vt_sql::{Kind, classify};

use super::LocalReply;
use super::keyspaces::change_schema;
use crate::admission::Admission;
use crate::backend::{Failure, Target};
use crate::error::{RouterError, WorkflowError};
use crate::execute::Executor;
use crate::users::Needs;

/// `None` unless the query is one ALTER DATABASE that sets nothing but these.
pub async fn answer(
    executor: &mut Executor<'_>,
    sql: &[u8],
) -> Result<Option<LocalReply>, Failure> {
    let options = executor.state.common.lex;
    let (statement, ddl) = (classify(sql, &options), DdlStatement::parse(sql, &options));
    let (Kind::AlterDatabase { name }, None, Some(Action::SetDefaults(encoding))) =
        (statement.kind, statement.rest, ddl.actions().next())
    else {
        return Ok(None);
    };
    let settings = [
        ("CHARACTER SET", &encoding.charset),
        ("COLLATE", &encoding.collation),
    ];
    let settings = settings
        .iter()
        .filter_map(|(words, it)| Some(format!(" {words} {}", quoted_name(&it.as_ref()?.text()))));
    let settings = String::from_iter(settings);
    if settings.is_empty()
        || ["READ", "ENCRYPTION"]
            .iter()
            .any(|it| ddl.words().find(it).is_some())
    {
        return Ok(None);
    }
    let name = match name {
        Some(name) => String::from_utf8_lossy(&name.name_of(sql)).into_owned(),
        None => executor
            .state
            .database()
            .ok_or(RouterError::NoDatabase)?
            .name()
            .to_owned(),
    };
    let user = executor.state.known_user();
    if !user.is_some_and(|it| it.rights_in(&name).allow(Needs::DDL.rights)) {
        Admission::new(executor.worker, executor.state).check_rights(
            Needs::EVERYWHERE,
            std::slice::from_ref(&name),
            sql,
        )?;
    }
    let snapshot = executor.worker.topology.load();
    let keyspace = snapshot
        .keyspace(&name)
        .ok_or_else(|| RouterError::UnknownDatabase(name.clone()))?;
    if let Some(workflow) = keyspace.workflows.iter().find(|it| it.table.is_empty()) {
        return Err(RouterError::from(WorkflowError::InWorkflow(workflow.name.clone())).into());
    }
    if executor.state.is_in_transaction() {
        executor.commit_silently().await?;
    }
    for shard in &keyspace.shards {
        let alter = format!("ALTER DATABASE {}{settings}", quoted_name(&shard.schema));
        let place = (name.as_str(), Some(Target::of(shard)));
        change_schema(executor.worker, executor.state, place, alter.as_bytes()).await?;
    }
    Ok(Some(LocalReply::Done))
}
