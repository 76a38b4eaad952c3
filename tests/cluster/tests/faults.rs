//! Injects many faults into one real cluster. Each must produce its expected `vtctl doctor` findings and alerts, and no
//! other paging alert. Run it with `make long SUITE=findings`; `FAULTS="lag disk_full"` selects faults.

use std::{env, fs, pin::Pin, time::Instant};

use anyhow::{Context as _, ensure};
use tokio::process::Command;
use vt_kit::root;
use vt_proto::audit::FindingId;

mod backups;
mod coordinators;
mod hosts;
mod prometheus;
mod servers;
mod stage;

use stage::Stage;

/// Set once the test runs inside the network and mount namespaces that it creates for packet filters and filesystems.
const INSIDE: &str = "VT_FAULTS_INSIDE";

type Done = anyhow::Result<()>;

struct Fault {
    name: &'static str,
    /// Injects the fault, waits for its findings and alerts, and undoes what `vtctl local up` cannot repair.
    play: for<'a> fn(&'a mut Stage) -> Pin<Box<dyn Future<Output = Done> + 'a>>,
    /// The findings that `vtctl doctor` must report; it may report more.
    findings: &'static str,
    /// The alerts that must fire. No other paging alert may fire.
    alerts: &'static str,
}

macro_rules! faults {
    ($($place:ident::$name:ident: $findings:literal, $alerts:literal;)*) => {
        &[$(Fault {
            name: stringify!($name),
            play: |stage| Box::pin($place::$name(stage)),
            findings: $findings,
            alerts: $alerts,
        }),*]
    };
}

/// The faults to inject, with their expected findings and alerts. Those with permanent effects come last.
const FAULTS: &[Fault] = faults! {
    servers::planned_work: "not-backed-up held drained", "";
    servers::nobody_to_hand_over_to: "blocked", "FailoverBlocked";
    servers::other_engine: "tables-not-copied", "";
    servers::lag: "lag lock-wait", "Lag SwitchoverTakenBack";
    servers::flood_of_slow_queries: "query-overload query-rule", "QueryOverload";
    servers::replica_cut_off: "replication-stopped", "ReplicationStopped SourceSilent";
    servers::mysqld_cannot_start: "mysqld-down", "MysqldDown Blocked";
    servers::replicas_hang: "writes-wait", "WritesHang CommitsWait";
    servers::semi_sync_off: "", "WritesUnprotected";
    servers::primary_dies_under_a_write: "", "OutcomeUnknown";
    servers::primary_dies_again_and_again: "", "FailoversRepeat";
    hosts::agent_of_the_primary_gone: "tablet-silent", "ProgramGone";
    hosts::replica_gone: "tablet-silent one-loss-stops-writes", "ProgramGone TabletLockedOut";
    hosts::primary_gone_during_a_hold: "no-primary", "NoPrimary StatementsHeld";
    hosts::slow_failover: "", "FailoverSlow NoPrimary";
    hosts::disk_nearly_full: "disk-soon-full", "Disk";
    hosts::disk_full: "disk-full", "DiskBad";
    hosts::disk_frozen: "disk-failing", "DiskBad";
    hosts::clock_ahead: "clock-off", "";
    hosts::little_memory_and_swap: "memory-short host-setting", "";
    hosts::few_files: "files-short", "";
    hosts::program_replaced: "program-replaced", "";
    coordinators::one_gone: "coordinator-missing", "ProgramGone";
    coordinators::majority_gone: "", "NoLeader";
    coordinators::starved: "", "CoordinatorStalls";
    coordinators::disk_stalled: "", "CoordinatorDiskStalled";
    coordinators::disk_slow: "", "CoordinatorDiskSlow";
    coordinators::client_without_tls: "", "ConnectionsRefused";
    coordinators::short_certificate: "certificate-soon", "CertificateExpires";
    coordinators::broken_certificate: "", "CertificatesNotTaken";
    servers::unacknowledged_writes: "transactions-lost", "TransactionsLost";
    backups::slow_restore: "backup-trouble", "RestoreSlow";
    backups::store_away: "backup-trouble restore-gap", "StoreUnusable ArchiveBehind BackupMissing";
    backups::segments_removed: "restore-gap", "ArchiveBroken";
};

