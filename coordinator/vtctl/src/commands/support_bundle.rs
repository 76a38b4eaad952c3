//! `vtctl support-bundle`: collects the output of other commands and the logs into one archive. Neither the admin API
//! nor the logs contain secrets.

use std::{
    collections::BTreeSet,
    env,
    fs::File,
    io::{Read as _, Seek as _, SeekFrom},
    os::unix::fs::OpenOptionsExt as _,
    path::PathBuf,
    process::Stdio,
    time::Duration,
};

use anyhow::Context as _;
use chrono::Utc;
use flate2::{Compression, write::GzEncoder};
use tokio::{process::Command, time::timeout};
use vt_proto::{
    log_tail,
    wire::{GetLogsRequest, LogFile},
};

use super::{coordinator, status};
use crate::{
    client::{Client, OnCallClient},
    fetch::fetch_sets,
    global::Global,
    local::cluster::Cluster,
    output,
    progress::Progress,
    views::status::worst,
};

/// The size limit for all parts of the bundle together, before compression.
const BYTES_MAX: usize = 200 << 20;
/// Each part of the bundle is truncated to this size.
const PART_BYTES_MAX: usize = 32 << 20;
/// The most replica sets whose last change of primary is included. Those with findings (problems) come first.
const SETS_MAX: usize = 20;
/// The most tablets whose logs are included. Tablets of replica sets with findings come first.
const TABLETS_MAX: usize = 30;
/// The timeout for fetching one coordinator's log, or the systemd journal.
const LOG_TIMEOUT: Duration = Duration::from_secs(5);
const PARTS: [(&str, &str); 8] = [
    ("version.json", "version"),
    ("findings.json", "doctor"),
    ("coordinators.json", "coordinator status"),
    ("replica-sets.json", "replica-set list"),
    ("tablets.json", "tablet list"),
    ("backups.json", "backup status"),
    ("topology.json", "topology export"),
    ("events.json", "events --limit 10000"),
];

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// The archive to write [default: vitrail-support-TIME.tar.gz]
    file: Option<PathBuf>,
    /// Only list what the archive would contain
    #[arg(long)]
    list: bool,
}

/// Where a part comes from.
enum Source {
    Vtctl(String),
    /// The coordinator at this address.
    Coordinator(String),
    Tablet(String),
    /// A log file of the local cluster. It also covers earlier runs of the process.
    File(PathBuf),
    Journal,
}

impl Source {
    fn text(&self) -> String {
        match self {
            Self::Vtctl(words) => format!("vtctl {words}"),
            Self::Coordinator(_) => "the coordinator's log and metrics".to_owned(),
            Self::Tablet(_) => "logs of agent, guard and mysqld; metrics; configuration".to_owned(),
            Self::File(_) => "the log file of the local cluster".to_owned(),
            Self::Journal => "the journal of Vitrail's units on this machine".to_owned(),
        }
    }
}

pub async fn run(arguments: Arguments, global: &Global) -> anyhow::Result<()> {
    let parts = parts(global).await?;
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
            created.with_context(|| format!("cannot create {}", path.display()))?,
            &parts,
            global,
        )
        .await?;
        output::note(&format!(
            "Wrote {}. It has no passwords, hashes or keys.\nIt contains names of hosts, users and tables, and a MySQL error message may quote a value.",
            path.display()
        ));
    }
    let names = Vec::from_iter(parts.iter().map(|(name, _)| name));
    let rows = parts
        .iter()
        .map(|(name, source)| [name.clone(), source.text()]);
    output::print(
        global.output,
        &serde_json::json!({ "file": file, "parts": names }),
        |_| output::table(["PART", "CONTENTS"], rows),
    )
}

