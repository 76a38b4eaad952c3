//! The tree of commands: one file each.

use clap::Subcommand;
use serde::Serialize;

use crate::global::Global;

pub mod archive;
pub mod backup;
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
pub mod replica_set;
pub mod restore;
pub mod schema;
pub mod session;
pub mod sql;
pub mod status;
pub mod store;
pub mod support_bundle;
pub mod tablet;
pub mod top;
pub mod topology;
pub mod user;
pub mod version;
pub mod vschema;
pub mod why;
pub mod xa;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Is anything wrong, and what to do; exit code 1 if somebody is needed
    Status(status::Arguments),
    /// Check the hosts, then list every finding with its id; exit code 1 if one is severe
    Doctor(doctor::Arguments),
    /// Replica sets, the most costly statements, and sessions that block or are old, live
    ///
    /// Keys: q quits, s sorts the statements, / filters, k ends a session after a question. A pipe gets one screen as plain text.
    Top,
    /// Print a link that signs you in to the web console
    Console,
    /// Pause the failovers of a replica set for a while
    Hold(hold::Arguments),
    /// Write the state of the cluster and its logs into one archive, without secrets
    SupportBundle(support_bundle::Arguments),
    /// Run a whole cluster on this machine
    #[command(subcommand)]
    Local(local::Command),
    /// The coordinators
    #[command(subcommand)]
    Cluster(cluster::Command),
    /// Members of the coordinators' group: add, remove, replace; back up and restore the topology
    #[command(subcommand)]
    Coordinator(coordinator::Command),
    /// Logical databases
    #[command(subcommand)]
    Keyspace(keyspace::Command),
    /// The tablets that replicate from one primary
    #[command(subcommand)]
    ReplicaSet(replica_set::Command),
    /// The mysqld servers and their agents
    #[command(subcommand)]
    Tablet(tablet::Command),
    /// Who may log in to routers, and what each may do
    #[command(subcommand)]
    User(user::Command),
    /// Hosts that are to be maintained
    #[command(subcommand)]
    Host(host::Command),
    /// Copies of the rows: make, schedule, verify
    #[command(subcommand)]
    Backup(backup::Command),
    /// Bring back a table, a keyspace, a tablet, a replica set or the whole cluster
    #[command(subcommand)]
    Restore(restore::Command),
    /// The archive of the binary log, which reaches every moment between backups
    #[command(subcommand)]
    Archive(archive::Command),
    /// Folders and buckets that hold backups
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
    /// All records: as a document, checked, as they change
    #[command(subcommand)]
    Topology(topology::Command),
    /// What was decided, about whom, on what evidence
    Events(events::Arguments),
    /// Why a replica set is as it is: its last change of primary, step by step
    Why(why::Arguments),
    /// Transactions that nobody acknowledged and that a returning primary had to give up
    #[command(subcommand)]
    Lost(lost::Command),
    /// Transactions that XA PREPARE has left behind: see them, and end them
    #[command(subcommand)]
    Xa(xa::Command),
    /// Change tables: DDL for a keyspace
    #[command(subcommand)]
    Schema(schema::Command),
    /// How tables are sharded
    #[command(subcommand)]
    Vschema(vschema::Command),
    /// Certificates of the programs and of people
    Pki(pki::Arguments),
    /// Run SQL through a router
    Sql(sql::Arguments),
    /// What runs at routers: kinds of statements, how often, how long
    #[command(subcommand)]
    Queries(queries::Command),
    /// Who is connected to routers, and what each session holds
    #[command(subcommand)]
    Session(session::Command),
    /// Print the completions of a shell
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
        Command::Top => top::run(global).await,
        Command::Console => console::run(global).await,
        Command::Local(command) => local::run(command, global).await,
        Command::Cluster(command) => cluster::run(&command, global).await,
        Command::Coordinator(command) => coordinator::run(command, global).await,
        Command::Keyspace(command) => keyspace::run(command, global).await,
        Command::ReplicaSet(command) => replica_set::run(command, global).await,
        Command::Tablet(command) => tablet::run(command, global).await,
        Command::User(command) => user::run(command, global).await,
        Command::Host(command) => host::run(command, global).await,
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
        Command::Vschema(command) => vschema::run(command, global).await,
        Command::Pki(arguments) => pki::run(arguments, global).await,
        Command::Sql(arguments) => sql::run(arguments, global).await,
        Command::Queries(command) => queries::run(command, global).await,
        Command::Session(command) => session::run(command, global).await,
        Command::Completions(arguments) => completions::run(&arguments),
        Command::Version => version::run(global),
    }
}

/// What a write answers.
#[derive(Debug, Serialize)]
struct Written {
    revision: u64,
}
