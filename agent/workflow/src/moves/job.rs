//! An order for a move, in the form that its steps use.

use vt_backup::Server;
use vt_client::{Account, Address, ClientTls};
use vt_proto::{
    gtid::GtidSet,
    moves::{Method, Move},
    topology::Endpoint,
    wire::{WorkflowInput, WorkflowOrder},
    workflow::{Phase, SCHEMA_PREFIX, Workflow},
};
use vt_sql::ddl::NameCase;

use crate::error::{Error, Result};
use crate::plan::table::list;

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
    /// On this server.
    pub schemas: Vec<String>,
    /// The same on the other server. They differ if tables move between keyspaces.
    pub peer_schemas: Vec<String>,
    pub is_giver: bool,
}

impl Job {
    /// Its schemas and tables are spelled as the server stores and logs them.
    pub fn of(order: &WorkflowOrder, case: NameCase) -> Result<Self> {
        let workflow: Workflow = vt_proto::convert::required("workflow", order.workflow.clone())
            .map_err(|error| Error::Stop(format!("{error}: upgrade this agent")))?;
        let moved = workflow.as_move().cloned();
        let mut moved =
            moved.ok_or_else(|| Error::Stop("the workflow moves no shards".to_owned()))?;
        let new = moved.to_keyspace.as_ref().map(|it| vec![it.to_string()]);
        let mut both = [
            order.schemas.clone(),
            new.unwrap_or_else(|| order.schemas.clone()),
        ];
        if moved.to.as_str() == order.replica_set {
            both.reverse();
        }
        for name in both.iter_mut().flatten().chain(&mut moved.tables) {
            *name = case.key(name);
        }
        moved.tables.sort();
        moved.tables.dedup();
        let [schemas, peer_schemas] = both;
        Ok(Self {
            is_giver: moved.sides(workflow.switched).0.as_str() == order.replica_set,
            schemas,
            peer_schemas,
            workflow,
            moved,
        })
    }

    /// Each schema here with its counterpart.
    pub fn pairs(&self) -> Vec<(String, String)> {
        self.schemas
            .iter()
            .cloned()
            .zip(self.peer_schemas.iter().cloned())
            .collect()
    }

    /// Whether something could write to the taker's tables by their names: a router that has missed a switch, or a stored
    /// program of the keyspace to which tables move.
    pub fn parks(&self) -> bool {
        self.round() > 0 || self.tables().is_some()
    }

    /// None: all of its schemas.
    pub fn tables(&self) -> Option<&[String]> {
        (!self.moved.is_of_shards()).then_some(&self.moved.tables)
    }

    /// A condition that this column names a table that moves.
    pub fn has_table(&self, column: &str) -> String {
        match self.tables() {
            None | Some([]) => "TRUE".to_owned(),
            Some(tables) => format!("CAST({column} AS BINARY) IN ({})", list(tables)),
        }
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
        let essence = |it: &Self| {
            (
                it.round(),
                it.is_cleaning().then_some(it.workflow.force),
                it.workflow.error.is_some(),
            )
        };
        essence(self) == essence(other)
    }
}