/// Findings that this suite cannot cause (they need hours, shards, workflows or other releases), and their tests.
const ELSEWHERE: &[(FindingId, &str)] = &[
    (
        FindingId::Stranded,
        "tests/cluster/scenarios/regions/forced.py",
    ),
    (
        FindingId::Dns,
        "tests/cluster/scenarios/operations/operations.py",
    ),
    (
        FindingId::AccountRefused,
        "tests/cluster/scenarios/operations/operations.py",
    ),
    (
        FindingId::WorkflowStopped,
        "tests/cluster/scenarios/copies/way_back.py",
    ),
    (
        FindingId::RowsHidden,
        "tests/cluster/tests/sharded_changes.rs",
    ),
    (
        FindingId::ShardsDiffer,
        "tests/cluster/tests/sharded_changes.rs",
    ),
    (
        FindingId::CommitTorn,
        "tests/cluster/scenarios/commits/snapshots.py",
    ),
    (
        FindingId::ProgramUnsafe,
        "tests/cluster/scenarios/alter/unreplicated.py",
    ),
    (
        FindingId::KeyUnenforced,
        "tests/cluster/tests/sharded_changes.rs",
    ),
    (
        FindingId::IdsDoubled,
        "tests/cluster/tests/sharded_changes.rs",
    ),
    (
        FindingId::BackupOld,
        "coordinator/core/src/tests/backups.rs",
    ),
    (
        FindingId::SwitchUnverified,
        "tests/cluster/scenarios/copies/verification.py",
    ),
    (FindingId::WeakSetting, "tests/hosts/security-checks.sh"),
    (FindingId::PasswordChange, "tests/hosts/security-checks.sh"),
    (
        FindingId::TableCacheShort,
        "tests/cluster/scenarios/replicas/servers.py",
    ),
    (
        FindingId::ServerFull,
        "tests/cluster/scenarios/overload/storms.py",
    ),
    (
        FindingId::CellCannotBeLost,
        "tests/cluster/scenarios/zones/cells.py",
    ),
    (FindingId::VersionMixed, "tests/scripts/upgrade-mysql"),
    (
        FindingId::RowsDiffer,
        "tests/cluster/scenarios/replicas/replica_checks.py",
    ),
    (
        FindingId::MysqldSetting,
        "tests/cluster/scenarios/replicas/servers.py",
    ),
];

#[test]
fn every_kind_of_reported_problem_and_every_alert_is_covered_by_a_fault_test() -> Done {
    let has = |words: fn(&Fault) -> &str, word: &str| {
        FAULTS
            .iter()
            .any(|it| words(it).split(' ').any(|it| it == word))
    };
    for id in FindingId::ALL {
        let is_tested = match ELSEWHERE.iter().find(|(it, _)| it == id) {
            Some((_, file)) => fs::read_to_string(root().join(file))?.contains(id.word()),
            None => has(|it| it.findings, id.word()),
        };
        ensure!(is_tested, "no fault in FAULTS causes the finding {id}");
    }
    for line in prometheus::rules()?.lines() {
        if let Some(alert) = line.trim().strip_prefix("- alert: ") {
            ensure!(
                has(|it| it.alerts, alert),
                "no fault in FAULTS fires the alert {alert}"
            );
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=findings"]
async fn each_fault_produces_the_expected_problem_reports_and_alerts() -> Done {
    if env::var_os(INSIDE).is_none() {
        let mut inside = Command::new("unshare");
        inside.args([
            "--net",
            "--mount",
            "sh",
            "-c",
            r#"ip link set lo up && exec "$@""#,
            "sh",
        ]);
        inside
            .arg(env::current_exe()?)
            .env(INSIDE, "1")
            .kill_on_drop(true);
        inside.args([
            "--ignored",
            "--nocapture",
            "--exact",
            "faults::each_fault_produces_the_expected_problem_reports_and_alerts",
        ]);
        ensure!(inside.status().await?.success(), "see above");
        return Ok(());
    }
    let chosen = env::var("FAULTS").unwrap_or_default();
    let named = |name| {
        FAULTS
            .iter()
            .find(|it| it.name == name)
            .with_context(|| format!("there is no fault {name}"))
    };
    let faults = match chosen.trim() {
        "" => Vec::from_iter(FAULTS),
        names => names
            .split_whitespace()
            .map(named)
            .collect::<Result<_, _>>()?,
    };
    let (mut stage, mut failed) = (Stage::up().await?, Vec::new());
    for fault in faults {
        let began = Instant::now();
        stage
            .begin(fault)
            .await
            .with_context(|| format!("before {}", fault.name))?;
        match (fault.play)(&mut stage).await {
            Ok(()) => println!("ok   {} in {} s", fault.name, began.elapsed().as_secs()),
            Err(error) => {
                println!("FAIL {}: {error:#}", fault.name);
                failed.push(fault.name);
            }
        }
        stage
            .mend()
            .await
            .with_context(|| format!("after {}", fault.name))?;
    }
    ensure!(failed.is_empty(), "not told as they should be: {failed:?}");
    Ok(())
}
