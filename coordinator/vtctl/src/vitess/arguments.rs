//! The subset of `vtctldclient`'s command line that vtctl accepts. Unsupported options that would change a result are
//! not declared, so they are refused.

use std::ffi::OsString;

use clap::{
    ArgAction, Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand,
    builder::BoolishValueParser,
};

/// Vitess' commands for moving data, run by Vitrail.
#[derive(Debug, Parser)]
#[command(name = "vtctldclient", args_override_self = true)]
pub struct VitessCli {
    /// The coordinators, as host:port,host:port
    #[arg(long, global = true, alias = "coordinators")]
    pub server: Option<OsString>,
    /// The directory of the local cluster
    #[arg(long, global = true)]
    pub dir: Option<OsString>,
    /// The directory with certificate.pem, key.pem and ca.pem
    #[arg(long, global = true)]
    pub tls_dir: Option<OsString>,
    #[command(subcommand)]
    pub command: Command,
}

impl VitessCli {
    pub fn read(
        words: impl IntoIterator<Item: Into<OsString> + Clone>,
    ) -> Result<Self, clap::Error> {
        Self::from_arg_matches(&with_switch_values(Self::command()).try_get_matches_from(words)?)
    }
}

/// Lets every switch be written as `--flag=true` or `--flag=false`, as Go programs allow.
fn with_switch_values(command: clap::Command) -> clap::Command {
    command
        .mut_args(|arg| match arg.get_action() {
            ArgAction::SetTrue => {
                let default = if arg.get_id() == "auto_start" {
                    "true"
                } else {
                    "false"
                };
                arg.action(ArgAction::Set)
                    .value_parser(BoolishValueParser::new())
                    .num_args(0..=1)
                    .require_equals(true)
                    .default_missing_value("true")
                    .default_value(default)
            }
            _ => arg,
        })
        .mut_subcommands(with_switch_values)
}

#[derive(Debug, Subcommand)]
#[command(rename_all = "verbatim")]
pub enum Command {
    /// Create an unsharded keyspace, on the replica set of the same name or on one without shards
    CreateKeyspace {
        name: String,
        #[arg(long = "sidecar-db-name", hide = true)]
        _sidecar: Option<String>,
        #[arg(long = "durability-policy", hide = true)]
        _durability: Option<String>,
    },
    /// Show a keyspace
    GetKeyspace { name: String },
    /// Run DDL
    ApplySchema {
        keyspace: String,
        #[arg(long = "sql-file", required_unless_present = "sql")]
        file: Option<String>,
        #[arg(long = "sql")]
        sql: Option<String>,
    },
    /// Replace a vschema
    ApplyVSchema {
        keyspace: String,
        #[arg(long = "vschema-file")]
        file: String,
    },
    /// List the tablets of each shard
    GetTablets {
        #[arg(long = "keyspace", short = 'k')]
        keyspace: Option<String>,
        #[arg(
            long = "shard",
            short = 's',
            allow_hyphen_values = true,
            requires = "keyspace"
        )]
        shard: Option<String>,
    },
    /// Show a shard's primary
    GetShard { shard: String },
    /// Show whether a tablet accepts writes
    GetFullStatus { alias: String },
    /// Succeed if the shards are gone, as they are after `Reshard complete`
    DeleteShards {
        #[arg(required = true)]
        shards: Vec<String>,
        #[arg(long = "force", short = 'f', hide = true)]
        _force: bool,
        #[arg(long = "recursive", short = 'r', hide = true)]
        _recursive: bool,
    },
    /// Move tables to another keyspace
    #[command(alias = "movetables")]
    MoveTables(Named<MoveTables>),
    /// Split or merge shards on their replica set
    #[command(alias = "reshard")]
    Reshard(Named<Reshard>),
    /// Compare the old and new tables of a workflow
    #[command(alias = "vdiff")]
    VDiff(Named<Diff>),
    /// List, show, pause or delete workflows
    #[command(alias = "workflow")]
    Workflow(Named<Workflow>),
}

#[derive(Debug, Args)]
pub struct Named<A: Subcommand> {
    /// The name of the workflow
    #[arg(long, short, global = true)]
    pub workflow: Option<String>,
    /// The keyspace that gets the data
    #[arg(long = "target-keyspace", short, global = true, alias = "keyspace")]
    pub keyspace: Option<String>,
    #[arg(long = "format", global = true, hide = true)]
    _format: Option<String>,
    #[command(subcommand)]
    pub action: A,
}

