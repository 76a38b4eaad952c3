//! The table of which role may call which method. A method that is not listed is refused.

use vt_tls::role::Role;

/// What a call does, which decides who may make it and whether it is audited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    /// A read by an operator or a viewer. The module `viewers` redacts the answer for viewers.
    Read,
    /// An operator changes something.
    Write,
    /// A call between coordinators.
    Member,
    /// An agent sends reports and receives desired states.
    Agent,
    /// A subscription to routing updates, which contain password hashes.
    Routing,
    /// Open to every caller with a valid certificate.
    Anybody,
}

impl Right {
    /// The roles that have this right.
    pub fn roles(self) -> &'static [Role] {
        match self {
            Right::Read => &[Role::Operator, Role::Viewer],
            Right::Write => &[Role::Operator],
            Right::Member => &[Role::Coordinator],
            Right::Agent => &[Role::Agent],
            Right::Routing => &[Role::Agent, Role::Coordinator],
            Right::Anybody => &Role::ALL,
        }
    }

    /// Whether each call with this right is written to the audit log.
    pub fn audited(self) -> bool {
        matches!(self, Right::Read | Right::Write)
    }
}

/// The right that each method of each service requires.
pub const TABLE: &[(&str, Right)] = &[
    ("vitrail.v1.Admin/GetCluster", Right::Read),
    ("vitrail.v1.Admin/ListKeyspaces", Right::Read),
    ("vitrail.v1.Admin/CreateKeyspace", Right::Write),
    ("vitrail.v1.Admin/SetTransactionMode", Right::Write),
    ("vitrail.v1.Admin/DeleteKeyspace", Right::Write),
    ("vitrail.v1.Admin/PurgeKeyspace", Right::Write),
    ("vitrail.v1.Admin/ListReplicaSets", Right::Read),
    ("vitrail.v1.Admin/FollowServer", Right::Write),
    ("vitrail.v1.Admin/EndFollowing", Right::Write),
    ("vitrail.v1.Admin/ChangeWayBack", Right::Write),
    ("vitrail.v1.Admin/ListTablets", Right::Read),
    ("vitrail.v1.Admin/Switchover", Right::Write),
    ("vitrail.v1.Admin/SetDrained", Right::Write),
    ("vitrail.v1.Admin/DeleteReplicaSet", Right::Write),
    ("vitrail.v1.Admin/DeleteTablet", Right::Write),
    ("vitrail.v1.Admin/SetDurability", Right::Write),
    // Operators only: it returns users' rows.
    ("vitrail.v1.Admin/ReadLost", Right::Write),
    ("vitrail.v1.Admin/ForgetLost", Right::Write),
    ("vitrail.v1.Admin/ListPrepared", Right::Read),
    ("vitrail.v1.Admin/EndPrepared", Right::Write),
    ("vitrail.v1.Admin/MoveToRegion", Right::Write),
    ("vitrail.v1.Admin/PreviewLoss", Right::Write),
    ("vitrail.v1.Admin/ListTornCommits", Right::Write),
    ("vitrail.v1.Admin/RejoinRegion", Right::Write),
    ("vitrail.v1.Admin/ReleaseTablet", Right::Write),
    ("vitrail.v1.Admin/ListEvents", Right::Read),
    ("vitrail.v1.Admin/ApplySchema", Right::Write),
    ("vitrail.v1.Admin/GetSchemaChange", Right::Read),
    ("vitrail.v1.Admin/GetVschema", Right::Read),
    ("vitrail.v1.Admin/ApplyVschema", Right::Write),
    ("vitrail.v1.Admin/GetRoutingRules", Right::Read),
    ("vitrail.v1.Admin/ApplyRoutingRules", Right::Write),
    ("vitrail.v1.Admin/ListUsers", Right::Read),
    ("vitrail.v1.Admin/CreateUser", Right::Write),
    ("vitrail.v1.Admin/ChangeUser", Right::Write),
    ("vitrail.v1.Admin/DropUser", Right::Write),
    ("vitrail.v1.Admin/ListCoordinators", Right::Read),
    ("vitrail.v1.Admin/AddCoordinator", Right::Write),
    ("vitrail.v1.Admin/RemoveCoordinator", Right::Write),
    ("vitrail.v1.Admin/ReplaceCoordinator", Right::Write),
    ("vitrail.v1.Admin/SetCoordinatorAddress", Right::Write),
    ("vitrail.v1.Admin/TransferLeadership", Right::Write),
    ("vitrail.v1.Backups/GetBackups", Right::Read),
    ("vitrail.v1.Backups/AddStore", Right::Write),
    ("vitrail.v1.Backups/RemoveStore", Right::Write),
    ("vitrail.v1.Backups/TendStore", Right::Write),
    ("vitrail.v1.Backups/SetBackupRules", Right::Write),
    ("vitrail.v1.Backups/CreateBackup", Right::Write),
    ("vitrail.v1.Backups/ChangeBackup", Right::Write),
    // Operators only: it shows users' statements.
    ("vitrail.v1.Backups/PlanRestore", Right::Write),
    ("vitrail.v1.Backups/StartRestore", Right::Write),
    ("vitrail.v1.Backups/CancelRestore", Right::Write),
    ("vitrail.v1.Workflows/ListWorkflows", Right::Read),
    ("vitrail.v1.Workflows/ListShards", Right::Read),
    // Operators only: it runs the statements on empty tables.
    ("vitrail.v1.Workflows/PlanSchemaChange", Right::Write),
    ("vitrail.v1.Workflows/StartWorkflow", Right::Write),
    ("vitrail.v1.Workflows/ChangeWorkflow", Right::Write),
    ("vitrail.v1.Workflows/SetOnlineDdl", Right::Write),
    ("vitrail.v1.Maintenance/CoordinatorStatus", Right::Read),
    // Operators only: a topology backup contains everything that an operator can read.
    ("vitrail.v1.Maintenance/BackupTopology", Right::Write),
    ("vitrail.v1.Maintenance/RestoreTopology", Right::Write),
    ("vitrail.v1.Certificates/ListCertificates", Right::Read),
    ("vitrail.v1.Certificates/Revoke", Right::Write),
    ("vitrail.v1.Certificates/Reinstate", Right::Write),
    ("vitrail.v1.Records/Write", Right::Write),
    ("vitrail.v1.Records/Read", Right::Read),
    ("vitrail.v1.Records/Watch", Right::Read),
    ("vitrail.v1.AgentUplink/Attach", Right::Agent),
    ("vitrail.v1.AgentUplink/AwaitLeadership", Right::Agent),
    ("vitrail.v1.Routing/Watch", Right::Routing),
    ("vitrail.v1.OnCall/GetStatus", Right::Read),
    ("vitrail.v1.OnCall/MayStop", Right::Read),
    ("vitrail.v1.OnCall/SetHold", Right::Write),
    ("vitrail.v1.OnCall/GetActivity", Right::Read),
    ("vitrail.v1.OnCall/KillSession", Right::Write),
    ("vitrail.v1.OnCall/ChangeQueryRules", Right::Write),
    ("vitrail.v1.OnCall/ListQueryRules", Right::Read),
    ("vitrail.v1.OnCall/ListCells", Right::Read),
    ("vitrail.v1.OnCall/ChangeCell", Right::Write),
    ("vitrail.v1.OnCall/SetPreferredCell", Right::Write),
    // Operators only: a MySQL error in a log may quote a value.
    ("vitrail.v1.OnCall/GetLogs", Right::Write),
    // Operators only: it shows the keys of rows.
    ("vitrail.v1.OnCall/CheckReplicas", Right::Write),
    ("vitrail.v1.Pages/GetPage", Right::Member),
    ("vitrail.v1.RouterLink/Join", Right::Agent),
    ("vitrail.v1.RaftTransport/Stream", Right::Member),
    ("vitrail.v1.RaftTransport/Discover", Right::Member),
    ("vitrail.v1.RaftTransport/Join", Right::Member),
    (
        "grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
        Right::Anybody,
    ),
    ("grpc.health.v1.Health/Check", Right::Anybody),
    ("grpc.health.v1.Health/Watch", Right::Anybody),
];

