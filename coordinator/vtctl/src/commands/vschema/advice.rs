//! `vtctl vschema suggest` and `check`: read the tables and a recording, and print what the advisor finds.

use std::{
    fs::File,
    io::Read as _,
    path::{Path, PathBuf},
};

use vt_advisor::{Cluster, Recording, Schema};
use vt_vschema::Keyspace;

use super::tables;
use crate::{
    failure::{Failure, Kind},
    global::Global,
    keyspace_argument::{KeyspaceArgument, with_file},
    login::{self, LoginArguments},
    output::{self, Format},
    progress::Progress,
    views::advice,
};

#[derive(Debug, clap::Args)]
struct Inputs {
    /// A file that `vtctl queries record` has written
    #[arg(long, value_name = "FILE")]
    load: PathBuf,
    /// The number of shards
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u16).range(2..=256))]
    shards: u16,
    /// The number of replica sets that the shards will be on in the end [default: 4, or one for each shard]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    sets: Option<u16>,
    /// The router through which the tables are read, as host:port [default: the one in the option file]
    #[arg(long, value_name = "ADDRESS")]
    router: Option<String>,
    #[command(flatten)]
    login: LoginArguments,
}

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Example:
  vtctl queries record shop --for 1h shop.load
  vtctl vschema suggest shop --load shop.load > vschema.json")]
pub struct Suggest {
    #[command(flatten)]
    keyspace: KeyspaceArgument,
    #[command(flatten)]
    inputs: Inputs,
    /// Also shard tables that are used by routines which the recording never calls. Calls of those are then refused
    #[arg(long)]
    disable_unused_routines: bool,
}

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  vtctl vschema check shop vschema.json --load shop.load")]
pub struct Check {
    /// The keyspace, or the file if --keyspace is given
    #[arg(value_name = "KEYSPACE")]
    first: PathBuf,
    /// The vschema as a JSON file, or - for standard input
    file: Option<PathBuf>,
    /// The keyspace, instead of the positional argument
    #[arg(long)]
    keyspace: Option<String>,
    #[command(flatten)]
    inputs: Inputs,
}

/// Reads a recording up to its size limit. The read itself is limited too, because a pipe reports no size.
fn read_bounded(path: &Path) -> anyhow::Result<String> {
    let (file, limit) = (File::open(path)?, Recording::FILE_BYTES_MAX as u64);
    let (size, mut bytes) = (file.metadata()?.len(), Vec::new());
    let fits = size <= limit && file.take(limit + 1).read_to_end(&mut bytes)? as u64 <= limit;
    anyhow::ensure!(fits, "it has more than {} MiB", limit >> 20);
    String::from_utf8(bytes).map_err(|_| anyhow::anyhow!("it is not a recording: it is not UTF-8"))
}

pub fn read_recording(path: &Path) -> Result<Recording, Failure> {
    let recording = read_bounded(path)
        .map_err(|it| it.to_string())
        .and_then(|text| Recording::parse(&text));
    recording.map_err(|why| {
        Failure::new(
            Kind::Usage,
            format!("cannot read {}: {why}", path.display()),
        )
        .next("`vtctl queries record` writes such a file")
    })
}

impl Inputs {
    async fn read(
        &self,
        keyspace: &str,
        global: &Global,
    ) -> anyhow::Result<(Schema, Recording, Cluster)> {
        let (shards, sets) = (self.shards, self.sets.unwrap_or(self.shards.min(4)));
        if sets > shards {
            let message = format!("{shards} shards cannot fill {sets} replica sets");
            return Err(Failure::new(Kind::Usage, message).into());
        }
        let recording = read_recording(&self.load)?;
        if recording.keyspace != keyspace {
            output::note(&format!(
                "warning: the recording is of keyspace {}",
                recording.keyspace
            ));
        }
        let login = login::login(&self.login, self.router.as_deref(), global)?;
        let schema = tables::read(&login, keyspace).await?;
        if schema.tables.is_empty() {
            return Err(
                Failure::new(Kind::Refused, format!("keyspace {keyspace} has no tables")).into(),
            );
        }
        let cluster = Cluster {
            shards: shards.into(),
            sets: sets.into(),
        };
        Ok((schema, recording, cluster))
    }
}

pub async fn suggest(arguments: Suggest, global: &Global) -> anyhow::Result<()> {
    let (mut schema, recording, cluster) = arguments
        .inputs
        .read(&arguments.keyspace.name()?, global)
        .await?;
    if arguments.disable_unused_routines {
        schema.dispensable_routines = vt_advisor::unused_routines(&schema, &recording);
    }
    let mut progress = Progress::quietly();
    let mut show =
        |done, all| progress.count(&format!("trying sharding key {} of {all}", done + 1));
    let found =
        vt_advisor::suggest(&schema, &recording, cluster, &mut show).map_err(anyhow::Error::msg)?;
    drop(progress);
    for name in found
        .iter()
        .take(1)
        .flat_map(|it| it.vschema.routines.keys())
    {
        output::note(&format!("warning: calls of routine {name} will be refused"));
    }
    match (global.output, found.first()) {
        (Format::Table, Some(best)) => {
            output::note(&advice::suggestions(&found));
            output::print_text(&serde_json::to_string_pretty(&best.vschema)?)
        }
        _ => output::print(Format::Json, &found, |_| String::new()),
    }
}

pub async fn check(arguments: Check, global: &Global) -> anyhow::Result<()> {
    let (keyspace, file) = with_file(arguments.first, arguments.file, arguments.keyspace)?;
    let file = file.display().to_string();
    let refuse =
        |why: String| Failure::new(Kind::Usage, format!("{file}: {why}")).next(super::EXAMPLE);
    let vschema = Keyspace::parse(&super::read_text(&file)?)
        .map_err(|all| refuse(Vec::from_iter(all.iter().map(ToString::to_string)).join("; ")))?
        .document;
    if !vschema.sharded {
        return Err(refuse("it does not say \"sharded\": true".to_owned()).into());
    }
    let (schema, recording, cluster) = arguments.inputs.read(&keyspace, global).await?;
    let report = vt_advisor::check(&schema, &recording, vschema, cluster).map_err(refuse)?;
    output::print(global.output, &report, advice::report)?;
    match (
        report.refused.len(),
        report.problems.len() + report.obstacles.len(),
    ) {
        (0, 0) => Ok(()),
        (refused, problems) => {
            let message = format!(
                "the check failed; refused statements: {refused}, problems of the vschema: {problems}"
            );
            Err(Failure::new(Kind::Refused, message).into())
        }
    }
}
