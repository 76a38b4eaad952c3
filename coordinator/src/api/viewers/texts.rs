//! Redacts findings, events and statements for a viewer. A message first says what happened, and quotes an agent or
//! MySQL only after a colon, so the text before the colon can often be shown.

use vt_coordinator_core::{findings::Finding, log::records::RecordKind};
use vt_proto::{
    audit::{EventKind, EvidenceName, FindingId},
    topology::AuditEvent,
};
use vt_sql::{LexOptions, Lexer, TokenKind};

use super::HIDDEN;
use crate::api::caller::REQUESTED_BY;

const ASK_AN_OPERATOR: &str = "An operator gets the details from `vtctl doctor`";

fn up_to(text: &str, end: &str) -> String {
    match text.split_once(end) {
        Some((beginning, _)) => format!("{beginning}{end}{HIDDEN}"),
        None => text.to_owned(),
    }
}

pub fn finding(finding: &Finding) -> Finding {
    use FindingId::*;
    let (sentence, next_step) = (&finding.sentence, finding.next_step.as_str());
    let (sentence, next_step) = match finding.id {
        BackupOld | CellCannotBeLost | CertificateSoon | ClockOff | CommitTorn
        | CoordinatorMissing | DiskFailing | DiskFull | DiskSoonFull | Dns | Drained
        | FilesShort | Held | HostSetting | MemoryShort | MysqldSetting | NotBackedUp
        | OneLossStopsWrites | ProgramReplaced | RowsDiffer | ServerFull | ShardsDiffer
        | Stranded | SwitchUnverified | TableCacheShort | TablesNotCopied | TabletSilent
        | TransactionsLost | VersionMixed | WorkflowStopped => (sentence.clone(), next_step),
        AccountRefused | BackupTrouble | Blocked | IdsDoubled | KeyUnenforced | MysqldDown
        | NoPrimary | ProgramUnsafe | QueryRule | ReplicationStopped | RestoreGap | RowsHidden
        | WritesWait => (up_to(sentence, ": "), next_step),
        // The advice of these two findings is hidden, because it names the user who holds a lock.
        Lag => (sentence.clone(), ASK_AN_OPERATOR),
        LockWait => (up_to(sentence, "; "), ASK_AN_OPERATOR),
        QueryOverload => (up_to(sentence, "; "), next_step),
        #[allow(
            unreachable_patterns,
            reason = "a new finding is hidden until it is listed above"
        )]
        _ => (
            format!("{} has the finding {}", finding.subject, finding.id),
            ASK_AN_OPERATOR,
        ),
    };
    Finding {
        sentence,
        next_step: next_step.to_owned(),
        ..finding.clone()
    }
}

/// The events whose messages quote no row and name no SQL user.
const HARMLESS_EVENTS: &[EventKind] = &[
    EventKind::AckerAdded,
    EventKind::AckerRemoved,
    EventKind::AckerSilent,
    EventKind::ArchiveForked,
    EventKind::ArchiveGap,
    EventKind::ArchiveMoved,
    EventKind::BackupAsked,
    EventKind::BackupBegun,
    EventKind::BackupChanged,
    EventKind::BackupDeleted,
    EventKind::BackupExpired,
    EventKind::BackupFound,
    EventKind::BackupRules,
    EventKind::BackupStored,
    EventKind::BackupVerified,
    EventKind::CoordinatorAdded,
    EventKind::CoordinatorJoined,
    EventKind::CoordinatorLeads,
    EventKind::CoordinatorLeaving,
    EventKind::CoordinatorMembership,
    EventKind::CoordinatorMoved,
    EventKind::CoordinatorRemoved,
    EventKind::CoordinatorReplaced,
    EventKind::CoordinatorRestored,
    EventKind::DurabilityAsked,
    EventKind::DurabilityKept,
    EventKind::DurabilityOrdered,
    EventKind::DurabilityRaised,
    EventKind::FailoverForm,
    EventKind::FailoverFreeDonor,
    EventKind::FailoverOpen,
    EventKind::FailoverRaise,
    EventKind::FailoverReveal,
    EventKind::FollowAsked,
    EventKind::FollowBegun,
    EventKind::FollowForgotten,
    EventKind::FollowOpened,
    EventKind::FollowWayBack,
    EventKind::HoldBegun,
    EventKind::HoldEnded,
    EventKind::KeyspaceChanged,
    EventKind::LostForget,
    EventKind::LostKept,
    EventKind::ReplicaReadmitted,
    EventKind::ReplicaSetDeleted,
    EventKind::RestoreAsked,
    EventKind::RestoreBegun,
    EventKind::RestoreDone,
    EventKind::RestoreInstalling,
    EventKind::SchemaAsked,
    EventKind::SchemaDone,
    EventKind::StoreAdded,
    EventKind::StoreRemoved,
    EventKind::SwitchoverAsked,
    EventKind::SwitchoverEstablish,
    EventKind::SwitchoverHold,
    EventKind::TablesNotCopied,
    EventKind::TabletChanged,
    EventKind::TabletDeleted,
    EventKind::TabletDrained,
    EventKind::TabletRefused,
    EventKind::TabletRegistered,
    EventKind::TabletUndrained,
    EventKind::VschemaRulesApplied,
    EventKind::WorkflowFinished,
    EventKind::WorkflowStarted,
    EventKind::WorkflowSwitched,
];