/// Looks up a method such as `vitrail.v1.Admin/GetCluster` in the table.
pub fn right(method: &str) -> Option<(&'static str, Right)> {
    TABLE.iter().find(|(name, _)| *name == method).copied()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use prost::Message;
    use prost_types::FileDescriptorSet;
    use vt_proto::wire::FILE_DESCRIPTOR_SET;

    use super::*;

    #[test]
    fn every_grpc_method_is_listed_once_in_the_table_of_roles() {
        let mut methods = BTreeSet::new();
        for set in [FILE_DESCRIPTOR_SET, tonic_health::pb::FILE_DESCRIPTOR_SET] {
            for file in FileDescriptorSet::decode(set).unwrap().file {
                let package = file.package().to_owned();
                for service in &file.service {
                    for method in &service.method {
                        methods.insert(format!("{package}.{}/{}", service.name(), method.name()));
                    }
                }
            }
        }
        methods.insert("grpc.reflection.v1.ServerReflection/ServerReflectionInfo".to_owned());
        let rows: BTreeSet<_> = TABLE.iter().map(|(name, _)| (*name).to_owned()).collect();
        assert_eq!(rows.len(), TABLE.len(), "a row stands twice");
        assert_eq!(rows, methods, "give every call its row in TABLE");
        assert_eq!(right("vitrail.v1.Admin/Nothing"), None);
    }
}
