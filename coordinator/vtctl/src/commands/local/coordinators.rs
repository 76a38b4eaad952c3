//! Keeps the coordinator processes of a local cluster in line with the Raft group. After `vtctl coordinator add`, `remove` or
//! `replace`, `local up` starts the new member and leaves the old one stopped. It removes no data.

use std::time::{Duration, Instant};

use super::up::{POLL_INTERVAL, Programs, start};
use crate::{
    client::Client,
    commands::coordinator::group,
    local::{
        cluster::{Cluster, HOST, LocalCoordinator},
        files, ports,
        process::ProcessId,
    },
    progress::Progress,
    views::coordinator::Group,
};

/// How long to wait for the group to elect a leader. If it does not, the later wait for the cluster reports why.
const GROUP_TIMEOUT: Duration = Duration::from_secs(10);
const END_TIMEOUT: Duration = Duration::from_secs(15);
/// The time for a new member to catch up and replace the old one as a voter.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);

/// Changes the cluster's files and processes until they match the group's membership.
pub async fn follow(
    cluster: &mut Cluster,
    programs: &Programs,
    progress: &mut Progress,
) -> anyhow::Result<()> {
    let deadline = Instant::now() + CHANGE_TIMEOUT;
    loop {
        let mut client = Client::new(
            cluster.coordinator_addresses(),
            cluster.operator_tls(),
            GROUP_TIMEOUT,
        );
        let Ok(group) = group(&mut client, false).await else {
            return Ok(());
        };
        let running = |coordinator: LocalCoordinator| {
            ProcessId::load_alive(&cluster.pid_file(&coordinator.member()))
                .ok()
                .flatten()
        };
        let is_free = |port| ports::taken([port]).is_empty();
        let (before, local) = (
            cluster.local_coordinators(),
            wanted(
                &group,
                &cluster.local_coordinators(),
                |it| running(it).is_some(),
                is_free,
            ),
        );
        if local != before && !local.is_empty() {
            for gone in before
                .into_iter()
                .filter(|it| !local.contains(it))
                .filter_map(running)
            {
                gone.end(END_TIMEOUT).await?;
            }
            cluster.settings.changed_group = local;
            files::write_coordinators(cluster)?;
            start(cluster, programs)?;
        }
        if cluster
            .local_coordinators()
            .into_iter()
            .all(|it| group.member(it.id.into()).is_some_and(|it| it.has_joined()))
            || Instant::now() > deadline
        {
            return Ok(());
        }
        progress.step("waiting for the coordinators' group to change");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The members that this local cluster should run. Members started by hand or on another host are excluded.
fn wanted(
    group: &Group,
    local: &[LocalCoordinator],
    runs: impl Fn(LocalCoordinator) -> bool,
    is_free: impl Fn(u16) -> bool,
) -> Vec<LocalCoordinator> {
    let is_leaving = |part: &str| part == "leaving";
    let members = group.members.iter().filter_map(|member| {
        let (host, port) = member.address.rsplit_once(':')?;
        let coordinator = LocalCoordinator {
            id: member.id.try_into().ok()?,
            port: port.parse().ok()?,
        };
        // A leaving member's address is replaced by a placeholder if its successor uses that address.
        let is_reused = host != HOST;
        let is_ours = match local.iter().find(|it| it.id == coordinator.id) {
            // A leaving member keeps running, because its vote may be needed until the new member is a voter.
            Some(own) if is_leaving(&member.part) => {
                return (runs(*own) && !is_reused).then_some(*own);
            }
            Some(own) => return Some(*own),
            None => local.iter().any(|it| it.port == coordinator.port) || is_free(coordinator.port),
        };
        (host == HOST && is_ours && !is_leaving(&member.part)).then_some(coordinator)
    });
    members.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views::coordinator::Member;

    #[test]
    fn the_local_coordinators_to_run_match_the_raft_groups_membership() {
        let local = [1, 2].map(|id| LocalCoordinator { id, port: 10 * id });
        for (others, is_running, expected) in [
            (&[(2, "127.0.0.1:20", "voter")][..], false, &[1, 2][..]),
            (&[], true, &[1]),
            (
                &[
                    (2, "replaced.invalid:4", "leaving"),
                    (4, "127.0.0.1:20", "joining"),
                ],
                true,
                &[1, 4],
            ),
            (
                &[
                    (2, "127.0.0.1:20", "leaving"),
                    (4, "127.0.0.1:40", "joining"),
                ],
                true,
                &[1, 2, 4],
            ),
            (
                &[
                    (2, "127.0.0.1:20", "leaving"),
                    (4, "127.0.0.1:40", "joining"),
                ],
                false,
                &[1, 4],
            ),
            (
                &[(4, "127.0.0.1:99", "voter"), (5, "db5:40", "joining")],
                true,
                &[1],
            ),
        ] {
            let member = |&(id, address, part): &(u64, &str, &str)| Member {
                id,
                address: address.to_owned(),
                part: part.to_owned(),
                ..Member::default()
            };
            let members = [(1, "127.0.0.1:10", "voter")]
                .iter()
                .chain(others)
                .map(member)
                .collect();
            let group = Group {
                members,
                ..Group::default()
            };
            let local = wanted(&group, &local, |_| is_running, |port| port == 40);
            assert_eq!(
                Vec::from_iter(local.iter().map(|it| it.id)),
                expected,
                "{others:?}"
            );
        }
    }
}
