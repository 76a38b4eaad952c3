//! `vtctl queries block`, `limit`, `unblock` and `rules`: the rules that routers apply to statements.

use clap::ArgGroup;
use vt_proto::{
    backups::HOUR_MS,
    ids::{KeyspaceName, UserName},
    query_rule::{Action, QueryRule, StatementId},
    wire::{ChangeQueryRulesRequest, ListQueryRulesRequest, ListUsersRequest},
};

use crate::{
    client::{AdminClient, Client, OnCallClient, request_id},
    failure::{Failure, Kind},
    global::Global,
    output,
    views::query_rule::Rules,
    when,
};

/// How long a rule lasts that is set during an incident, unless the operator says otherwise.
pub const USUAL_DURATION_MS: u64 = HOUR_MS;

/// The statements that a rule applies to: those that meet all conditions.
#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("conditions").required(true).multiple(true)))]
pub struct Selection {
    /// The statement's ID, from `vtctl queries top` or `vtctl status`
    #[arg(group = "conditions", value_name = "ID")]
    statement: Option<StatementId>,
    /// Only the statements of this user
    #[arg(long, group = "conditions", value_name = "NAME")]
    user: Option<UserName>,
    /// Only the statements in this keyspace
    #[arg(long, group = "conditions", value_name = "NAME")]
    keyspace: Option<KeyspaceName>,
    /// Only the statements with this tag in a comment, such as controller=search for /*controller='search'*/
    #[arg(long, group = "conditions", value_name = "KEY=VALUE")]
    comment: Option<String>,
    /// How long the rule lasts, as in 15m or 2d [default: 1h; a limit for a whole user or keyspace stays]
    #[arg(long = "for", value_name = "TIME", value_parser = duration)]
    duration_ms: Option<u64>,
    /// Why the rule is set; other operators see this text
    #[arg(long)]
    reason: Option<String>,
    /// Refuse and stop nothing; `vtctl queries rules` counts the statements that would be affected
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("limits").required(true).multiple(true)))]
pub struct Limit {
    #[command(flatten)]
    selection: Selection,
    /// The most that run at a time on each router; the others wait. 0 removes the limit
    #[arg(long, group = "limits", value_name = "NUMBER")]
    concurrency: Option<u32>,
    /// Stop each after this time, as in 500ms or 30s. 0 removes the timeout
    #[arg(long = "statement-timeout", group = "limits", value_name = "TIME", value_parser = when::timeout)]
    timeout_ms: Option<u64>,
}

fn duration(text: &str) -> Result<u64, String> {
    match when::period(text)? {
        0 => Err("a rule lasts at least 1s; `vtctl queries unblock` removes one".to_owned()),
        ms => Ok(ms),
    }
}

impl Selection {
    async fn set(self, actions: &[(Action, Option<u64>)], global: &Global) -> anyhow::Result<()> {
        let is_for_incident = self.statement.is_some()
            || self.comment.is_some()
            || actions.iter().any(|it| it.0 == Action::Block);
        let duration_ms = self
            .duration_ms
            .or(is_for_incident.then_some(USUAL_DURATION_MS));
        if let Some(user) = &self.user {
            note_if_unknown(user, global).await;
        }
        let conditions = QueryRule {
            statement: self.statement,
            user: self.user,
            keyspace: self.keyspace,
            comment: self.comment.unwrap_or_default(),
            is_dry_run: self.dry_run,
            reason: self.reason.unwrap_or_default(),
            ..QueryRule::new(Action::Block, 1)
        };
        set(global, (conditions, actions), duration_ms.unwrap_or(0)).await
    }
}

/// The rule is set anyway, because the coordinators do not know the users in the routers' own files.
async fn note_if_unknown(user: &UserName, global: &Global) {
    let Ok(mut client) = global.client() else {
        return;
    };
    let listed = client.call(ListUsersRequest::default(), AdminClient::list_users);
    if listed
        .await
        .is_ok_and(|all| all.users.iter().all(|it| it.name != user.as_str()))
    {
        output::note(&format!(
            "`vtctl user list` has no user {user}: the rule applies only if a router's users file has that name"
        ));
    }
}

pub async fn block(selection: Selection, global: &Global) -> anyhow::Result<()> {
    selection.set(&[(Action::Block, Some(1))], global).await
}

pub async fn limit(limit: Limit, global: &Global) -> anyhow::Result<()> {
    let actions = [
        (Action::Concurrency, limit.concurrency.map(u64::from)),
        (Action::Timeout, limit.timeout_ms),
    ];
    limit.selection.set(&actions, global).await
}

/// Sets a rule with these conditions for each action that has a value, and prints the rules that are then in force.
pub async fn set(
    global: &Global,
    (conditions, actions): (QueryRule, &[(Action, Option<u64>)]),
    duration_ms: u64,
) -> anyhow::Result<()> {
    let rule = |(action, value): &(Action, Option<u64>)| {
        Some(QueryRule {
            action: *action,
            value: (*value)?,
            ..conditions.clone()
        })
    };
    let mut client = global.client()?;
    put(
        &mut client,
        actions.iter().filter_map(rule).collect(),
        duration_ms,
    )
    .await?;
    list(&mut client, global).await
}

pub async fn put(
    client: &mut Client,
    rules: Vec<QueryRule>,
    duration_ms: u64,
) -> Result<(), Failure> {
    let request = ChangeQueryRulesRequest {
        set: rules.into_iter().map(Into::into).collect(),
        duration_ms,
        remove: Vec::new(),
        request_id: request_id(),
    };
    client
        .call(request, OnCallClient::change_query_rules)
        .await
        .map(drop)
}

/// `name` is the number of a rule, or the id of a statement.
pub async fn unblock(name: &str, global: &Global) -> anyhow::Result<()> {
    let mut client = global.client()?;
    let listed = client
        .call(ListQueryRulesRequest {}, OnCallClient::list_query_rules)
        .await?;
    let named = listed.rules.iter().filter(|it| {
        it.id.to_string() == name || !name.is_empty() && it.statement.eq_ignore_ascii_case(name)
    });
    let request = ChangeQueryRulesRequest {
        remove: named.map(|it| it.id).collect(),
        request_id: request_id(),
        ..Default::default()
    };
    if request.remove.is_empty() {
        let failure = Failure::new(
            Kind::NotFound,
            format!("no rule has the number or the statement '{name}'"),
        );
        return Err(failure.next("`vtctl queries rules` lists them").into());
    }
    client
        .call(request, OnCallClient::change_query_rules)
        .await?;
    list(&mut client, global).await
}

pub async fn list(client: &mut Client, global: &Global) -> anyhow::Result<()> {
    let listed = client
        .call(ListQueryRulesRequest {}, OnCallClient::list_query_rules)
        .await?;
    let rules = Rules::try_from(listed)?;
    output::print(global.output, &rules, |it| it.summary(vt_store::now_ms()))
}
