//! Lists the processes of a local cluster, with their state and ports.

use std::path::PathBuf;

use serde::Serialize;

use crate::{
    local::{
        cluster::{Cluster, HOST, Member, MemberKind},
        guard,
        process::ProcessId,
    },
    output::{or_dash, table},
    views::replica_set::ReplicaSet,
};

/// The state of a local cluster's processes and replica sets at one moment.
#[derive(Debug, Serialize)]
pub struct Overview {
    pub dir: PathBuf,
    pub client_file: PathBuf,
    pub processes: Vec<Process>,
    /// The first replica set. None while no coordinator answers.
    pub replica_set: Option<ReplicaSet>,
    /// All replica sets, if the coordinators answer.
    pub replica_sets: Vec<ReplicaSet>,
    /// Why no replica set is listed, or why one of them is not healthy yet.
    pub missing: Option<String>,
}

#[derive(Debug, Serialize)]
pub struct Process {
    pub name: String,
    /// None if the process is not running.
    pub pid: Option<i32>,
    /// The address on which the process serves gRPC (a coordinator) or MySQL (an agent's router).
    pub serves: String,
    pub tablet: Option<String>,
    pub mysqld: Option<String>,
    pub guard_pid: Option<i32>,
    pub mysqld_pid: Option<i32>,
    pub status_page: String,
    pub log: PathBuf,
}

impl Overview {
    /// Collects the state of the processes. The caller adds the replica sets.
    pub async fn of(cluster: &Cluster) -> anyhow::Result<Self> {
        let mut processes = Vec::new();
        for member in cluster.members() {
            processes.push(process(cluster, &member).await?);
        }
        Ok(Self {
            dir: cluster.dir.clone(),
            client_file: cluster.client_file(),
            processes,
            replica_set: None,
            replica_sets: Vec::new(),
            missing: None,
        })
    }

    /// Adds the replica sets that the coordinators have reported.
    pub fn with_sets(self, sets: Vec<ReplicaSet>) -> Self {
        Self {
            replica_set: sets.first().cloned(),
            replica_sets: sets,
            ..self
        }
    }

    /// Whether all processes are running and all replica sets are healthy.
    pub fn whole(&self) -> bool {
        let runs = |process: &Process| {
            process.pid.is_some() && (process.mysqld.is_none() || process.mysqld_pid.is_some())
        };
        self.processes.iter().all(runs) && self.replica_set.is_some() && self.missing.is_none()
    }

    /// The table of processes and, below, the replica set.
    pub fn text(&self) -> String {
        let state = |pid: Option<i32>| pid.map_or_else(|| "down".to_owned(), |pid| pid.to_string());
        // All processes are on this host, so only ports are shown.
        let port = |address: &str| address.rsplit(':').next().unwrap_or_default().to_owned();
        let rows = self.processes.iter().map(|process| {
            let mysqld = process.mysqld.as_deref();
            [
                process.name.clone(),
                state(process.pid),
                port(&process.serves),
                or_dash(mysqld.map(port)),
                or_dash(mysqld.map(|_| state(process.mysqld_pid))),
                process.status_page.clone(),
            ]
        });
        let headers = [
            "PROCESS",
            "PID",
            "PORT",
            "MYSQLD",
            "MYSQLD PID",
            "STATUS PAGE",
        ];
        let mut text = table(headers, rows);
        for set in &self.replica_sets {
            text.push_str(&format!("\n\n{}", set.text()));
        }
        if let Some(missing) = &self.missing {
            text.push_str(&format!("\n\nmissing: {missing}"));
        }
        text
    }
}

async fn process(cluster: &Cluster, member: &Member) -> anyhow::Result<Process> {
    let mark = ProcessId::load_alive(&cluster.pid_file(member))?;
    let (grpc_or_router, tablet, mysqld) = match &member.kind {
        MemberKind::Coordinator { grpc, .. } => (*grpc, None, None),
        MemberKind::Agent {
            alias,
            mysqld,
            router,
            ..
        } => (
            *router,
            Some(alias.clone()),
            Some(format!("{HOST}:{mysqld}")),
        ),
    };
    let guard = match tablet {
        Some(_) => guard::status(&cluster.member_data_dir(member)).await,
        None => guard::GuardStatus::default(),
    };
    Ok(Process {
        name: member.name.clone(),
        pid: mark.map(|mark| mark.pid),
        serves: format!("{HOST}:{grpc_or_router}"),
        tablet,
        mysqld,
        guard_pid: guard.guard.map(|mark| mark.pid),
        mysqld_pid: guard.mysqld.map(|mark| mark.pid),
        status_page: format!("http://{HOST}:{}/", member.kind.http()),
        log: cluster.log_file(member),
    })
}