/// The part of an event's message that a viewer may see. Events of earlier releases are stored too, so each rule must
/// hold for every past wording.
fn event_message(event: &AuditEvent) -> Option<String> {
    use EventKind::*;
    let message = &event.message;
    if event.kind.starts_with("revocation.") {
        return Some(message.clone());
    }
    match EventKind::ALL.iter().find(|it| event.kind == **it)? {
        kind if HARMLESS_EVENTS.contains(kind) => Some(message.clone()),
        AckerKept
        | AckerLost
        | BackupDamaged
        | BackupFailed
        | BackupYielded
        | FailoverEstablish
        | FailoverRestartInPlace
        | FailoverRevoke
        | RestoreFailed
        | SwitchoverDisk
        | SwitchoverDrain
        | SwitchoverLoad
        | SwitchoverTakenBack
        | WorkflowChanged
        | WorkflowStopped => Some(up_to(message, ": ")),
        // When caused by SQL, these events have another wording, which names the user.
        KeyspaceCreated | KeyspaceDeleted if message.starts_with("keyspace ") => {
            Some(message.clone())
        }
        VschemaApplied if message.starts_with("a vschema of ") => Some(message.clone()),
        _ => None,
    }
}

pub fn event(event: &AuditEvent) -> AuditEvent {
    let kind = event.subject.split('/').next().unwrap_or_default();
    let is_named = kind == "cluster"
        || kind
            .parse::<RecordKind>()
            .is_ok_and(|it| it != RecordKind::User);
    let evidence = |(name, value): &(String, String)| {
        let is_shown = match name.as_str() {
            REQUESTED_BY => value.starts_with("operator "),
            // An operator's reason for dropping a user may name that user, so reasons are not always shown.
            "reason" => is_named,
            name => EvidenceName::ALL.iter().any(|it| it.word() == name),
        };
        (
            name.clone(),
            if is_shown { value } else { HIDDEN }.to_owned(),
        )
    };
    AuditEvent {
        time_unix_ms: event.time_unix_ms,
        kind: event.kind.clone(),
        subject: if is_named {
            event.subject.clone()
        } else {
            format!("{kind}/{HIDDEN}")
        },
        message: event_message(event).unwrap_or_else(|| HIDDEN.to_owned()),
        evidence: event.evidence.iter().map(evidence).collect(),
    }
}

/// The statement without literals and comments, cut off where an account name may follow, as those can be unquoted.
pub fn statement(sql: &str) -> String {
    let (bytes, mut shown, mut before) = (sql.as_bytes(), String::new(), &b""[..]);
    let is_among = |word: &[u8], words: &str| {
        words
            .split(' ')
            .any(|it| it.as_bytes().eq_ignore_ascii_case(word))
    };
    for token in Lexer::new(bytes, &LexOptions::default()) {
        let text = token.span.of(bytes);
        let names_accounts = is_among(text, "DEFINER GRANT GRANTS REVOKE")
            || is_among(text, "USER ROLE PASSWORD")
                && is_among(before, "ALTER CREATE DEFAULT DROP RENAME SET");
        match token.kind {
            TokenKind::Word if names_accounts => {
                return format!("{shown}{} {HIDDEN}", String::from_utf8_lossy(text));
            }
            // The rest is hidden: where a string with a backslash ends depends on the sql_mode, unknown here.
            TokenKind::Text if text.contains(&b'\\') => return shown + HIDDEN,
            TokenKind::Unclear => return shown + HIDDEN,
            TokenKind::Word
            | TokenKind::QuotedName
            | TokenKind::SystemVariable
            | TokenKind::Placeholder
            | TokenKind::Semicolon
            | TokenKind::Symbol => {
                shown.push_str(&String::from_utf8_lossy(text));
                before = text;
            }
            kind if kind.is_trivia() || kind == TokenKind::OptimizerHint => {
                if !shown.is_empty() && !shown.ends_with(' ') {
                    shown.push(' ');
                }
            }
            _ => shown.push('?'),
        }
    }
    shown
}
