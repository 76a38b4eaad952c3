//! `vtctl support-bundle`: the answers of other commands in one archive. The admin API gives no secret, so the archive has none.

use std::{
    collections::BTreeSet, env, fs::File, os::unix::fs::OpenOptionsExt as _, path::PathBuf,
    process::Stdio,
};

use anyhow::Context as _;
use chrono::Utc;
use flate2::{Compression, write::GzEncoder};

use super::{replica_set, status};
use crate::{cli::Global, output, progress::Progress};

/// Each part is cut here.
const PART_BYTES_MAX: usize = 32 << 20;
/// Replica sets whose last change is told; those with findings come first.
const SETS_MAX: usize = 20;
const PARTS: [(&str, &str); 7] = [
    ("version.json", "version"),
    ("findings.json", "doctor"),
    ("coordinators.json", "coordinator status"),
    ("replica-sets.json", "replica-set list"),
    ("backups.json", "backup status"),
    ("topology.json", "topology export"),
    ("events.json", "events --limit 10000"),
];

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Where to write it [default: vitrail-support-TIME.tar.gz]
    file: Option<PathBuf>,
    /// Only say what it would hold
    #[arg(long)]
    list: bool,
}

pub async fn run(arguments: Arguments, global: &Global) -> anyhow::Result<()> {
    let mut client = global.client()?;
    let troubled = status::fetch(&mut client, None)
        .await?
        .findings
        .into_iter()
        .filter_map(|it| it.replica_set);
    let all = replica_set::fetch(&mut client, "")
        .await?
        .into_iter()
        .map(|it| it.name);
    let mut seen = BTreeSet::new();
    let sets = troubled
        .chain(all)
        .filter(|it| seen.insert(it.clone()))
        .take(SETS_MAX);
    let mut parts = Vec::from(PARTS.map(|(name, command)| [name.to_owned(), command.to_owned()]));
    parts.extend(sets.map(|set| [format!("why-{set}.json"), format!("why {set}")]));
    let default = || {
        Utc::now()
            .format("vitrail-support-%Y%m%dT%H%M%S.tar.gz")
            .to_string()
            .into()
    };
    let file = (!arguments.list).then(|| arguments.file.unwrap_or_else(default));
    if let Some(path) = &file {
        let created = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path);
        write(
            created.with_context(|| format!("create {}", path.display()))?,
            &parts,
            global,
        )
        .await?;
        output::note(&format!(
            "Wrote {}. It has no passwords, hashes or keys, and no logs of the hosts.\nIt names hosts, users and tables, and an error of MySQL may quote a value.",
            path.display()
        ));
    }
    let names = Vec::from_iter(parts.iter().map(|[name, _]| name));
    output::print(
        global.output,
        &serde_json::json!({ "file": file, "parts": names }),
        |_| output::table(["PART", "COMMAND"], parts.clone()),
    )
}

async fn write(file: File, parts: &[[String; 2]], global: &Global) -> anyhow::Result<()> {
    let (addresses, tls) = global.reach()?;
    let (mut archive, mut progress) = (
        tar::Builder::new(GzEncoder::new(file, Compression::default())),
        Progress::quietly(),
    );
    for [name, words] in parts {
        progress.count(&format!("vtctl {words}"));
        let mut command = tokio::process::Command::new(env::current_exe()?);
        command
            .args(words.split(' '))
            .args(["-o", "json", "--coordinators", &addresses.join(",")]);
        command.envs(
            tls.as_ref()
                .and_then(|it| Some(("VT_TLS_DIR", it.ca.parent()?))),
        );
        let said = command.stdin(Stdio::null()).output().await?;
        // What fails is news too.
        let mut bytes = if said.stdout.is_empty() {
            said.stderr
        } else {
            said.stdout
        };
        bytes.truncate(PART_BYTES_MAX);
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(Utc::now().timestamp().unsigned_abs());
        archive.append_data(
            &mut header,
            format!("vitrail-support/{name}"),
            bytes.as_slice(),
        )?;
    }
    Ok(archive.into_inner()?.finish()?.sync_all()?)
}
