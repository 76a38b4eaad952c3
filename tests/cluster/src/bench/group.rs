//! Starts three members of one system on free loopback ports. It stops them by pid, even if a benchmark fails.

use std::{
    fs::{self, File},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, bail};
use tokio::time::{sleep, timeout};

use super::{
    client::{ApiEndpoint, Client},
    process,
};
use crate::pki;

pub const MEMBERS: usize = 3;
/// How long a group may take to elect a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);
const ASK_AGAIN: Duration = Duration::from_millis(5);
/// How long a member may take to answer whether it is the leader.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a member may take to exit after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// One server process of the benchmarked group, running or stopped.
struct Member {
    program: PathBuf,
    arguments: Vec<String>,
    log: PathBuf,
    address: SocketAddr,
    child: Option<Child>,
}

/// A three-member group of Vitrail coordinators or of etcd servers.
pub struct Group {
    pub name: &'static str,
    /// The certificates that clients present; `None` without TLS.
    shown: Option<pki::Credentials>,
    members: Vec<Member>,
}

impl Group {
    /// Three coordinators with their data under `directory`, with or without TLS.
    pub fn ours(program: &Path, directory: &Path, tls: bool) -> anyhow::Result<Self> {
        let directory_of_pki = directory.join("vitrail-pki");
        let shown = certificates(&directory_of_pki, tls)?;
        let ports = vt_kit::ports::addresses(2 * MEMBERS);
        let (grpc, http) = ports.split_at(MEMBERS);
        let mut list = String::new();
        for (id, address) in (1..).zip(grpc) {
            list.push_str(&format!("{id} = \"{address}\"\n"));
        }
        let mut members = Vec::new();
        for (position, (address, http)) in grpc.iter().zip(http).enumerate() {
            let home = directory.join(format!("vitrail-{}", position + 1));
            fs::create_dir_all(&home)?;
            let configuration = home.join("coordinator.toml");
            let security = if tls {
                let [certificate, key, ca] = pki::paths(&directory_of_pki, position);
                // All clients have the same address here.
                format!(
                    "[tls]\ncertificate = {certificate:?}\nkey = {key:?}\nca = {ca:?}\n[limits]\nconnections_per_address = 32768"
                )
            } else {
                "plaintext = true".to_owned()
            };
            let text = format!(
                "cluster = \"bench\"\nmember_id = {}\ndata_dir = \"{}\"\nlisten = \"{address}\"\nhttp_listen = \"{http}\"\n{security}\n[members]\n{list}",
                position + 1,
                home.join("data").display(),
            );
            fs::write(&configuration, text)?;
            members.push(Member {
                program: program.to_owned(),
                arguments: vec!["--config".to_owned(), configuration.display().to_string()],
                log: home.join("log"),
                address: *address,
                child: None,
            });
        }
        let mut group = Self {
            name: "Vitrail",
            shown,
            members,
        };
        group.start_all()?;
        Ok(group)
    }

    /// Three etcd members, with default settings except for names and addresses.
    pub fn etcd(program: &Path, directory: &Path, tls: bool) -> anyhow::Result<Self> {
        let directory_of_pki = directory.join("etcd-pki");
        let shown = certificates(&directory_of_pki, tls)?;
        let scheme = if tls { "https" } else { "http" };
        let ports = vt_kit::ports::addresses(2 * MEMBERS);
        let (client, peer) = ports.split_at(MEMBERS);
        let list: Vec<String> = (1..)
            .zip(peer)
            .map(|(id, address)| format!("member-{id}={scheme}://{address}"))
            .collect();
        let mut members = Vec::new();
        for (position, (address, peer)) in client.iter().zip(peer).enumerate() {
            let name = format!("member-{}", position + 1);
            let home = directory.join(format!("etcd-{}", position + 1));
            fs::create_dir_all(&home)?;
            let arguments = [
                ("--name", name),
                ("--data-dir", home.join("data").display().to_string()),
                ("--listen-client-urls", format!("{scheme}://{address}")),
                ("--advertise-client-urls", format!("{scheme}://{address}")),
                ("--listen-peer-urls", format!("{scheme}://{peer}")),
                (
                    "--initial-advertise-peer-urls",
                    format!("{scheme}://{peer}"),
                ),
                ("--initial-cluster", list.join(",")),
            ];
            let mut arguments: Vec<String> = arguments
                .map(|(key, value)| format!("{key}={value}"))
                .into();
            if tls {
                arguments.extend(etcd_certificates(&pki::paths(&directory_of_pki, position)));
            }
            members.push(Member {
                program: program.to_owned(),
                arguments,
                log: home.join("log"),
                address: *address,
                child: None,
            });
        }
        let mut group = Self {
            name: "etcd",
            shown,
            members,
        };
        group.start_all()?;
        Ok(group)
    }

