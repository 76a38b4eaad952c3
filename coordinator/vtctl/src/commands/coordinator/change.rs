//! Changes to the coordinators' membership and leader. Each command records the change, then polls the group until the
//! change is complete.

use std::time::{Duration, Instant};

use serde::Serialize;
use vt_proto::wire::{
    AddCoordinatorRequest, RemoveCoordinatorRequest, ReplaceCoordinatorRequest,
    SetCoordinatorAddressRequest, TransferLeadershipRequest,
};

use super::{Wait, group};
use crate::{
    client::{AdminClient, Client, request_id},
    failure::{Failure, Kind},
    global::Global,
    output::{self, duration_text, note},
    progress::Progress,
    views::coordinator::Group,
};

/// The timeout of a membership change. It is long, as somebody has to start the new member; a removal takes seconds.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(600);
/// The timeout of a leadership transfer: an election plus a margin.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(15);
/// The pause before a transfer is requested again. A leader abandons it after an election timeout, and its message to
/// the successor may be lost.
const TRANSFER_PAUSE: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
struct MembershipChange {
    joins: Option<u64>,
    leaves: Option<u64>,
}

#[derive(Debug, Serialize)]
struct Changed {
    revision: u64,
    joins: Option<u64>,
    leaves: Option<u64>,
    done: bool,
    duration_ms: u64,
    /// What the new member's configuration must contain.
    configuration: Option<String>,
}

pub async fn add(
    global: &Global,
    address: String,
    is_non_voter: bool,
    wait: &Wait,
) -> anyhow::Result<()> {
    let mut client = global.client()?;
    let request = AddCoordinatorRequest {
        address,
        is_non_voter,
        request_id: request_id(),
    };
    let answer = client.call(request, AdminClient::add_coordinator).await?;
    let change = MembershipChange {
        joins: Some(answer.id),
        leaves: None,
    };
    follow(global, &mut client, answer.revision, change, wait).await
}

pub async fn remove(global: &Global, id: u64, wait: &Wait) -> anyhow::Result<()> {
    let mut client = global.client()?;
    let request = RemoveCoordinatorRequest {
        id,
        request_id: request_id(),
    };
    let answer = client
        .call(request, AdminClient::remove_coordinator)
        .await?;
    let change = MembershipChange {
        joins: None,
        leaves: Some(id),
    };
    follow(global, &mut client, answer.revision, change, wait).await
}

pub async fn replace(global: &Global, id: u64, address: String, wait: &Wait) -> anyhow::Result<()> {
    let mut client = global.client()?;
    let request = ReplaceCoordinatorRequest {
        id,
        address,
        request_id: request_id(),
    };
    let answer = client
        .call(request, AdminClient::replace_coordinator)
        .await?;
    let change = MembershipChange {
        joins: Some(answer.id),
        leaves: Some(id),
    };
    follow(global, &mut client, answer.revision, change, wait).await
}

pub async fn set_address(global: &Global, id: u64, address: String) -> anyhow::Result<()> {
    let request = SetCoordinatorAddressRequest {
        id,
        address,
        request_id: request_id(),
    };
    let answer = global
        .client()?
        .call(request, AdminClient::set_coordinator_address)
        .await?;
    let written = super::super::Written {
        revision: answer.revision,
    };
    output::print(global.output, &written, |_| {
        format!(
            "the other coordinators now use the new address of coordinator {id}; set it in that coordinator's own configuration too"
        )
    })
}

