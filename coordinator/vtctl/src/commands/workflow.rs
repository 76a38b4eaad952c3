//! `vtctl workflow`: shows and steers the workflows that `schema apply`, `keyspace shard`, `shard` and `tables move` start.

mod rehearse;
mod start;

use std::time::{Duration, Instant};

use clap::{Args, Subcommand, ValueEnum};
use vt_proto::wire::{
    ChangeWorkflowRequest, ListWorkflowsRequest, StartWorkflowRequest, StartWorkflowResponse,
    SwitchVerification, WorkflowAction as Action, WorkflowPace,
};
use vt_proto::workflow::{Phase, WorkflowState};

pub use self::start::Start;
use crate::{
    client::{Client, WorkflowsClient, request_id},
    failure::{Failure, Kind},
    global::Global,
    output,
    progress::Progress,
    views::workflow::{Workflow, table},
};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The longest pause between polls of a workflow. Polling is slow because each request adds a line to the audit log.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(2);
/// The timeout for switching a workflow that is ready, and for dropping its tables.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);
/// The timeout for calls in which the primaries check the tables, or a router checks the statement.
pub const CHECK_PATIENCE: Duration = Duration::from_secs(120);

#[derive(Debug, Args)]
pub struct Name {
    /// The workflow: KEYSPACE, KEYSPACE.TABLE, or its id
    name: String,
}

#[derive(Debug, Args)]
pub struct Switch {
    #[command(flatten)]
    name: Name,
    /// Kill the sessions whose open transactions block the switch, and switch even if the last switch failed verification
    #[arg(long)]
    force: bool,
    /// Return at once; the workflow switches when it is ready
    #[arg(long)]
    no_wait: bool,
}

