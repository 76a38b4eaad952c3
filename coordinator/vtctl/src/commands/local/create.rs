//! Checks the flags and ports of `vtctl local up`, and creates the files of a new cluster. A refusal changes nothing.

use std::{
    fs,
    path::{Path, PathBuf},
};

use crate::{
    failure::{Failure, Kind},
    global::{Global, named},
    local::{
        cluster::{Cluster, HOST, MemberKind, Settings},
        files, guard, ports,
        process::ProcessId,
    },
};

/// The environment variable with MySQL's installation directory, for when the agent would not find it.
const MYSQL_PREFIX_ENV: &str = "VT_MYSQL_PREFIX";

#[derive(Debug, clap::Args, Default)]
pub struct Arguments {
    /// The number of tablets (MySQL servers) in each replica set [default: 3]
    #[arg(long)]
    pub tablets: Option<u16>,
    /// The first port; all others are counted from it [default: 15000]
    #[arg(long)]
    pub base_port: Option<u16>,
    /// The name of the first replica set [default: main]
    #[arg(long)]
    pub replica_set: Option<String>,
    /// How many replica sets: further ones are called second, third and so on; a higher number adds some to a cluster [default: 1]
    #[arg(long)]
    pub replica_sets: Option<u16>,
    /// The cell (failure zone) of the tablets; with a list such as a,b,c the tablets of each replica set take them in turn [default: zone1]
    #[arg(long)]
    pub cell: Option<String>,
    /// The directory that has bin/mysqld or sbin/mysqld [default: VT_MYSQL_PREFIX, ~/.cache/vitrail/mysql, PATH, /usr/sbin]
    #[arg(long, value_name = "DIR")]
    pub mysql_prefix: Option<PathBuf>,
    /// Use no TLS certificates: any user of this machine can then administer the cluster
    #[arg(long)]
    pub plaintext: bool,
    /// Return once the processes are started
    #[arg(long)]
    pub no_wait: bool,
}

impl Arguments {
    /// MySQL's directory from `--mysql-prefix`, or else from the environment. None: the agent searches for MySQL.
    pub fn mysql_prefix(&self) -> std::io::Result<Option<PathBuf>> {
        let prefix = named(self.mysql_prefix.as_ref(), MYSQL_PREFIX_ENV);
        prefix
            .filter(|it| !it.as_os_str().is_empty())
            .map(std::path::absolute)
            .transpose()
    }
}

/// Parses `--coordinators` as the number of coordinators to start. All other commands take addresses there.
pub fn coordinator_count(global: &Global) -> Result<Option<u16>, Failure> {
    let parse = |text: &String| {
        text.parse().map_err(|_| {
            Failure::new(
                Kind::Usage,
                format!("for `local up`, --coordinators is the number of coordinators to start, and '{text}' is not a number"),
            )
            .next("write --coordinators 3")
        })
    };
    global.coordinators.as_ref().map(parse).transpose()
}

/// Refuses flags that differ from the settings with which the existing cluster was created, as those cannot change.
pub fn refuse_difference(
    settings: &Settings,
    arguments: &Arguments,
    count: Option<u16>,
) -> Result<(), Failure> {
    fn text<T: ToString>(value: &Option<T>) -> Option<String> {
        value.as_ref().map(ToString::to_string)
    }
    let path = |path: &Option<PathBuf>| path.as_ref().map(|it| it.display().to_string());
    let made_prefix = path(&settings.mysql_prefix).unwrap_or_else(|| "none".to_owned());
    let pairs = [
        (
            "coordinators",
            text(&count),
            settings.coordinators.to_string(),
        ),
        (
            "tablets",
            text(&arguments.tablets),
            settings.tablets.to_string(),
        ),
        (
            "base-port",
            text(&arguments.base_port),
            settings.base_port.to_string(),
        ),
        (
            "replica-set",
            arguments.replica_set.clone(),
            settings.replica_set.clone(),
        ),
        (
            "replica-sets",
            text(
                &arguments
                    .replica_sets
                    .filter(|it| *it < settings.replica_sets),
            ),
            settings.replica_sets.to_string(),
        ),
        ("cell", arguments.cell.clone(), settings.cell.clone()),
        ("mysql-prefix", path(&arguments.mysql_prefix), made_prefix),
    ];
    let differs = pairs
        .iter()
        .find(|(_, given, made)| given.as_ref().is_some_and(|given| given != made));
    let Some((flag, _, made)) = differs else {
        if arguments.plaintext && settings.tls {
            return Err(Failure::new(
                Kind::Refused,
                "the existing cluster was created with certificates",
            )
            .next(
                "leave --plaintext out, or use another --dir, or `vtctl local down --purge` first",
            ));
        }
        return Ok(());
    };
    Err(Failure::new(Kind::Refused, format!("the existing cluster was created with --{flag} {made}"))
        .next("leave the flag out to start it again, or use another --dir, or `vtctl local down --purge` first"))
}

