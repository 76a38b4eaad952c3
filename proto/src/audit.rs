//! The stable names of event kinds, evidence and findings. An event stores them as text, so a coordinator can also
//! store the events of a newer version. Scripts and alerts depend on these names: add new ones, but never change one.

use std::fmt;

macro_rules! words {
    ($(#[$about:meta])* $name:ident { $($(#[$doc:meta])* $variant:ident = $word:literal,)+ }) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $name {
            $($(#[$doc])* $variant,)+
        }

        impl $name {
            pub const ALL: &[Self] = &[$(Self::$variant,)+];

            /// The name as it is stored and displayed.
            pub const fn word(self) -> &'static str {
                match self {
                    $(Self::$variant => $word,)+
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.word())
            }
        }

        impl PartialEq<$name> for String {
            fn eq(&self, other: &$name) -> bool {
                self == other.word()
            }
        }

        impl PartialEq<$name> for &str {
            fn eq(&self, other: &$name) -> bool {
                *self == other.word()
            }
        }
    };
}

words! {
    /// The kind of an event. An operator's direct change of a record gives `KIND.created`, `KIND.changed` or
    /// `KIND.deleted` instead.
    EventKind {
        AckerAdded = "acker.added",
        AckerKept = "acker.kept",
        AckerLost = "acker.lost",
        AckerRemoved = "acker.removed",
        AckerSilent = "acker.silent",
        ArchiveForked = "archive.forked",
        ArchiveGap = "archive.gap",
        ArchiveMoved = "archive.moved",
        BackupAsked = "backup.asked",
        BackupBegun = "backup.begun",
        BackupChanged = "backup.changed",
        BackupDamaged = "backup.damaged",
        BackupDeleted = "backup.deleted",
        BackupExpired = "backup.expired",
        BackupFailed = "backup.failed",
        BackupFound = "backup.found",
        BackupRules = "backup.rules",
        BackupStored = "backup.stored",
        BackupVerified = "backup.verified",
        BackupYielded = "backup.yielded",
        CellChanged = "cell.changed",
        CellPreferred = "cell.preferred",
        RegionMoved = "region.moved",
        RegionRejoined = "region.rejoined",
        TabletStranded = "tablet.stranded",
        TabletReleased = "tablet.released",
        CoordinatorAdded = "coordinator.added",
        CoordinatorJoined = "coordinator.joined",
        CoordinatorLeads = "coordinator.leads",
        CoordinatorLeaving = "coordinator.leaving",
        CoordinatorMembership = "coordinator.membership",
        CoordinatorMoved = "coordinator.moved",
        CoordinatorRemoved = "coordinator.removed",
        CoordinatorReplaced = "coordinator.replaced",
        CoordinatorRestored = "coordinator.restored",
        DurabilityAsked = "durability.asked",
        DurabilityKept = "durability.kept",
        DurabilityOrdered = "durability.ordered",
        DurabilityRaised = "durability.raised",
        FailoverEstablish = "failover.establish",
        FailoverForm = "failover.form",
        FailoverFreeDonor = "failover.free_donor",
        FailoverForced = "failover.forced",
        FailoverOpen = "failover.open",
        FailoverRaise = "failover.raise",
        FailoverRestartInPlace = "failover.restart_in_place",
        FailoverReveal = "failover.reveal",
        FailoverRevoke = "failover.revoke",
        FollowAsked = "follow.asked",
        FollowBegun = "follow.begun",
        FollowForgotten = "follow.forgotten",
        FollowOpened = "follow.opened",
        FollowWayBack = "follow.way_back",
        HoldBegun = "hold.begun",
        HoldEnded = "hold.ended",
        KeyspaceChanged = "keyspace.changed",
        KeyspaceCreated = "keyspace.created",
        KeyspaceDeleted = "keyspace.deleted",
        LostForget = "lost.forget",
        LostKept = "lost.kept",
        PrimaryUnprotected = "primary.unprotected",
        QueryRuleRemoved = "query-rule.removed",
        QueryRuleSet = "query-rule.set",
        ReplicaReadmitted = "replica.readmitted",
        ReplicaSetDeleted = "replica-set.deleted",
        RestoreAsked = "restore.asked",
        RestoreBegun = "restore.begun",
        RestoreDone = "restore.done",
        RestoreFailed = "restore.failed",
        RestoreInstalling = "restore.installing",
        SchemaAsked = "schema.asked",
        SchemaDone = "schema.done",
        SchemaFailed = "schema.failed",
        StoreAdded = "store.added",
        StoreRemoved = "store.removed",
        SwitchoverAsked = "switchover.asked",
        SwitchoverDisk = "switchover.disk",
        SwitchoverDrain = "switchover.drain",
        SwitchoverEstablish = "switchover.establish",
        SwitchoverHold = "switchover.hold",
        SwitchoverLoad = "switchover.load",
        SwitchoverTakenBack = "switchover.taken_back",
        TablesNotCopied = "tables.not_copied",
        TabletChanged = "tablet.changed",
        TabletDeleted = "tablet.deleted",
        TabletDrained = "tablet.drained",
        TabletRefused = "tablet.refused",
        TabletRegistered = "tablet.registered",
        TabletUndrained = "tablet.undrained",
        TransactionEnded = "transaction.ended",
        UserChanged = "user.changed",
        UserCreated = "user.created",
        UserDropped = "user.dropped",
        VschemaApplied = "vschema.applied",
        VschemaRulesApplied = "vschema.rules_applied",
        WorkflowChanged = "workflow.changed",
        WorkflowFinished = "workflow.finished",
        WorkflowStarted = "workflow.started",
        WorkflowStopped = "workflow.stopped",
        WorkflowSwitched = "workflow.switched",
    }
}

words! {
    /// Names of the audit event details that code reads: a decision, a metric or `vtctl`. Other details may have any
    /// name.
    EvidenceName {
        Step = "step",
        Trigger = "trigger",
        Epoch = "epoch",
        PrimaryBefore = "primary_before",
        PrimaryAfter = "primary_after",
        /// The time from the first sign of trouble that the leader saw to its decision.
        DetectMs = "detect_ms",
        SwitchingMs = "switching_ms",
        /// The time from the Raft commit that started the failover until enough tablets had answered that every
        /// acknowledged write was on one of them.
        PromiseMs = "promise_ms",
        /// The time from the end of the `PromiseMs` phase until the candidate primary had applied its relay log.
        DrainMs = "drain_ms",
        RevokingMs = "revoking_ms",
        EstablishingMs = "establishing_ms",
        Tablet = "tablet",
        Directory = "directory",
        Tables = "tables",
        Deaths = "primaries that ended lately",
    }
}

words! {
    /// The kinds of finding, with causes listed before their effects. docs/findings.md has a heading for each.
    FindingId {
        NoPrimary = "no-primary",
        WritesWait = "writes-wait",
        DiskFull = "disk-full",
        DiskFailing = "disk-failing",
        TabletSilent = "tablet-silent",
        MysqldDown = "mysqld-down",
        ReplicationStopped = "replication-stopped",
        LockWait = "lock-wait",
        QueryOverload = "query-overload",
        ServerFull = "server-full",
        Lag = "lag",
        Blocked = "blocked",
        OneLossStopsWrites = "one-loss-stops-writes",
        DiskSoonFull = "disk-soon-full",
        TransactionsLost = "transactions-lost",
        RowsDiffer = "rows-differ",
        TablesNotCopied = "tables-not-copied",
        RowsHidden = "rows-hidden",
        IdsDoubled = "ids-doubled",
        KeyUnenforced = "key-unenforced",
        ShardsDiffer = "shards-differ",
        ProgramUnsafe = "program-unsafe",
        CommitTorn = "commit-torn",
        CoordinatorMissing = "coordinator-missing",
        CertificateSoon = "certificate-soon",
        ClockOff = "clock-off",
        FilesShort = "files-short",
        TableCacheShort = "table-cache-short",
        MemoryShort = "memory-short",
        ProgramReplaced = "program-replaced",
        HostSetting = "host-setting",
        Dns = "dns",
        AccountRefused = "account-refused",
        MysqldSetting = "mysqld-setting",
        WeakSetting = "weak-setting",
        PasswordChange = "password-change",
        RestoreGap = "restore-gap",
        BackupOld = "backup-old",
        BackupTrouble = "backup-trouble",
        SwitchUnverified = "switch-unverified",
        WorkflowStopped = "workflow-stopped",
        Stranded = "stranded",
        QueryRule = "query-rule",
        Held = "held",
        Drained = "drained",
        CellCannotBeLost = "cell-cannot-be-lost",
        VersionMixed = "version-mixed",
        NotBackedUp = "not-backed-up",
    }
}

words! {
    /// The severity of a finding, worst first.
    Severity {
        /// Applications are affected now.
        Severe = "severe",
        /// An operator must act before the next failure.
        Warning = "warning",
        Note = "note",
    }
}
