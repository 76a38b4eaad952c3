//! What a router may ask of the leader on behalf of an SQL user. The router checks the same before it asks, but the
//! leader does not rely on that.

use vt_proto::{
    user::{Rights, User},
    wire::{
        AlterVschema, ChangeKeyspace, agent_request::What, start_workflow_request::Kind,
        workflow_question::What as Workflow,
    },
};
use vt_sql::LexOptions;

use super::{refuse, workflows::known};
use crate::log::{refusal::Refusal, state::State, vschema};

const DDL: Rights = Rights {
    ddl: true,
    ..Rights::NONE
};
const READ_AND_WRITE: Rights = Rights {
    read: true,
    write: true,
    ..Rights::NONE
};

#[derive(Clone, Debug)]
pub enum SqlUser {
    Recorded(User),
    /// A user from the users file of the requesting router, who has no record.
    Administrator,
}

impl SqlUser {
    /// Whether the user may see and end other users' sessions.
    pub fn is_administrator(&self) -> bool {
        match self {
            Self::Recorded(user) => user.rights_everywhere().admin,
            Self::Administrator => true,
        }
    }

    /// Whether the user may start, control and see a keyspace's online schema changes, whose errors may quote rows.
    pub fn may_alter_tables(&self, keyspace: &str) -> bool {
        self.need(DDL, Some(keyspace)).is_ok()
    }

    /// Refuses unless the user has these rights in the keyspace or, for None, in all keyspaces.
    fn need(&self, rights: Rights, keyspace: Option<&str>) -> Result<(), Refusal> {
        let Self::Recorded(user) = self else {
            return Ok(());
        };
        let held = keyspace.map_or_else(|| user.rights_everywhere(), |it| user.rights_in(it));
        if held.allow(rights) {
            Ok(())
        } else {
            refuse(format!(
                "user {} lacks the right {rights} in {:.100}",
                user.name,
                keyspace.unwrap_or("*")
            ))
        }
    }
}

/// Refuses a request that the user lacks the rights for, or that no SQL statement can produce.
pub fn check(state: &State, user: &SqlUser, what: &What) -> Result<(), Refusal> {
    match what {
        What::AlterVschema(change) => check_vschema(state, user, change),
        What::ChangeKeyspace(change) => check_keyspace(state, user, change),
        What::Workflow(question) => match &question.what {
            Some(what) => check_workflow(state, user, what),
            None => refuse("the request is empty".to_owned()),
        },
        // The router that owns a session checks whether this user may see or end it.
        What::List(_) | What::Find(_) | What::End(_) => Ok(()),
        _ => refuse("an SQL user cannot ask for this".to_owned()),
    }
}

fn check_vschema(state: &State, user: &SqlUser, change: &AlterVschema) -> Result<(), Refusal> {
    user.need(DDL, Some(&change.keyspace))?;
    let parsed =
        vt_vschema::AlterVschema::parse(change.statement.as_bytes(), &LexOptions::default());
    // A statement that cannot be parsed is refused later, when the change is built.
    let Ok(Some(parsed)) = parsed else {
        return Ok(());
    };
    let is_sharded = |name: &_| {
        state.shards_in(name).nth(1).is_some() || vschema::document(state, name).is_some()
    };
    let unsharded = state.keyspaces.keys().filter(|it| !is_sharded(it));
    let opened = parsed
        .change
        .opened_keyspaces(unsharded.map(ToString::to_string));
    let mut others = opened.iter().filter(|it| **it != change.keyspace);
    others.try_for_each(|it| user.need(READ_AND_WRITE, Some(it)))
}

fn check_keyspace(state: &State, user: &SqlUser, change: &ChangeKeyspace) -> Result<(), Refusal> {
    user.need(DDL, None)?;
    let dropped = change
        .keyspace
        .parse()
        .ok()
        .filter(|_| change.replica_set.is_empty());
    match dropped {
        Some(name)
            if state.shards_in(&name).nth(1).is_some()
                || vschema::document(state, &name).is_some() =>
        {
            refuse(
                "DROP DATABASE drops only unsharded keyspaces; use: vtctl keyspace delete"
                    .to_owned(),
            )
        }
        _ => Ok(()),
    }
}

fn check_workflow(state: &State, user: &SqlUser, what: &Workflow) -> Result<(), Refusal> {
    let by_name = |name: &str| {
        let workflow = known(state, name)?;
        Ok((workflow.keyspace.as_str(), workflow.table().is_some()))
    };
    let (keyspace, is_schema_change) = match what {
        // Listing needs no check here: the reply has only the workflows of keyspaces whose tables the user may alter.
        Workflow::List(request) if request.name.is_empty() => return Ok(()),
        Workflow::List(request) => by_name(&request.name)?,
        Workflow::Change(request) => by_name(&request.name)?,
        // A user who may alter only one table must still learn whether the change needs a workflow.
        Workflow::Plan(request)
            if let SqlUser::Recorded(user) = user
                && user.rights_within(&request.keyspace).allow(DDL) =>
        {
            return Ok(());
        }
        Workflow::Plan(request) => (request.keyspace.as_str(), true),
        Workflow::Start(request) => (
            request.keyspace.as_str(),
            matches!(request.kind, Some(Kind::AlterTable(_))),
        ),
    };
    if is_schema_change {
        user.need(DDL, Some(keyspace))
    } else {
        refuse("only an operator can shard or move a keyspace: use vtctl".to_owned())
    }
}
