//! The tree of commands, and the dispatch to the module of each.

use clap::Subcommand;
use serde::Serialize;

use crate::global::Global;

pub mod archive;
pub mod backup;
pub mod cell;
pub mod certificate;
pub mod cluster;
pub mod completions;
pub mod console;
pub mod coordinator;
pub mod doctor;
pub mod events;
pub mod hold;
pub mod host;
pub mod keyspace;
pub mod local;
pub mod lost;
pub mod pki;
pub mod queries;
pub mod region;
pub mod replica_set;
pub mod restore;
pub mod schema;
pub mod session;
pub mod shard;
pub mod sql;
pub mod status;
pub mod store;
pub mod support_bundle;
pub mod tables;
pub mod tablet;
pub mod top;
pub mod topology;
pub mod user;
pub mod version;
pub mod vschema;
pub mod why;
pub mod workflow;
pub mod xa;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show the cluster's problems and how to fix them; exit code 1 if one needs attention
    Status(status::Arguments),
    /// Check the hosts, then list every finding with its id; exit code 1 if one is severe
    Doctor(doctor::Arguments),
    /// Show a live view of replica sets, the most expensive statements, and blocking or long-running sessions
    ///
    /// Keys: q quits, s changes the sort order, / filters, k kills a session after confirmation. If the output is not a
    /// terminal, one screen is printed as plain text.
    Top,
    /// Print a link that signs you in to the web console, or revoke one
    Console(console::Arguments),
    /// Pause the failovers of a replica set for a while
    Hold(hold::Arguments),
    /// Write the state of the cluster and its logs into one archive, without secrets
    SupportBundle(support_bundle::Arguments),
    /// Run a whole cluster on this machine
    #[command(subcommand)]
    Local(local::Command),
    /// Show the cluster and its coordinators, and spread primaries over cells
    #[command(subcommand)]
    Cluster(cluster::Command),
    /// Add, remove or replace coordinators; back up and restore the topology
    #[command(subcommand)]
    Coordinator(coordinator::Command),
    /// Create, import, list and delete keyspaces (logical databases)
    #[command(subcommand)]
    Keyspace(keyspace::Command),
    /// List shards with their size and load, and move, split or merge them
    #[command(subcommand)]
    Shard(shard::Command),
    /// Move tables to another keyspace
    #[command(subcommand)]
    Tables(tables::Command),
    /// Manage replica sets: a primary and its replicas
    #[command(subcommand)]
    ReplicaSet(replica_set::Command),
    /// List, show and delete tablets: a mysqld with its agent
    #[command(subcommand)]
    Tablet(tablet::Command),
    /// Manage the users that log in to routers, and their rights
    #[command(subcommand)]
    User(user::Command),
    /// Prepare hosts for maintenance
    #[command(subcommand)]
    Host(host::Command),
    /// List, drain and exclude cells (availability zones)
    #[command(subcommand)]
    Cell(cell::Command),
    /// Move the primaries to a standby region, and take a lost region back
    #[command(subcommand)]
    Region(region::Command),
    /// Create, schedule and verify backups
    #[command(subcommand)]
    Backup(backup::Command),
    /// Restore a table, a keyspace, a tablet, a replica set or the whole cluster
    #[command(subcommand)]
    Restore(restore::Command),
    /// Show the binary log archive, which allows point-in-time recovery
    #[command(subcommand)]
    Archive(archive::Command),
    /// Manage the directories and S3 buckets that hold backups
    #[command(subcommand)]
    Store(store::Command),
    /// Vitess' name for `backup create`
    #[command(name = "BackupShard", alias = "Backup", hide = true)]
    BackupShard(backup::Create),
    /// Vitess' name for `backup list`
    #[command(name = "GetBackups", hide = true)]
    GetBackups(backup::Sets),
    /// Vitess' name for `backup delete`
    #[command(name = "RemoveBackup", hide = true)]
    RemoveBackup(backup::Delete),
    /// Vitess' name for `restore tablet`
    #[command(name = "RestoreFromBackup", hide = true)]
    RestoreFromBackup(restore::Tablet),
    /// Export, validate or watch the records that the coordinators store
    #[command(subcommand)]
    Topology(topology::Command),
    /// Show the audit log: decisions and changes, with their evidence
    Events(events::Arguments),
    /// Explain the last change of a replica set's primary, step by step
    Why(why::Arguments),
    /// Inspect unacknowledged transactions that were removed from a former primary
    #[command(subcommand)]
    Lost(lost::Command),
    /// List, commit or roll back prepared XA transactions
    #[command(subcommand)]
    Xa(xa::Command),
    /// Apply DDL to a keyspace
    #[command(subcommand)]
    Schema(schema::Command),
    /// Follow and steer online schema changes, the sharding of running keyspaces, and moves of shards
    #[command(subcommand)]
    Workflow(workflow::Command),
    /// Define how tables are sharded
    #[command(subcommand)]
    Vschema(vschema::Command),
    /// Manage the TLS certificates of programs and people
    Pki(pki::Arguments),
    /// Revoke a certificate, and list those that are connected or revoked
    #[command(subcommand)]
    Certificate(certificate::Command),
    /// Run SQL through a router
    Sql(sql::Arguments),
    /// Show statement statistics from the routers, or record a workload
    #[command(subcommand)]
    Queries(queries::Command),
    /// List or kill client sessions at the routers
    #[command(subcommand)]
    Session(session::Command),
    /// Print the completion script for a shell
    Completions(completions::Arguments),
    /// Print the version
    Version,
}