/// Transfers leadership, waits until another member leads, and returns its id.
pub async fn transfer(global: &Global, to: Option<u64>) -> anyhow::Result<u64> {
    let mut client = global.client()?;
    let before = group(&mut client, false).await?.leader_id;
    if to.is_some() && to == before {
        return Ok(before.unwrap_or_default());
    }
    let next = ask_to_transfer(&mut client, to).await?;
    let mut asked = Instant::now();
    let deadline = asked + global.timeout_or(TRANSFER_TIMEOUT);
    loop {
        let leader = group(&mut client, false).await?.leader_id;
        match leader {
            Some(leader) if leader == next || (to.is_none() && Some(leader) != before) => {
                return Ok(leader);
            }
            _ if Instant::now() >= deadline => {
                let message =
                    format!("timed out waiting for coordinator {next} to become the leader");
                let failure = Failure::new(Kind::Failed, message);
                return Err(failure
                    .next("`vtctl coordinator status` shows whether it is behind")
                    .into());
            }
            Some(_) if asked.elapsed() >= TRANSFER_PAUSE => {
                // An error is ignored: the new leader refuses the request if it has taken over meanwhile.
                ask_to_transfer(&mut client, Some(next)).await.ok();
                asked = Instant::now();
            }
            _ => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

/// Requests a transfer, and returns the id of the member that is to lead.
async fn ask_to_transfer(client: &mut Client, to: Option<u64>) -> anyhow::Result<u64> {
    let request = TransferLeadershipRequest {
        to: to.unwrap_or(0),
    };
    let answer = client
        .call(request, AdminClient::transfer_leadership)
        .await?;
    Ok(answer.to)
}

async fn follow(
    global: &Global,
    client: &mut Client,
    revision: u64,
    change: MembershipChange,
    wait: &Wait,
) -> anyhow::Result<()> {
    let began = Instant::now();
    let first = group(client, false).await?;
    let configuration = change.joins.map(|id| first.configuration_of(id));
    if let (Some(id), Some(configuration)) = (change.joins, &configuration) {
        note(&format!(
            "start vt-coordinator for member {id} with an empty data directory and a configuration that contains:\n\n{configuration}"
        ));
    }
    if change.joins.is_some() && global.is_local() {
        note("In a local cluster, run `vtctl local up` in another terminal to do this.");
    }
    let done = !wait.no_wait;
    if done {
        let deadline = began + global.timeout_or(CHANGE_TIMEOUT);
        let mut progress = Progress::quietly();
        loop {
            let Some(missing) = missing(&group(client, false).await?, &change) else {
                break;
            };
            if Instant::now() >= deadline {
                let message = format!("timed out waiting for the membership change: {missing}");
                return Err(Failure::new(Kind::Failed, message)
                    .next("the change continues in the background; `vtctl coordinator list` shows what it is waiting for")
                    .into());
            }
            progress.step(&missing);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    let changed = Changed {
        revision,
        joins: change.joins,
        leaves: change.leaves,
        done,
        duration_ms: u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX),
        configuration,
    };
    output::print(global.output, &changed, text)
}

fn text(changed: &Changed) -> String {
    let who = match (changed.joins, changed.leaves) {
        (Some(new), Some(old)) => format!("replacing coordinator {old} with {new}"),
        (Some(new), None) => format!("adding coordinator {new}"),
        (None, Some(old)) => format!("removing coordinator {old}"),
        (None, None) => "no change".to_owned(),
    };
    if changed.done {
        format!("{who}: done after {}", duration_text(changed.duration_ms))
    } else {
        format!("{who}: `vtctl coordinator list` shows the progress")
    }
}

/// What the membership change still waits for. None if it is complete.
fn missing(group: &Group, change: &MembershipChange) -> Option<String> {
    let joining = change.joins.and_then(|id| match group.member(id) {
        None => Some(format!("coordinator {id} is not in the group any more")),
        Some(member) if member.has_joined() => None,
        Some(member) => Some(format!(
            "coordinator {id} at {} has not joined yet ({})",
            member.address, member.part
        )),
    });
    let leaving = change
        .leaves
        .filter(|id| group.member(*id).is_some())
        .map(|id| format!("coordinator {id} is still leaving"));
    let missing = joining.or(leaving)?;
    Some(group.waits_for.clone().unwrap_or(missing))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views::coordinator::Member;

    #[test]
    fn a_membership_change_is_complete_when_the_new_member_votes_and_the_old_is_gone() {
        let group = |members: &[(u64, &str)], waits_for: Option<&str>| Group {
            waits_for: waits_for.map(ToOwned::to_owned),
            members: members
                .iter()
                .map(|(id, part)| Member {
                    id: *id,
                    part: (*part).to_owned(),
                    ..Member::default()
                })
                .collect(),
            ..Group::default()
        };
        let change = MembershipChange {
            joins: Some(4),
            leaves: Some(2),
        };
        let all = [(2, "leaving"), (4, "joining")];
        let cases = [
            (
                group(&all, Some("4 has not joined")),
                Some("4 has not joined"),
            ),
            (
                group(&[(2, "leaving"), (4, "learner")], None),
                Some("coordinator 4 at  has not joined yet (learner)"),
            ),
            (
                group(&[(2, "leaving"), (4, "voter")], None),
                Some("coordinator 2 is still leaving"),
            ),
            (group(&[(4, "voter")], None), None),
        ];
        for (group, expected) in cases {
            assert_eq!(missing(&group, &change).as_deref(), expected);
        }
    }
}