/// Options of `create`. Those with an underscore are ignored, because they only tune how Vitess copies rows.
#[derive(Debug, Args)]
pub struct CopyOptions {
    #[arg(long, hide = true)]
    pub auto_start: bool,
    #[arg(long = "cells", hide = true)]
    _cells: Option<String>,
    #[arg(long = "tablet-types", hide = true)]
    _tablet_types: Option<String>,
    #[arg(long = "defer-secondary-keys", hide = true)]
    _defer_secondary_keys: bool,
    #[arg(long = "all-cells", hide = true)]
    _all_cells: bool,
    #[arg(long = "tablet-types-in-preference-order", hide = true)]
    _tablet_types_in_preference_order: bool,
    #[arg(long = "atomic-copy", hide = true)]
    _atomic_copy: bool,
    #[arg(long = "skip-schema-copy", hide = true)]
    _skip_schema_copy: bool,
}

#[derive(Debug, Subcommand)]
pub enum MoveTables {
    /// Start the copy
    #[command(alias = "Create")]
    Create {
        #[arg(long)]
        source_keyspace: String,
        #[arg(
            long,
            value_delimiter = ',',
            required_unless_present = "all_tables",
            conflicts_with = "all_tables"
        )]
        tables: Vec<String>,
        #[arg(long)]
        all_tables: bool,
        #[arg(long, value_delimiter = ',')]
        exclude_tables: Vec<String>,
        #[command(flatten)]
        options: CopyOptions,
    },
    #[command(flatten)]
    Step(WorkflowCommand),
}

#[derive(Debug, Subcommand)]
pub enum Reshard {
    /// Start the copy
    #[command(alias = "Create")]
    Create {
        #[arg(
            long,
            required = true,
            value_delimiter = ',',
            allow_hyphen_values = true
        )]
        source_shards: Vec<String>,
        #[arg(long, allow_hyphen_values = true)]
        target_shards: String,
        #[command(flatten)]
        options: CopyOptions,
    },
    #[command(flatten)]
    Step(WorkflowCommand),
}

#[derive(Debug, Subcommand)]
pub enum WorkflowCommand {
    /// Switch reads and writes together, if the tablet types include the primary
    #[command(name = "switchtraffic", alias = "SwitchTraffic")]
    Switch(Traffic),
    /// Switch them back
    #[command(name = "reversetraffic", alias = "ReverseTraffic")]
    Reverse(Traffic),
    /// Drop the old tables
    #[command(alias = "Complete")]
    Complete {
        /// Only show the workflow
        #[arg(long)]
        dry_run: bool,
    },
    /// Drop the new tables
    #[command(alias = "Cancel")]
    Cancel,
    /// Show the workflow
    #[command(aliases = ["Show", "status", "Status", "progress", "Progress"])]
    Show,
}

#[derive(Debug, Args)]
pub struct Traffic {
    #[arg(long, value_delimiter = ',', default_value = "primary")]
    pub tablet_types: Vec<String>,
    /// Only show the workflow
    #[arg(long)]
    pub dry_run: bool,
    #[arg(long = "timeout", hide = true)]
    _timeout: Option<String>,
    #[arg(long = "max-replication-lag-allowed", hide = true)]
    _lag: Option<String>,
    #[arg(long = "enable-reverse-replication", hide = true)]
    _reverse: bool,
}

#[derive(Debug, Subcommand)]
pub enum Diff {
    /// Compare the tables, and wait for the result
    #[command(alias = "Create")]
    Create {
        #[arg(long = "wait", hide = true)]
        _wait: bool,
    },
    /// Show the last result
    #[command(alias = "Show")]
    Show {
        #[arg(value_name = "last")]
        _which: Option<String>,
    },
}

#[derive(Debug, Subcommand)]
pub enum Workflow {
    /// List the unfinished workflows of the keyspace
    #[command(alias = "List")]
    List,
    /// Show one
    #[command(alias = "Show")]
    Show,
    /// Go on copying
    #[command(alias = "Start")]
    Start,
    /// Copy no further rows
    #[command(alias = "Stop")]
    Stop,
    /// Cancel it
    #[command(alias = "Delete")]
    Delete,
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    #[test]
    fn the_vtctldclient_argument_definitions_pass_claps_checks() {
        super::with_switch_values(super::VitessCli::command()).debug_assert();
    }
}
