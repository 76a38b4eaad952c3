//! Tests that secrets are hidden from viewers, wherever they occur in messages, findings, events and statements.

use axum::body::{Body, Bytes, to_bytes};
use prost::Message as _;
use vt_coordinator_core::{findings::Finding, log::command::RecordKey};
use vt_proto::{
    audit::{EventKind, FindingId, Severity},
    topology::AuditEvent,
    wire,
};

use super::{
    fields::{SHOWN, STATEMENTS},
    messages::{Rule, SCHEMA},
    *,
};
use crate::api::roles::{Right, TABLE};

const SECRET: &str = "secret";

#[test]
fn the_viewer_allowlist_names_existing_fields_and_every_read_method_has_a_known_response() {
    let files = prost_types::FileDescriptorSet::decode(wire::FILE_DESCRIPTOR_SET).unwrap();
    let all = Vec::from_iter(files.file.iter().flat_map(|it| &it.message_type));
    for (name, fields) in SHOWN.iter().chain(STATEMENTS) {
        let message = all.iter().find(|it| it.name() == *name).unwrap();
        for field in fields.split(' ') {
            assert!(
                message.field.iter().any(|it| it.name() == field),
                "{name}.{field}"
            );
        }
    }
    for (method, _) in TABLE.iter().filter(|it| it.1 == Right::Read) {
        assert!(
            SCHEMA.messages.contains_key(&SCHEMA.answers[*method]),
            "{method}"
        );
    }
}

#[test]
fn a_field_missing_from_the_allowlist_is_hidden_from_viewers() {
    assert!(matches!(
        SCHEMA.messages["ReadLostResponse"][&1],
        Rule::Hide
    ));
    assert!(matches!(
        SCHEMA.messages["ActivityView.FileUsersEntry"][&1],
        Rule::Hide
    ));
}

#[test]
fn a_viewer_sees_the_numbers_of_a_report_but_not_its_error_texts() {
    let tablet = |text: &str| wire::TabletView {
        role: "replica".to_owned(),
        report: Some(wire::Report {
            blocked: Some(text.to_owned()),
            replication: Some(wire::Replication {
                lag_ms: Some(300),
                error: Some(text.to_owned()),
                applier_error: Some(String::new()),
                ..Default::default()
            }),
            lock_queue: Some(Box::new(wire::LockQueue {
                object: "table shop.t".to_owned(),
                holder: Some(wire::LockHolder {
                    user: text.to_owned(),
                    ..Default::default()
                }),
                ..Default::default()
            })),
            ..Default::default()
        }),
        ..Default::default()
    };
    assert_eq!(message("TabletView", &tablet(SECRET)), tablet(HIDDEN));
}

#[tokio::test]
async fn a_watch_stream_is_redacted_however_its_bytes_are_split() {
    use wire::{record_key::Key, record_value::Value};
    let record = |key, value| {
        let record = wire::Record {
            key: Some(wire::RecordKey { key: Some(key) }),
            revision: 3,
            value: Some(wire::RecordValue { value }),
        };
        Bytes::from(record.encode_to_vec())
    };
    let workflow = |error: &str| {
        let stopped = wire::Workflow {
            error: error.to_owned(),
            ..Default::default()
        };
        record(Key::Workflow(1), Some(Value::Workflow(stopped)))
    };
    let framed = |changes| {
        let update = wire::RecordsUpdate {
            changes,
            ..Default::default()
        };
        let bytes = update.encode_to_vec();
        [&[0][..], &(bytes.len() as u32).to_be_bytes(), &bytes]
            .concat()
            .repeat(2)
    };
    let sent = framed(vec![
        record(Key::User(SECRET.to_owned()), None),
        workflow(SECRET),
    ]);
    for size in [1, 7, sent.len()] {
        let pieces = Vec::from_iter(
            sent.chunks(size)
                .map(|it| Ok::<_, axum::Error>(it.to_vec())),
        );
        let shown = body(
            "vitrail.v1.Records/Watch",
            Body::from_stream(tokio_stream::iter(pieces)),
        );
        assert_eq!(
            to_bytes(shown, usize::MAX).await.unwrap(),
            framed(vec![workflow(HIDDEN)])
        );
    }
}