/// Runs one command.
pub async fn run(command: Command, global: &Global) -> anyhow::Result<()> {
    match command {
        Command::Status(arguments) => status::run(arguments, global).await,
        Command::Doctor(arguments) => doctor::run(arguments, global).await,
        Command::Hold(arguments) => hold::run(arguments, global).await,
        Command::SupportBundle(arguments) => support_bundle::run(arguments, global).await,
        Command::Top => Box::pin(top::run(global)).await,
        Command::Console(arguments) => console::run(arguments, global).await,
        Command::Certificate(command) => certificate::run(command, global).await,
        Command::Local(command) => local::run(command, global).await,
        Command::Cluster(command) => cluster::run(&command, global).await,
        Command::Coordinator(command) => coordinator::run(command, global).await,
        Command::Keyspace(command) => keyspace::run(command, global).await,
        Command::Shard(command) => shard::run(command, global).await,
        Command::Tables(command) => tables::run(command, global).await,
        Command::ReplicaSet(command) => replica_set::run(command, global).await,
        Command::Tablet(command) => tablet::run(command, global).await,
        Command::User(command) => user::run(command, global).await,
        Command::Host(command) => host::run(command, global).await,
        Command::Cell(command) => cell::run(command, global).await,
        Command::Region(command) => region::run(command, global).await,
        Command::Backup(command) => backup::run(command, global).await,
        Command::Restore(command) => restore::run(command, global).await,
        Command::Archive(command) => archive::run(command, global).await,
        Command::Store(command) => store::run(command, global).await,
        Command::BackupShard(it) => backup::run(backup::Command::Create(it), global).await,
        Command::GetBackups(it) => backup::run(backup::Command::List(it), global).await,
        Command::RemoveBackup(it) => backup::run(backup::Command::Delete(it), global).await,
        Command::RestoreFromBackup(it) => restore::run(restore::Command::Tablet(it), global).await,
        Command::Topology(command) => topology::run(command, global).await,
        Command::Events(arguments) => events::run(arguments, global).await,
        Command::Why(arguments) => why::run(arguments, global).await,
        Command::Lost(command) => lost::run(command, global).await,
        Command::Xa(command) => xa::run(command, global).await,
        Command::Schema(command) => schema::run(command, global).await,
        Command::Workflow(command) => workflow::run(command, global).await,
        Command::Vschema(command) => vschema::run(command, global).await,
        Command::Pki(arguments) => pki::run(arguments, global).await,
        Command::Sql(arguments) => sql::run(arguments, global).await,
        Command::Queries(command) => queries::run(command, global).await,
        Command::Session(command) => session::run(command, global).await,
        Command::Completions(arguments) => completions::run(&arguments),
        Command::Version => version::run(global),
    }
}

/// The output of a command that changes the topology: the revision of the change.
#[derive(Debug, Serialize)]
struct Written {
    revision: u64,
}
