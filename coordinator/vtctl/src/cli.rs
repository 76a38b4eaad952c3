//! The top-level command line parser, and the part of `--help` that lists exit codes and examples.

use clap::Parser;

use crate::{commands::Command, global::Global};

const EXIT_CODES: &str = "\
Exit codes:
  0  success
  1  failure
  2  invalid command line or value
  3  the named object does not exist
  4  refused: the object already exists, was changed concurrently, or the change is not allowed
  5  no coordinator (or router) could be reached in time

Examples:
  vtctl local up                          start a cluster of three tablets on this machine
  vtctl status                            show problems and how to fix them
  vtctl replica-set show main             show the primary, the ackers and replication lag
  vtctl keyspace create commerce --replica-set main
  vtctl schema apply --keyspace commerce schema.sql
  vtctl sql --keyspace commerce -e 'SELECT * FROM product'
  vtctl replica-set switchover main       make another tablet the primary
  vtctl why main                          explain the last change of primary
  vtctl events --follow";

/// The command-line tool for operating Vitrail.
///
/// Sends changes to the coordinators and shows the state of the cluster. `vtctl local` runs a complete cluster on this
/// machine.
#[derive(Debug, Parser)]
#[command(name = "vtctl", version, after_long_help = EXIT_CODES, propagate_version = false)]
pub struct Cli {
    #[command(flatten)]
    pub global: Global,
    #[command(subcommand)]
    pub command: Command,
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn the_command_line_definition_passes_claps_checks() {
        Cli::command().debug_assert();
    }

    const EXAMPLES: &[&str] = &[
        "local up --coordinators 1 --tablets 2",
        "--dir /x local status -o json",
        "local restart",
        "local write --keyspace commerce --seconds 5 --writers 2",
        "replica-set check main --last",
        "replica-set switchover main --to zone1-101",
        "replica-set create main --follow db1:3306 --source-user mover --dump shop.sql",
        "replica-set open main",
        "replica-set open main --replicate-back --router proxy:15306",
        "replica-set return main --source-password-file mover.password",
        "replica-set stay main",
        "replica-set forget main",
        "replica-set delete old",
        "keyspace create commerce --replica-set main --no-wait",
        "schema apply --keyspace commerce --sql SELECT",
        "vschema show commerce",
        "vschema check-lookups commerce --repair",
        "vschema check-references commerce --table rate --repair-from -40",
        "events --subject replica-set/main --follow",
        "why main --epoch 7 -o json",
        "lost list main",
        "store add nfs /mnt/b --key-file k --confirm 0123abcd",
        "backup schedule --at 03:00 --keep 7d --keep-monthly 12",
        "backup delete main-1",
        "RemoveBackup commerce/0 main-1",
        "Backup zone1-101 --allow-primary",
        "restore table shop.a shop.b --as side --find DROP --dry-run",
        "restore replica-set main --restore-to-timestamp 2026-01-31T13:30:00Z",
        "restore cluster --store /mnt/b",
        "lost list",
        "lost show zone1-100 3-uuid --transactions 5 --rows 10 -o json",
        "lost forget zone1-100 3-uuid --gtids uuid:5-7",
        "xa list main",
        "xa commit main order-17 --branch b1 --format 1",
        "xa rollback main 0x00ff",
        "user create app --grant read,write:commerce --grant read:* --max-connections 50",
        "user create app --password-file secret",
        "user password app",
        "user grant app read,write commerce",
        "user revoke app write *",
        "user limit app --max-connections 0",
        "user create app --certificate any",
        "user certificate app CN=app,O=Shop",
        "user certificate app none",
        "user list -o json",
        "user show app",
        "user drop app",
        "host drain db1.example --wait",
        "host undrain zone1-100",
        "cell drain zone2 --no-wait",
        "cell set zone1 --coordinator c1.example --coordinator c2.example:15100",
        "cluster balance --dry-run",
        "cell set zone1 --region east",
        "region failover --to west --accept-loss",
        "replica-set set main --prefer-cell zone1",
        "tablet delete zone1-103 --accept-loss",
        "backup export shop@replica shop.sql",
        "sql -e SELECT --timeout 3",
        "completions bash",
        "coordinator add db4:15100 --no-wait",
        "coordinator replace 2 db4:15100",
        "coordinator transfer --to 3",
        "coordinator backup topology.vtb --verify",
        "coordinator restore topology.vtb --to db1:15100",
        "pki --pki-dir /x init",
        "pki issue coordinator c1 --host db1 --host 10.0.0.1 --days 90",
        "pki rotate",
        "pki rotate agent zone1-100",
        "pki rotate --expire-within 30",
        "pki rotate ca --ca-cert a --ca-key b",
        "pki rotate finish",
        "pki show -o json",
        "certificate revoke pki/issued/operator-ann --reason stolen",
        "certificate list -o json",
        "console",
        "console revoke",
        "local up --plaintext",
    ];

    #[test]
    fn the_example_command_lines_parse() {
        for line in EXAMPLES {
            let words = std::iter::once("vtctl").chain(line.split(' '));
            if let Err(error) = Cli::try_parse_from(words) {
                panic!("{line}: {error}");
            }
        }
    }
}
