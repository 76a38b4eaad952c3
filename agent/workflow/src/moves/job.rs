//! An order for a move, in the form that its steps use.

use vt_backup::{
    Server,
    connection::{Account, Address, ClientTls},
};
use vt_proto::{
    gtid::GtidSet,
    moves::{Method, Move},
    topology::Endpoint,
    wire::{WorkflowInput, WorkflowOrder},
    workflow::{Phase, SCHEMA_PREFIX, Workflow},
};

use crate::error::{Error, Result};

/// How the taker reaches the giver's server.
pub struct Peer {
    pub tls: ClientTls,
    /// Reads and locks tables.
    pub reader: Account,
    /// Reads the binary log.
    pub streamer: Account,
}

impl Peer {
    pub(super) fn address(input: &WorkflowInput) -> Option<Endpoint> {
        let (host, port) = (
            input.peer_host.clone(),
            u16::try_from(input.peer_port).ok()?,
        );
        (!host.is_empty()).then_some(Endpoint { host, port })
    }

    pub(super) fn server(&self, endpoint: &Endpoint, account: &Account) -> Server {
        Server {
            address: Address::Tcp(endpoint.clone(), self.tls.clone()),
            account: account.clone(),
        }
    }
}

pub struct Job {
    pub workflow: Workflow,
    pub moved: Move,
    pub schemas: Vec<String>,
    pub is_giver: bool,
}

impl Job {
    pub fn of(order: &WorkflowOrder) -> Result<Self> {
        let workflow: Workflow = vt_proto::convert::required("workflow", order.workflow.clone())
            .map_err(|error| Error::Stop(format!("{error}: upgrade this agent")))?;
        let moved = workflow.as_move().cloned();
        let moved = moved.ok_or_else(|| Error::Stop("the workflow moves no shards".to_owned()))?;
        Ok(Self {
            is_giver: moved.sides(workflow.switched).0.as_str() == order.replica_set,
            schemas: order.schemas.clone(),
            workflow,
            moved,
        })
    }

    pub fn control_schema(&self) -> String {
        format!("{SCHEMA_PREFIX}w{}", self.workflow.id)
    }

    /// Counts the switches. Each begins a new round, in the other direction.
    pub fn round(&self) -> usize {
        self.workflow.switches.len()
    }

    pub fn is_switching(&self) -> bool {
        self.workflow.phase == Phase::Switching
    }

    pub fn is_cleaning(&self) -> bool {
        self.workflow.phase == Phase::Cleaning
    }

    /// The taker is a clone that has never served: all that it has came from the giver.
    pub fn is_fresh_clone(&self) -> bool {
        self.moved.method == Method::Clone && self.round() == 0
    }

    /// The giver's transactions that the taker has without copying rows.
    pub fn inherited(&self) -> Option<GtidSet> {
        match self.workflow.switches.last() {
            Some(switch) => switch.opened_at.parse().ok(),
            None => self
                .is_fresh_clone()
                .then(|| self.moved.clone_gtids.clone()),
        }
    }

    /// Whether work that was begun for the other order can go on under this one.
    pub fn continues(&self, other: &Self) -> bool {
        let essence = |it: &Self| (it.round(), it.is_cleaning(), it.workflow.error.is_some());
        essence(self) == essence(other)
    }
}
