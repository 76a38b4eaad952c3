//! Translates a Vitess command into the arguments of a vtctl command. It does no I/O.

use clap::Subcommand;

use super::arguments::{
    Command, CopyOptions, Diff, MoveTables, Named, Reshard, Traffic, Workflow, WorkflowCommand,
};
use crate::{
    failure::{Failure, Kind},
    output,
};

/// The arguments for vtctl, or `None` if the module `show` must query the coordinators instead.
type Words = Result<Option<Vec<String>>, Failure>;

fn of(words: &[&str], more: impl IntoIterator<Item = String>) -> Words {
    Ok(Some(
        words
            .iter()
            .map(|it| (*it).to_owned())
            .chain(more)
            .collect(),
    ))
}

impl<A: Subcommand> Named<A> {
    pub fn name(&self) -> Result<&str, Failure> {
        self.workflow
            .as_deref()
            .ok_or_else(|| Failure::new(Kind::Usage, "--workflow is required"))
    }

    fn target(&self) -> Result<&str, Failure> {
        self.keyspace
            .as_deref()
            .ok_or_else(|| Failure::new(Kind::Usage, "--target-keyspace is required"))
    }

    /// Starts a workflow. As in Vitess, the command returns at once, and traffic is switched only on request.
    fn start(
        &self,
        words: &[&str],
        copy: &CopyOptions,
        more: impl IntoIterator<Item = String>,
    ) -> Words {
        if !copy.auto_start {
            return Err(Failure::new(
                Kind::Usage,
                "--auto-start=false is not supported: leave it out, and pause the copy with `Workflow stop`",
            ));
        }
        let options = ["--postpone", "--no-wait", "--name", self.name()?, "--"];
        of(&[words, &options].concat(), more)
    }

    fn step(&self, step: &WorkflowCommand) -> Words {
        let (verb, traffic) = match step {
            WorkflowCommand::Switch(traffic) => ("switch", Some(traffic)),
            WorkflowCommand::Reverse(traffic) => ("back", Some(traffic)),
            WorkflowCommand::Complete { dry_run: true } => {
                return of(&["workflow", "show", self.name()?], []);
            }
            WorkflowCommand::Complete { .. } => ("complete", None),
            WorkflowCommand::Cancel => ("cancel", None),
            WorkflowCommand::Show => return Ok(None),
        };
        match traffic {
            Some(Traffic { dry_run: true, .. }) => of(&["workflow", "show", self.name()?], []),
            Some(it)
                if !it
                    .tablet_types
                    .iter()
                    .any(|it| it.eq_ignore_ascii_case("primary")) =>
            {
                output::note(
                    "nothing was switched yet: Vitrail switches the reads on replicas together with the primary's traffic",
                );
                of(&["workflow", "show", self.name()?], [])
            }
            _ => of(&["workflow", verb, self.name()?], []),
        }
    }
}

fn move_tables(named: &Named<MoveTables>) -> Words {
    match &named.action {
        MoveTables::Create {
            source_keyspace,
            tables,
            all_tables,
            exclude_tables,
            options,
        } => {
            let words = [
                "tables",
                "move",
                "--from",
                source_keyspace,
                "--to",
                named.target()?,
                "--all",
            ];
            if *all_tables {
                named.start(&words, options, exclude_tables.clone())
            } else {
                named.start(
                    &words[..6],
                    options,
                    tables
                        .iter()
                        .filter(|it| !exclude_tables.contains(it))
                        .cloned(),
                )
            }
        }
        MoveTables::Step(step) => named.step(step),
    }
}

pub fn words(command: &Command) -> Words {
    match command {
        Command::ApplySchema {
            keyspace,
            file,
            sql,
        } => {
            let input = sql
                .as_ref()
                .map(|it| format!("--sql={it}"))
                .or(file.clone());
            of(&["schema", "apply", "--keyspace", keyspace], input)
        }
        Command::ApplyVSchema { keyspace, file } => of(
            &[
                "vschema",
                "apply",
                "--replace",
                "--keyspace",
                keyspace,
                file,
            ],
            [],
        ),
        Command::MoveTables(named) => move_tables(named),
        Command::Reshard(named) => match &named.action {
            Reshard::Create {
                source_shards,
                target_shards,
                options,
            } => {
                let (keyspace, into) = (
                    named.target()?,
                    if target_shards == "0" {
                        "-"
                    } else {
                        target_shards
                    },
                );
                let shards = source_shards.iter().map(|it| format!("{keyspace}/{it}"));
                named.start(
                    &["shard", "split", &format!("--into={into}")],
                    options,
                    shards,
                )
            }
            Reshard::Step(step) => named.step(step),
        },
        Command::VDiff(named) if matches!(named.action, Diff::Create { .. }) => {
            of(&["workflow", "diff", named.name()?], [])
        }
        Command::Workflow(named) => match named.action {
            Workflow::Start => of(&["workflow", "pace", named.name()?, "normal"], []),
            Workflow::Stop => of(&["workflow", "pace", named.name()?, "paused"], []),
            Workflow::Delete => of(&["workflow", "cancel", named.name()?], []),
            Workflow::List | Workflow::Show => Ok(None),
        },
        _ => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::{cli::Cli, vitess::arguments::VitessCli};

    #[test]
    fn commands_of_vitess_become_commands_of_vtctl() {
        for (theirs, ours) in [
            (
                "MoveTables --workflow w --target-keyspace b create --source-keyspace a --tables x,y --all-cells --atomic-copy",
                "tables move --from a --to b --postpone --no-wait --name w -- x y",
            ),
            (
                "movetables Create -w w -k b --source-keyspace a --all-tables --exclude-tables z",
                "tables move --from a --to b --all --postpone --no-wait --name w -- z",
            ),
            (
                "Reshard --workflow w --target-keyspace b create --source-shards 0 --target-shards -80,80-",
                "shard split --into=-80,80- --postpone --no-wait --name w -- b/0",
            ),
            ("Reshard --workflow w SwitchTraffic", "workflow switch w"),
            (
                "Reshard -w w switchtraffic --dry-run=false --enable-reverse-replication=true",
                "workflow switch w",
            ),
            ("MoveTables -w w complete --dry-run", "workflow show w"),
            (
                "MoveTables -w w -k b create --source-keyspace a --all-tables=true --defer-secondary-keys=false --auto-start --all-cells --all-cells",
                "tables move --from a --to b --all --postpone --no-wait --name w --",
            ),
            (
                "Reshard --workflow w switchtraffic --tablet-types rdonly,replica",
                "workflow show w",
            ),
            (
                "MoveTables --workflow w reversetraffic --tablet-types PRIMARY",
                "workflow back w",
            ),
            (
                "Workflow --keyspace=b stop --workflow=w",
                "workflow pace w paused",
            ),
        ] {
            let parsed = VitessCli::read(format!("vtctldclient {theirs}").split(' ')).unwrap();
            assert_eq!(words(&parsed.command).unwrap().unwrap().join(" "), ours);
            Cli::try_parse_from(format!("vtctl {ours}").split(' ')).unwrap();
        }
        let keeps = "vtctldclient MoveTables --workflow w complete --keep-data";
        assert!(VitessCli::read(keeps.split(' ')).is_err());
        let waits = "vtctldclient Reshard -w w -k b create --source-shards 0 --target-shards -80,80- --auto-start=false";
        let refusal = words(&VitessCli::read(waits.split(' ')).unwrap().command).unwrap_err();
        assert!(refusal.to_string().contains("--auto-start=false"));
    }
}