#[test]
fn a_viewer_sees_reported_problems_without_their_quoted_error_messages() {
    for (id, sentence, expected) in [
        (
            FindingId::DiskFull,
            "the disk of a is full",
            "the disk of a is full",
        ),
        (
            FindingId::ReplicationStopped,
            "a does not replicate: Duplicate entry 'secret'",
            "a does not replicate: (hidden)",
        ),
        (
            FindingId::IdsDoubled,
            "shop.t has duplicate ids: secret",
            "shop.t has duplicate ids: (hidden)",
        ),
        (
            FindingId::LockWait,
            "it waits: on table t; user secret holds it",
            "it waits: on table t; (hidden)",
        ),
    ] {
        let shown = finding(&Finding {
            severity: Severity::Warning,
            id,
            subject: RecordKey::Coordinator(1),
            set: None,
            sentence: sentence.to_owned(),
            next_step: "end the session of secret".to_owned(),
        });
        assert_eq!(shown.sentence, expected);
        assert_eq!(shown.next_step.contains(SECRET), id != FindingId::LockWait);
    }
}

#[test]
fn a_viewer_sees_operators_in_events_but_no_sql_users_or_values() {
    for (kind, subject, message) in [
        (
            EventKind::UserCreated.word(),
            "user/secret",
            "user secret may read in shop",
        ),
        (
            EventKind::KeyspaceCreated.word(),
            "keyspace/shop",
            "user secret has created keyspace shop by SQL",
        ),
        (
            EventKind::VschemaApplied.word(),
            "keyspace/shop",
            "ALTER VSCHEMA ADD TABLE t, by secret",
        ),
        (
            EventKind::SchemaFailed.word(),
            "schema-change/1",
            "Duplicate entry 'secret'",
        ),
        (
            EventKind::TransactionEnded.word(),
            "replica-set/a",
            "the prepared transaction secret",
        ),
        (
            EventKind::FailoverRevoke.word(),
            "replica-set/a",
            "failover begins: secret",
        ),
        ("of.tomorrow", "tomorrow/secret", SECRET),
    ] {
        let evidence = [
            ("epoch", "7"),
            ("requested_by", "operator ann from ::1"),
            ("requested_by", "user secret through agent a from ::1"),
            ("because", SECRET),
        ];
        let shown = event(&AuditEvent {
            time_unix_ms: 1,
            kind: kind.to_owned(),
            subject: subject.to_owned(),
            message: message.to_owned(),
            evidence: evidence.map(|it| (it.0.to_owned(), it.1.to_owned())).into(),
        });
        assert!(!format!("{shown:?}").contains(SECRET), "{shown:?}");
        let values = Vec::from_iter(shown.evidence.iter().map(|it| it.1.as_str()));
        assert_eq!(values, ["7", "operator ann from ::1", HIDDEN, HIDDEN]);
    }
}

#[test]
fn a_viewer_sees_statements_without_literals_comments_or_accounts() {
    for (sql, expected) in [
        (
            "SELECT user FROM `t` WHERE a = ?",
            "SELECT user FROM `t` WHERE a = ?",
        ),
        (
            "/* secret */ ALTER TABLE user ADD c INT DEFAULT 7 COMMENT 'secret'",
            "ALTER TABLE user ADD c INT DEFAULT ? COMMENT ?",
        ),
        (
            r"ALTER TABLE t ADD c ENUM('a\', 'secret')",
            "ALTER TABLE t ADD c ENUM((hidden)",
        ),
        (
            "CREATE DEFINER = secret VIEW v AS SELECT 1",
            "CREATE DEFINER (hidden)",
        ),
        ("create /**/ user secret", "create user (hidden)"),
        ("SHOW GRANTS FOR secret", "SHOW GRANTS (hidden)"),
    ] {
        assert_eq!(statement(sql), expected);
    }
    assert!(!statement("SELECT 'secret").contains(SECRET));
}
