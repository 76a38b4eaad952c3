//! The giver's side of the fence for routers that miss a switch. `docs/internals/moves.md` explains it.

use vt_proto::epoch::Revision;
use vt_proto::layouts::{ROUTER_ATTRIBUTE, RouterTag, keyspace_number, require, unconfirmed};

use super::job::Job;
use crate::error::Result;
use crate::frame::session::Session;

/// A connection of a router that has not confirmed the attempt to switch: its id, user and host.
pub type Straggler = [String; 3];

impl Session {
    /// From now on, a router that connects learns of this attempt.
    pub async fn raise_fence(&mut self, job: &Job) -> Result<()> {
        for keyspace in [&job.workflow.keyspace]
            .into_iter()
            .chain(&job.moved.to_keyspace)
        {
            let number = keyspace_number(&job.cluster_id, keyspace.as_str());
            self.run(&require(number, job.attempt)).await?;
        }
        Ok(())
    }

    pub async fn stragglers(&mut self, attempt: Revision) -> Result<Vec<Straggler>> {
        let sql = format!(
            "SELECT attr_value, processlist_id, processlist_user, processlist_host \
             FROM performance_schema.session_connect_attrs JOIN performance_schema.threads USING (processlist_id) \
             WHERE attr_name = '{ROUTER_ATTRIBUTE}'"
        );
        let tagged =
            |[tag, id, user, host]: [String; 4]| Some((RouterTag::parse(&tag)?, [id, user, host]));
        let connections = self.texts(&sql).await?.into_iter().filter_map(tagged);
        Ok(unconfirmed(connections.collect(), attempt))
    }
}

pub fn not_confirmed_by([_, _, host]: &Straggler) -> String {
    format!(
        "a router on {host} has not confirmed the switch, and may be cut off from the coordinators; the next attempt ends its connections"
    )
}
