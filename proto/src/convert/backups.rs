//! Converts backup records and tasks to and from protobuf.

use super::{ConvertError, field::Field};
use crate::{
    backups::{
        Backup, BackupPolicy, BackupRules, BackupState, CopyFacts, Origin, Restore, RestoreFacts,
        RestoreKind, RestorePoint, RestoreState, SideCopy, Store,
    },
    task::{
        ArchiveReport, BackupSource, Job, JobId, JobKind, JobReport, OpenEpoch as Reign,
        SchemaPair, TaskProblem, TaskReports, Tasks,
    },
    wire,
};

const UNKNOWN: &str = "its value is not known";

enumeration!(BackupState { Copying, Verifying, Stored, Verified, Damaged, Failed, Deleting } else UNKNOWN);
enumeration!(RestoreKind { Keyspace, Tablet, ReplicaSet } else UNKNOWN);
enumeration!(RestoreState { Running, Installing, Done, Failed } else UNKNOWN);
enumeration!(JobKind { Copy, Verify, Beside, Stage, Install } else UNKNOWN);
unchanged!(SchemaPair, TaskProblem);

messages! {
    Store { name, url, credentials_file, key_file, key_id }
    BackupRules {
        every_ms, at_ms, archive, keep_ms, keep_weekly, keep_monthly, log_ms, restore_ms_max,
    }
    Origin { lineage, gtid }
    BackupPolicy {
        set, store, rules, since_ms, lineage, origin, archiver, archived, archived_ms, gap,
        collecting_until_ms, forks_at,
    }
    CopyFacts { tablet, server_version, gtid, begin_ms, end_ms, bytes_data, bytes_stored }
    RestoreFacts { gtid, tables, rows, took_ms, compared }
    Backup {
        set, id, lineage, state, asked_ms, changed_ms, asked_tablet, allow_primary, worker, attempt,
        failed_on, copy, proof, verified_ms, pinned, error,
    }
    RestorePoint { lineage, backup, gtid, with_log }
    SideCopy { keyspace, into, tables }
    Restore {
        set, id, kind, state, point, side, replace, workers, attempt, epoch, asked_ms, changed_ms,
        facts, error,
    }
    Tasks { revision, store, lineage, origin, reign, archives, archived, jobs }
    Reign { epoch, primary, mysql, start_gtid }
    JobId { kind, name, attempt }
    Job { id, lineage, epoch, point, schemas, tables, source }
    BackupSource { set, store }
    JobReport { id, step, done, total, copy, restored, problem }
    ArchiveReport { epoch, archived, fresh_ms, spool_bytes, gap, diverged, problem }
    TaskReports { revision, archive, jobs, short_of_space }
}
