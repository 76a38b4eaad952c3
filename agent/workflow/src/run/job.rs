//! An order in the form that the steps use, and the flows that follow from it and from the server's tables.

use vt_proto::{
    wire::WorkflowOrder,
    workflow::{Kind, Mark, Workflow},
};
use vt_sql::{
    LexOptions,
    ddl::{AlterSettings, TableChange},
};

use super::{inventory::Inventory, session::Session};
use crate::error::{Error, Result};
use crate::plan::{
    alter,
    flow::Flow,
    places::{Places, Side},
    table::Name,
};

pub struct Job {
    pub workflow: Workflow,
    pub places: Places,
    /// None: the keyspace is being sharded.
    pub change: Option<TableChange>,
    /// Of the session that asked for the change.
    pub settings: AlterSettings,
    /// Of the old layout and of the new one.
    pub vschemas: [String; 2],
}

/// Everything that is copied in the present direction.
pub struct Plan {
    pub flows: Vec<Flow>,
    /// For each flow, the one in the other direction.
    pub opposite: Vec<Flow>,
    /// For each schema, the tables that a switch moves. They include the lookup tables.
    pub old_tables: Vec<Vec<String>>,
    pub new_tables: Vec<Vec<String>>,
}

impl Job {
    pub fn of(order: &WorkflowOrder) -> Result<Self> {
        let workflow: Workflow = vt_proto::convert::required("workflow", order.workflow.clone())
            .map_err(|error| Error::Stop(format!("{error}: upgrade this agent")))?;
        let (change, settings) = match &workflow.kind {
            Kind::AlterTable { statement, .. } => {
                let (settings, statement) = AlterSettings::detach(statement);
                let change = TableChange::parse(statement, &LexOptions::default())
                    .ok_or_else(|| Error::Stop("the statement alters no table".to_owned()))?;
                (Some(change), settings)
            }
            Kind::ShardKeyspace(_) | Kind::MoveShards(_) => (None, AlterSettings::default()),
        };
        if order.schemas.is_empty() {
            return Err(Error::Stop(
                "the keyspace has no shard on this replica set".to_owned(),
            ));
        }
        Ok(Self {
            places: Places::of(&workflow, &order.schemas),
            workflow,
            change,
            settings,
            vschemas: [order.vschema_before.clone(), order.vschema.clone()],
        })
    }

    /// Which tables are in use. The tables themselves say so, because one atomic statement moves them.
    pub async fn side(&self, session: &mut Session) -> Result<Side> {
        let (old, new) = (self.places.parked_old(), self.places.parked_new());
        Ok(if !session.tables(&old[0]).await?.is_empty() {
            Side::New
        } else if self.places.is_sharding() && session.tables(&new[0]).await?.is_empty() {
            Side::OldBesideShards
        } else {
            Side::Old
        })
    }

    /// What readers of the binary log are told of a switch from this side.
    pub fn mark(&self, side: Side) -> Mark {
        match (&self.change, &self.places.old_homes[..]) {
            (Some(change), [schema]) if side != Side::New => Mark::Alter {
                schema: schema.clone(),
                statement: change.statement(""),
            },
            _ if self.workflow.is_split() => Mark::Split,
            _ => Mark::Switch,
        }
    }

    pub async fn plan(&self, session: &mut Session, side: Side) -> Result<Plan> {
        let mut plan = self.plan_tables(session, side).await?;
        let environment = session.environment(&self.settings).await?;
        if side == Side::New {
            std::mem::swap(&mut plan.flows, &mut plan.opposite);
        }
        for flow in plan.flows.iter_mut().chain(&mut plan.opposite) {
            flow.environment = environment.clone();
        }
        Ok(plan)
    }

    /// From the old tables to the new ones.
    async fn plan_tables(&self, session: &mut Session, side: Side) -> Result<Plan> {
        let (old, new) = (self.places.old_schemas(side), self.places.new_schemas(side));
        let (mut flows, mut opposite) = (Vec::new(), Vec::new());
        let Some(change) = &self.change else {
            let inventory = Inventory::read(session, self, side).await?;
            let mut new_tables = Vec::new();
            for name in &inventory.copied {
                let table = session.table(name).await?;
                let [forward, back] = inventory.layouts.flows(&table).map_err(Error::Stop)?;
                new_tables.push(table.name);
                new_tables.extend(forward.lookups.iter().map(|it| it.tables[0].table.clone()));
                // A table that is pinned to a shard outside a split has no rows here.
                if !forward.targets.is_empty() {
                    flows.push(forward);
                    opposite.push(back);
                }
            }
            return Ok(Plan {
                flows,
                opposite,
                old_tables: inventory.tables,
                new_tables: vec![new_tables; new.len()],
            });
        };
        for (old, new) in old.iter().zip(&new) {
            let (old, new) = (Name::new(old, &change.table), Name::new(new, &change.table));
            let (before, after) = (session.table(&old).await?, session.table(&new).await?);
            let alteration = alter::plan(change, &before, &after).map_err(Error::Stop)?;
            let (mut forward, mut back) = (alteration.forward, alteration.back);
            (forward.sources, forward.targets) = (vec![old.clone()], vec![new.clone()]);
            (back.sources, back.targets) = (vec![new], vec![old]);
            flows.push(forward);
            opposite.push(back);
        }
        let tables = vec![vec![change.table.clone()]; old.len()];
        Ok(Plan {
            flows,
            opposite,
            old_tables: tables.clone(),
            new_tables: tables,
        })
    }
}