async fn parts(global: &Global) -> anyhow::Result<Vec<(String, Source)>> {
    let mut client = global.client()?;
    let findings = status::fetch(&mut client, None).await?.findings;
    let troubled = BTreeSet::from_iter(
        findings
            .iter()
            .filter(|it| worst([*it]).is_some())
            .map(|it| &it.replica_set),
    );
    let mut sets = fetch_sets(&mut client, "").await?;
    sets.sort_by_key(|it| !troubled.contains(&it.name));
    let vtctl = |(name, words): (&str, &str)| (name.to_owned(), Source::Vtctl(words.to_owned()));
    let mut parts = Vec::from(PARTS.map(vtctl));
    for set in sets.iter().take(SETS_MAX).map(|it| &it.name) {
        parts.push(vtctl((&format!("why-{set}.json"), &format!("why {set}"))));
    }
    for member in coordinator::group(&mut client, true).await?.members {
        parts.push((
            format!("coordinator-{}/", member.id),
            Source::Coordinator(member.address),
        ));
    }
    for tablet in sets.iter().flat_map(|it| &it.tablets).take(TABLETS_MAX) {
        parts.push((
            format!("{}/", tablet.alias),
            Source::Tablet(tablet.alias.clone()),
        ));
    }
    let local = global
        .is_local()
        .then(|| Cluster::load(&global.local_dir()?));
    match local.transpose()?.flatten() {
        Some(cluster) => parts.extend(cluster.members().iter().map(|it| {
            (
                format!("local/{}.log", it.name),
                Source::File(cluster.log_file(it)),
            )
        })),
        None => parts.push(("journal.log".to_owned(), Source::Journal)),
    }
    Ok(parts)
}

async fn write(file: File, parts: &[(String, Source)], global: &Global) -> anyhow::Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
    let (mut progress, mut room) = (Progress::quietly(), BYTES_MAX);
    for (name, source) in parts {
        progress.count(name);
        // A failure is recorded in the bundle too.
        let files = fetch(source, global).await.unwrap_or_else(|error| {
            output::note(&format!("{name} is missing: {error:#}"));
            let name = if name.ends_with('/') {
                "missing"
            } else {
                ".missing"
            };
            vec![LogFile {
                name: name.to_owned(),
                text: format!("{error:#}\n").into_bytes(),
            }]
        });
        for mut file in files {
            file.text.truncate(PART_BYTES_MAX.min(room));
            room -= file.text.len();
            let mut header = tar::Header::new_gnu();
            header.set_size(file.text.len() as u64);
            header.set_mode(0o600);
            header.set_mtime(Utc::now().timestamp().unsigned_abs());
            let path = format!("vitrail-support/{name}{}", file.name.replace('/', "_"));
            archive.append_data(&mut header, path, file.text.as_slice())?;
        }
    }
    Ok(archive.into_inner()?.finish()?.sync_all()?)
}

/// Fetches the files of one part of the bundle. If the part is a single file, that file's name is empty.
async fn fetch(source: &Source, global: &Global) -> anyhow::Result<Vec<LogFile>> {
    let (addresses, tls) = global.reach()?;
    let text = match source {
        Source::Coordinator(address) => {
            return logs(Client::new(vec![address.clone()], tls, LOG_TIMEOUT), "").await;
        }
        Source::Tablet(alias) => {
            return logs(global.client()?.patient(3 * LOG_TIMEOUT), alias).await;
        }
        Source::File(path) => {
            let mut file =
                File::open(path).with_context(|| format!("cannot open {}", path.display()))?;
            let start = file
                .metadata()?
                .len()
                .saturating_sub(log_tail::BYTES_MAX as u64);
            file.seek(SeekFrom::Start(start))?;
            let mut text = Vec::new();
            file.read_to_end(&mut text)?;
            text
        }
        Source::Journal => {
            let mut command = Command::new("journalctl");
            command.args([
                "--unit=vt-*",
                "--lines=20000",
                "--output=short-iso-precise",
                "--no-pager",
            ]);
            timeout(LOG_TIMEOUT, said(&mut command))
                .await?
                .context("cannot run journalctl")?
        }
        Source::Vtctl(words) => {
            let mut command = Command::new(env::current_exe()?);
            command
                .args(words.split(' '))
                .args(["-o", "json", "--coordinators", &addresses.join(",")])
                .envs(
                    tls.as_ref()
                        .and_then(|it| Some(("VT_TLS_DIR", it.ca.parent()?))),
                );
            said(&mut command).await?
        }
    };
    Ok(vec![LogFile {
        name: String::new(),
        text,
    }])
}

async fn logs(mut client: Client, tablet: &str) -> anyhow::Result<Vec<LogFile>> {
    let request = GetLogsRequest {
        tablet: tablet.to_owned(),
    };
    let answer = client.call(request, OnCallClient::get_logs);
    Ok(answer.await?.logs)
}

/// Runs a command, and returns its stdout, or its stderr if stdout is empty.
async fn said(command: &mut Command) -> std::io::Result<Vec<u8>> {
    let said = command
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await?;
    Ok(if said.stdout.is_empty() {
        said.stderr
    } else {
        said.stdout
    })
}