    /// Starts the members that do not run.
    pub fn start_all(&mut self) -> anyhow::Result<()> {
        (0..self.members.len()).try_for_each(|position| self.start(position))
    }

    /// Starts a member, unless it runs.
    pub fn start(&mut self, position: usize) -> anyhow::Result<()> {
        let member = &mut self.members[position];
        if member.child.is_some() {
            return Ok(());
        }
        let log = File::options()
            .create(true)
            .append(true)
            .open(&member.log)
            .with_context(|| format!("open {}", member.log.display()))?;
        let child = Command::new(&member.program)
            .args(&member.arguments)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .with_context(|| format!("start {}", member.program.display()))?;
        member.child = Some(child);
        Ok(())
    }

    /// Sends SIGTERM to a member, and waits until it has exited.
    pub async fn stop(&mut self, position: usize) -> anyhow::Result<()> {
        let member = &mut self.members[position];
        let Some(mut child) = member.child.take() else {
            return Ok(());
        };
        let pid = nix::unistd::Pid::from_raw(i32::try_from(child.id())?);
        nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM)?;
        let began = Instant::now();
        while child.try_wait()?.is_none() {
            if began.elapsed() > STOP_TIMEOUT {
                child.kill()?;
                child.wait()?;
                bail!("a member of {} does not end when asked to", self.name);
            }
            sleep(ASK_AGAIN).await;
        }
        Ok(())
    }

    pub fn kill(&mut self, position: usize) -> anyhow::Result<()> {
        let mut child = self.members[position]
            .child
            .take()
            .context("it does not run")?;
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    /// The pids of the running members.
    pub fn pids(&self) -> Vec<u32> {
        let running = self.members.iter().filter_map(|m| m.child.as_ref());
        running.map(Child::id).collect()
    }

    /// The members' client addresses.
    pub fn doors(&self) -> Vec<ApiEndpoint> {
        let each = self.members.iter().map(|member| ApiEndpoint {
            address: member.address,
            shown: self.shown.clone(),
        });
        each.collect()
    }

    /// Waits until every member answers and one is the leader; returns the leader's index.
    pub async fn leader<C: Client>(&self) -> anyhow::Result<usize> {
        let began = Instant::now();
        loop {
            let mut leaders = Vec::new();
            let mut trouble = None;
            for (position, door) in self.doors().iter().enumerate() {
                match timeout(ASK_TIMEOUT, leads::<C>(door)).await {
                    Ok(Ok(true)) => leaders.push(position),
                    Ok(Ok(false)) => {}
                    Ok(Err(error)) => trouble = Some(error),
                    Err(_) => trouble = Some(anyhow::anyhow!("{door} does not answer")),
                }
            }
            if let ([leader], None) = (leaders.as_slice(), &trouble) {
                return Ok(*leader);
            }
            if began.elapsed() > ELECTION_TIMEOUT {
                let why = trouble.map_or("no member leads".to_owned(), |e| format!("{e:#}"));
                let log = self.members.first().map(|m| m.log.display().to_string());
                bail!(
                    "{} does not get to work: {why}; see {}",
                    self.name,
                    log.unwrap_or_default()
                );
            }
            sleep(ASK_AGAIN).await;
        }
    }

    /// Resident memory of each member.
    pub fn resident_mib(&self) -> anyhow::Result<Vec<f64>> {
        self.pids().into_iter().map(process::resident_mib).collect()
    }
}

async fn leads<C: Client>(door: &ApiEndpoint) -> anyhow::Result<bool> {
    C::new(door, door.connect().await?, 0).leads().await
}

impl Drop for Group {
    fn drop(&mut self) {
        for child in self.members.iter_mut().filter_map(|m| m.child.as_mut()) {
            // The process may have exited already.
            drop(child.kill());
            drop(child.wait());
        }
    }
}

/// Creates certificates for members on localhost in `directory`, if `tls` is set.
fn certificates(directory: &Path, tls: bool) -> anyhow::Result<Option<pki::Credentials>> {
    if !tls {
        return Ok(None);
    }
    fs::create_dir_all(directory)?;
    let hosts = vec!["127.0.0.1".to_owned(); MEMBERS];
    pki::make(directory, &hosts).map(Some)
}

/// The etcd options for mutual TLS, both with clients and between members.
fn etcd_certificates([certificate, key, ca]: &[PathBuf; 3]) -> Vec<String> {
    let mut arguments = Vec::new();
    for prefix in ["", "peer-"] {
        arguments.extend([
            format!("--{prefix}cert-file={}", certificate.display()),
            format!("--{prefix}key-file={}", key.display()),
            format!("--{prefix}trusted-ca-file={}", ca.display()),
            format!("--{prefix}client-cert-auth=true"),
        ]);
    }
    arguments
}