#[derive(Debug, Args)]
pub struct Finish {
    #[command(flatten)]
    name: Name,
    /// Drop the tables even if the last switch is not verified; rows that only they have are lost
    #[arg(long)]
    force: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Pace {
    /// Slow down when replicas lag or applications get slower
    Normal,
    /// Slow down only when replicas lag
    Fast,
    /// Copy no further rows
    Paused,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the unfinished workflows
    List {
        /// List the completed and cancelled ones too
        #[arg(long)]
        all: bool,
    },
    /// Show a workflow's progress and what it waits for
    Show(Name),
    /// Run recorded reads on both the old tables and the new shards; exit code 4 if one differs or is refused
    Rehearse(rehearse::Arguments),
    /// Make applications use the new tables; writes wait for a moment
    Switch(Switch),
    /// Return to the old tables, with all writes made since the switch
    Back(Switch),
    /// Compare the old and new tables again; exit code 1 if a row differs
    Diff(Name),
    /// Drop the old tables once the switch is verified; there is no way back afterwards
    Complete(Finish),
    /// Drop the new tables of a workflow that has not switched, or has switched back
    Cancel(Finish),
    /// Continue a workflow that has stopped, once the cause is fixed
    Resume(Name),
    /// Set how much the copy yields to applications
    Pace {
        #[command(flatten)]
        name: Name,
        /// The new pace
        pace: Pace,
    },
}

pub async fn run(command: Command, global: &Global) -> anyhow::Result<()> {
    let mut client = global.client()?;
    let client = &mut client;
    let workflow = match command {
        Command::List { all } => {
            let mut workflows = list(client, "").await?;
            workflows.retain(|it| all || !it.is_finished());
            return output::print(global.output, &workflows, |it| table(it));
        }
        Command::Show(Name { name }) => {
            return output::print(global.output, &fetch(client, &name).await?, Workflow::text);
        }
        Command::Rehearse(arguments) => return rehearse::run(arguments, client, global).await,
        Command::Switch(arguments) => switch(client, global, arguments, Action::Switch).await?,
        Command::Back(arguments) => switch(client, global, arguments, Action::Back).await?,
        Command::Diff(Name { name }) => {
            change(client, request(&name, Action::Diff)).await?;
            let workflow = wait(client, &name, global.timeout, |it| it.compared).await?;
            return output::print(global.output, &workflow, |_| {
                format!("the old and new tables of {name} are equal")
            });
        }
        Command::Complete(arguments) => finish(client, global, arguments, Action::Complete).await?,
        Command::Cancel(arguments) => finish(client, global, arguments, Action::Cancel).await?,
        Command::Resume(Name { name }) => {
            change(client, request(&name, Action::Resume)).await?;
            let workflow = fetch(client, &name).await?;
            return output::print(global.output, &workflow, |it| {
                format!("{0} goes on: see `vtctl workflow show {0}`", it.name)
            });
        }
        Command::Pace {
            name: Name { name },
            pace,
        } => {
            let mut request = request(&name, Action::Pace);
            request.set_pace(match pace {
                Pace::Normal => WorkflowPace::Normal,
                Pace::Fast => WorkflowPace::Fast,
                Pace::Paused => WorkflowPace::Paused,
            });
            change(client, request).await?;
            let workflow = fetch(client, &name).await?;
            return output::print(global.output, &workflow, |it| {
                format!("the pace of {} is now {}", it.name, it.record.pace)
            });
        }
    };
    print(global, &workflow)
}

/// Prints a workflow's state, and the operator's next step.
pub fn print(global: &Global, workflow: &Workflow) -> anyhow::Result<()> {
    output::print(global.output, workflow, |it| {
        let next = it.next_step().map(|next| format!("\nnext: {next}"));
        format!("{} is {}{}", it.name, it.state, next.unwrap_or_default())
    })
}

fn request(name: &str, action: Action) -> ChangeWorkflowRequest {
    ChangeWorkflowRequest {
        name: name.to_owned(),
        action: action.into(),
        request_id: request_id(),
        ..ChangeWorkflowRequest::default()
    }
}

async fn change(client: &mut Client, request: ChangeWorkflowRequest) -> Result<(), Failure> {
    let call = client.call(request, WorkflowsClient::change_workflow);
    call.await.map(drop)
}

pub async fn list(client: &mut Client, name: &str) -> Result<Vec<Workflow>, Failure> {
    let request = ListWorkflowsRequest {
        name: name.to_owned(),
    };
    let call = client.call(request, WorkflowsClient::list_workflows);
    Ok(call
        .await?
        .workflows
        .into_iter()
        .map(Workflow::from)
        .collect())
}

pub async fn fetch(client: &mut Client, name: &str) -> Result<Workflow, Failure> {
    let found = list(client, name).await?.pop();
    found.ok_or_else(|| Failure::new(Kind::Failed, format!("there is no workflow {name}")))
}

/// Asks the coordinators to check and start a workflow. Prints the check's warnings, and fails on its problems.
pub async fn start(
    global: &Global,
    request: StartWorkflowRequest,
) -> anyhow::Result<StartWorkflowResponse> {
    let mut client = global.client()?.patient(CHECK_PATIENCE);
    let call = client.call(request, WorkflowsClient::start_workflow);
    let answer = Progress::during("checking the tables", call).await?;
    let check = answer.check.clone().unwrap_or_default();
    for warning in &check.warnings {
        output::note(&format!("warning: {warning}"));
    }
    if check.problems.is_empty() {
        return Ok(answer);
    }
    let problems = String::from_iter(check.problems.iter().map(|it| format!("\n- {it}")));
    Err(Failure::new(
        Kind::Failed,
        format!("nothing was started, because of these problems:{problems}"),
    )
    .into())
}

/// Shows progress until `is_done` holds. Fails if the workflow stops or ends before that, or after `limit`.
pub async fn wait(
    client: &mut Client,
    name: &str,
    limit: Option<Duration>,
    mut is_done: impl FnMut(&Workflow) -> bool,
) -> Result<Workflow, Failure> {
    let (began, mut progress) = (Instant::now(), Progress::quietly());
    loop {
        let workflow = fetch(client, name).await?;
        let name = &workflow.name;
        if is_done(&workflow) {
            return Ok(workflow);
        }
        if let (Some(error), WorkflowState::Stopped) = (&workflow.record.error, &workflow.state) {
            let failure = Failure::new(
                Kind::Failed,
                format!("workflow {name} has stopped: {error}"),
            );
            return Err(failure.next(workflow.next_step().unwrap_or_default()));
        }
        if workflow.is_finished() {
            return Err(Failure::new(
                Kind::Failed,
                format!("workflow {name} was {}", workflow.state),
            ));
        }
        if limit.is_some_and(|limit| began.elapsed() >= limit) {
            let failure = Failure::new(Kind::Failed, format!("timed out: {}", workflow.line()));
            return Err(failure.next(format!(
                "the workflow goes on: see `vtctl workflow show {name}`"
            )));
        }
        progress.count(&workflow.line());
        tokio::time::sleep((began.elapsed() / 10).clamp(POLL_INTERVAL, POLL_INTERVAL_MAX)).await;
    }
}

async fn switch(
    client: &mut Client,
    global: &Global,
    arguments: Switch,
    action: Action,
) -> anyhow::Result<Workflow> {
    let (name, forward) = (arguments.name.name, action == Action::Switch);
    let asked = ChangeWorkflowRequest {
        force: arguments.force,
        ..request(&name, action)
    };
    change(client, asked).await?;
    if arguments.no_wait {
        return Ok(fetch(client, &name).await?);
    }
    let has_switched = |it: &Workflow| it.record.switched == forward;
    // Reverting a move has no default timeout, because it first applies all writes since the last switch.
    let limit = match fetch(client, &name).await?.record.moved {
        Some(_) if !forward => global.timeout,
        _ => Some(global.timeout_or(STEP_TIMEOUT)),
    };
    let Err(failure) = wait(client, &name, limit, has_switched).await else {
        return Ok(settled(client, &name).await?);
    };
    // After a timeout the switch is postponed, so that it cannot happen after the operator was told that it failed.
    let now = wait(client, &name, limit, |it| {
        it.state != WorkflowState::Switching
    })
    .await?;
    if has_switched(&now) {
        return Ok(settled(client, &name).await?);
    }
    change(client, request(&name, Action::Postpone)).await?;
    let next = now.record.error.as_ref().and(now.next_step());
    Err(failure
        .next(next.unwrap_or_else(|| {
            "nothing has changed; try again, or add --no-wait to switch whenever it is possible"
                .to_owned()
        }))
        .into())
}

/// Waits until the primaries have reported on a workflow's switch. Fails if a quick verification has failed by then.
pub async fn settled(client: &mut Client, name: &str) -> Result<Workflow, Failure> {
    let began = Instant::now();
    let is_settled = |it: &Workflow| {
        let is_quiet = it.waits_for.is_none() || began.elapsed() > Duration::from_secs(2);
        is_quiet && it.verification != SwitchVerification::Failed
    };
    wait(client, name, None, is_settled).await
}

/// Like [`wait`], for a workflow that may switch meanwhile.
pub async fn wait_settled(
    client: &mut Client,
    global: &Global,
    name: &str,
    is_done: impl FnMut(&Workflow) -> bool,
) -> Result<Workflow, Failure> {
    let workflow = wait(client, name, global.timeout, is_done).await?;
    if workflow.record.switched {
        settled(client, name).await
    } else {
        Ok(workflow)
    }
}

/// Waits for the verification of a switch, which reads all rows.
pub async fn verified(
    client: &mut Client,
    global: &Global,
    name: &str,
) -> Result<Workflow, Failure> {
    // A switch that the check of unique keys has taken back stops the workflow.
    let has_passed =
        |it: &Workflow| !it.is_unverified() && (it.record.switched || it.record.error.is_none());
    wait(client, name, global.timeout, has_passed).await
}

async fn finish(
    client: &mut Client,
    global: &Global,
    arguments: Finish,
    action: Action,
) -> Result<Workflow, Failure> {
    let (name, force) = (&arguments.name.name, arguments.force);
    let before = fetch(client, name).await?;
    let id = before.record.id.to_string();
    let is_repeated = matches!(before.phase, Phase::Cleaning | Phase::Finished)
        && before.record.switched == (action == Action::Complete);
    if !is_repeated || force && !before.is_finished() {
        // Wait here for the verification. The primaries would wait too, but by then switching back is impossible.
        if !force {
            wait(client, &id, global.timeout, |it| !it.is_unverified()).await?;
        }
        if !force
            && before.record.moved.is_some()
            && before.state == WorkflowState::Switched
            && action == Action::Complete
        {
            // Completing a move may have to wait for the new replica set's first backup.
            wait(client, &id, global.timeout, |it| {
                it.waits_for.is_none() || it.record.switch_wanted
            })
            .await?;
        }
        change(
            client,
            ChangeWorkflowRequest {
                force,
                ..request(&id, action)
            },
        )
        .await?;
    }
    let limit = Some(global.timeout_or(STEP_TIMEOUT));
    let has_ended = |it: &Workflow| it.phase != Phase::Cleaning;
    let after = loop {
        let now = wait(client, &id, limit, |it| {
            has_ended(it) || !force && it.is_unverified()
        })
        .await?;
        if has_ended(&now) {
            break now;
        }
        wait(client, &id, global.timeout, |it| !it.is_unverified()).await?;
    };
    if after.is_finished() {
        Ok(after)
    } else {
        Err(Failure::new(
            Kind::Failed,
            format!("workflow {name} switched meanwhile, so nothing was dropped"),
        ))
    }
}