/// Writes the files of a new cluster.
pub fn create(dir: &Path, arguments: Arguments, count: Option<u16>) -> anyhow::Result<Cluster> {
    let occupied = fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some());
    if occupied || dir.is_file() {
        return Err(Failure::new(
            Kind::Refused,
            format!("{} is not empty, and is not a local cluster", dir.display()),
        )
        .next("choose an empty or new directory with --dir")
        .into());
    }
    let mysql_prefix = arguments.mysql_prefix()?;
    let cluster = Cluster {
        dir: dir.to_owned(),
        settings: Settings {
            coordinators: count.unwrap_or(3),
            tablets: arguments.tablets.unwrap_or(3),
            base_port: arguments.base_port.unwrap_or(15000),
            replica_set: arguments.replica_set.unwrap_or_else(|| "main".to_owned()),
            replica_sets: arguments.replica_sets.unwrap_or(1),
            cell: arguments.cell.unwrap_or_else(|| "zone1".to_owned()),
            mysql_prefix,
            tls: !arguments.plaintext,
            changed_group: Vec::new(),
        },
    };
    cluster.check()?;
    let all = cluster.members().into_iter().flat_map(|member| {
        let mut ports = member.kind.ports();
        if let MemberKind::Agent { mysqld, .. } = member.kind {
            ports.push(mysqld);
        }
        ports
    });
    refuse_ports(ports::taken(all))?;
    crate::disk::make_dir(dir)?;
    files::write_all(&cluster)?;
    Ok(cluster)
}

/// Writes the files of further replica sets, if more are asked for than the cluster has.
pub fn grow(cluster: &mut Cluster, replica_sets: Option<u16>) -> anyhow::Result<()> {
    let Some(count) = replica_sets.filter(|it| *it > cluster.settings.replica_sets) else {
        return Ok(());
    };
    cluster.settings.replica_sets = count;
    cluster.check()?;
    files::write_coordinators(cluster)
}

/// Fails if a process that is about to start needs a port that is in use. Running processes' ports are not checked.
pub async fn refuse_taken_ports(cluster: &Cluster) -> anyhow::Result<()> {
    let mut needed = Vec::new();
    for member in cluster.members() {
        if ProcessId::load_alive(&cluster.pid_file(&member))?.is_none() {
            needed.extend(member.kind.ports());
        }
        if let MemberKind::Agent { mysqld, .. } = member.kind
            && guard::status(&cluster.member_data_dir(&member))
                .await
                .mysqld
                .is_none()
        {
            needed.push(mysqld);
        }
    }
    Ok(refuse_ports(ports::still_taken(&needed).await)?)
}

fn refuse_ports(taken: Vec<(u16, std::io::Error)>) -> Result<(), Failure> {
    let Some((_, error)) = taken.first() else {
        return Ok(());
    };
    let list: Vec<_> = taken.iter().map(|(port, _)| port.to_string()).collect();
    let message = format!(
        "ports of {HOST} are not free: {} ({error})",
        list.join(", ")
    );
    Err(Failure::new(Kind::Refused, message)
        .next("stop the process that uses them (`ss -ltnp` shows it), or choose others with --base-port for a new cluster"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::local::cluster::tests::cluster;

    #[test]
    fn the_settings_of_an_existing_local_cluster_cannot_be_changed() {
        let settings = cluster(Path::new("/c")).settings;
        let none = Arguments::default;
        let check = |arguments, count| refuse_difference(&settings, &arguments, count);
        assert_eq!(check(none(), None), Ok(()));
        assert_eq!(
            check(
                Arguments {
                    tablets: Some(2),
                    ..none()
                },
                Some(3)
            ),
            Ok(())
        );
        for (arguments, count, words) in [
            (
                Arguments {
                    tablets: Some(4),
                    ..none()
                },
                None,
                "--tablets 2",
            ),
            (
                Arguments {
                    cell: Some("x".to_owned()),
                    ..none()
                },
                None,
                "--cell zone1",
            ),
            (
                Arguments {
                    mysql_prefix: Some("/x".into()),
                    ..none()
                },
                None,
                "--mysql-prefix none",
            ),
            (none(), Some(1), "--coordinators 3"),
            (
                Arguments {
                    plaintext: true,
                    ..none()
                },
                None,
                "with certificates",
            ),
        ] {
            let failure = check(arguments, count).unwrap_err();
            assert!(failure.message.ends_with(words), "{failure}");
        }
    }

    #[test]
    fn a_local_cluster_is_not_created_in_a_directory_with_unrelated_files() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("letter"), "mine").unwrap();
        assert!(create(dir.path(), Arguments::default(), None).is_err());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
