//! Changes the rules that block or limit statements, and lists them with what the routers have counted.

use tonic::{Response, Status};
use vt_coordinator_core::{Core, intent::query_rules};
use vt_proto::{
    convert,
    wire::{self, agent_request::What},
};

use super::{
    error,
    routers::Routers,
    write::{CONFLICTS_MAX, answer, write},
};
use crate::node::{Handle, NodeStatus};

pub(super) async fn change(
    node: &Handle,
    asked: wire::ChangeQueryRulesRequest,
) -> Result<Response<wire::WriteResponse>, Status> {
    let set = convert::list("set", asked.set);
    let request = query_rules::Request {
        set: set.map_err(|error| Status::invalid_argument(error.to_string()))?,
        duration_ms: asked.duration_ms,
        remove: asked.remove,
    };
    let make =
        move |core: &Core, id: &str, now| query_rules::change(core.state(), &request, id, now);
    answer(write(node, asked.request_id, CONFLICTS_MAX, make).await?)
}

pub(super) async fn list(
    node: &Handle,
    routers: &Routers,
) -> Result<wire::ListQueryRulesResponse, Status> {
    let look = |core: &Core, status: &NodeStatus| {
        let rules = core.state().query_rules.values().map(|it| &it.value);
        let in_force = rules.filter(|it| !it.has_expired(status.now.unix_ms));
        Vec::from_iter(in_force.cloned().map(wire::QueryRule::from))
    };
    let rules = node.read(true, look).await.map_err(error::of_read)?;
    let answers = routers
        .ask(What::Inspect(wire::Inspect::default()), |_| true)
        .await;
    let mut listed = wire::ListQueryRulesResponse {
        rules,
        silent: answers.silent,
        ..Default::default()
    };
    for told in answers.answers {
        match told
            .answer
            .and_then(|it| it.inspection)
            .map(|it| (it.load, it.rule_counts))
        {
            // An agent without a router.
            Some((None, _)) => {}
            Some((_, Some(counts))) => {
                listed.routers += 1;
                for (id, count) in counts.affected {
                    *listed.affected.entry(id).or_default() += count;
                }
            }
            _ => listed.silent.push(told.router),
        }
    }
    Ok(listed)
}
