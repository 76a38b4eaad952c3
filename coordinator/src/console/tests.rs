//! Tests of the console's pages, on a large cluster in which every tablet is silent.

use std::time::Instant;

use vt_coordinator_core::{
    Core,
    consensus::member::NodeStatus,
    event::Now,
    failover::membership::forming_set,
    findings::findings,
    intent,
    log::state::{State, Versioned},
};
use vt_proto::{
    epoch::Revision,
    ids::KeyspaceName,
    topology::{
        AuditEvent, Endpoint, Keyspace, SchemaChange, SchemaChangeStatus, Tablet, TabletKind,
    },
    user::{PasswordHashes, User},
    wire::{BusySession, StatementKind},
    workflow::{Kind, Workflow},
};
use vt_tls::role::Identity;

use super::*;
use crate::monitor::{
    CurrentFindings,
    history::{History, POINTS_MAX, Sample},
};

fn core(tablets: u32) -> Core {
    let (mut state, revision) = (State::new("test-1".to_owned()), Revision(1));
    for number in 0..tablets {
        let value = Tablet {
            alias: format!("zone1-{}", number + 1).parse().unwrap(),
            kind: TabletKind::Replica,
            replica_set: format!("rs-{}", number / 3).parse().unwrap(),
            mysql: Endpoint {
                host: "<script>".to_owned(),
                port: 1,
            },
            router: None,
        };
        let set = Versioned {
            revision,
            value: forming_set(value.replica_set.clone()),
        };
        state.replica_sets.insert(value.replica_set.clone(), set);
        state
            .tablets
            .insert(value.alias.clone(), Versioned { revision, value });
        let event = AuditEvent {
            time_unix_ms: 1,
            kind: "a.b".to_owned(),
            subject: "replica-set/rs-0".to_owned(),
            message: "`<script>` and more ".repeat(30),
            evidence: Vec::new(),
        };
        state.events.push(number.into(), event);
    }
    Core::new(state)
}

fn busy() -> ActivityView {
    let text = "SELECT `<script>` FROM more ".repeat(40);
    ActivityView {
        statements: vec![
            StatementKind {
                text: text.clone(),
                ..Default::default()
            };
            500
        ],
        sessions: vec![
            BusySession {
                text,
                ..Default::default()
            };
            500
        ],
        silent: vec!["<script>".to_owned(); 10_000],
        ..Default::default()
    }
}

fn render(core: &Core, is_leader: bool, visitor: &Visitor, paths: &[&str]) -> Vec<PageResponse> {
    render_with(&busy(), core, is_leader, visitor, paths)
}

fn render_with(
    activity: &ActivityView,
    core: &Core,
    is_leader: bool,
    visitor: &Visitor,
    paths: &[&str],
) -> Vec<PageResponse> {
    let now = Now {
        monotonic_ms: 60_000,
        unix_ms: 60_000,
    };
    let sight = ClusterView {
        core,
        status: &NodeStatus {
            is_leader,
            now,
            ..NodeStatus::default()
        },
    };
    let scan = &|_: &_| Default::default();
    let began = Instant::now();
    let all = findings(sight, scan, None, &Default::default());
    let found = &CurrentFindings::default().followed_by(all, sight.status);
    println!("{} findings in {:?}", found.findings.len(), began.elapsed());
    let history = &mut History::default();
    history.add(Sample::of(sight), None);
    for point in 0..POINTS_MAX {
        history.statements_per_s.push(Some(point as f64));
    }
    let page = |path: &&str| {
        let request = &PageRequest {
            path: (*path).to_owned(),
            fields: [("of".to_owned(), "rs-0".to_owned())].into(),
            ..PageRequest::default()
        };
        let began = Instant::now();
        let page = pages::render(&View {
            sight,
            has_heard_all: sight.has_heard_all(),
            found,
            history,
            activity,
            sizes: &Sizes::default(),
            scan,
            visitor: visitor.clone(),
            request,
            request_id: String::new(),
            refusal: None,
        });
        println!("{path}: {} bytes in {:?}", page.html.len(), began.elapsed());
        page
    };
    paths.iter().map(page).collect()
}

#[test]
fn pages_of_ten_thousand_tablets_are_small_and_escaped() {
    let paths = [
        "/",
        "/replica-set/rs-0",
        "/tablet/zone1-1",
        "/keyspaces",
        "/queries",
        "/sessions",
        "/backups",
        "/events",
        "/event/7",
        "/users",
        "/coordinators",
        "/do/switchover",
    ];
    for (page, path) in render(&core(10_000), true, &Visitor::Local, &paths)
        .iter()
        .zip(paths)
    {
        assert_eq!(page.status, 200, "{path}");
        assert!(
            page.html.len() < 300_000 && !page.html.contains("<script>"),
            "{path}"
        );
    }
}

#[test]
fn shard_counts_and_advice_are_shown_only_if_a_statement_used_several_shards() {
    for (further_shards, is_shown) in [(0, false), (30, true)] {
        let activity = ActivityView {
            statements: vec![StatementKind {
                count: 2,
                further_shards,
                rows_shipped: 777,
                advice: "add a condition on <script>.id".to_owned(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let pages = render_with(&activity, &core(3), true, &Visitor::Local, &["/queries"]);
        for part in [
            "Rows shipped",
            "<td>16</td><td>777</td>",
            "add a condition on &lt;script&gt;.id",
        ] {
            assert_eq!(pages[0].html.contains(part), is_shown, "{part}");
        }
    }
}

#[test]
fn anonymous_visitors_see_only_the_first_page_and_actions_need_a_leader() {
    let paths = ["/", "/users", "/do/hold", "/tablet/none"];
    for (is_leader, visitor, expected) in [
        (true, Visitor::Unknown, [200, 403, 403, 403]),
        (true, Visitor::Local, [200, 200, 200, 404]),
        (false, Visitor::Local, [200, 200, 403, 404]),
    ] {
        let pages = render(&core(3), is_leader, &visitor, &paths);
        assert_eq!(Vec::from_iter(pages.iter().map(|it| it.status)), expected);
        assert_eq!(pages[0].html.contains("No leading coordinator"), !is_leader);
    }
}

#[test]
fn what_is_not_known_is_not_shown_as_nothing() {
    let activity = ActivityView {
        unknown_lock_waits: vec!["zone1-1".to_owned()],
        ..ActivityView::default()
    };
    let page = |is_leader, visitor, path| {
        render_with(&activity, &core(3), is_leader, &visitor, &[path])
            .remove(0)
            .html
    };
    for (is_leader, visitor, path, words) in [
        (true, Visitor::Local, "/sessions", "Lock waits are unknown"),
        (
            false,
            Visitor::Local,
            "/sessions",
            "The sessions are unknown",
        ),
        (false, Visitor::Local, "/", "? of 3"),
        (false, Visitor::Unknown, "/users", "data-live"),
    ] {
        assert!(page(is_leader, visitor, path).contains(words), "{words}");
    }
}

#[test]
fn a_switchover_that_was_taken_back_is_shown_until_the_next_one() {
    let mut state = core(3).state().clone();
    for (number, kind, is_shown) in [
        (3, "switchover.taken_back", true),
        (4, "switchover.establish", false),
    ] {
        let event = AuditEvent {
            kind: kind.to_owned(),
            ..state.events.back().unwrap().1.clone()
        };
        state.events.push(number, event);
        let pages = render(
            &Core::new(state.clone()),
            true,
            &Visitor::Local,
            &["/replica-set/rs-0"],
        );
        assert_eq!(
            pages[0].html.contains("The primary has not moved"),
            is_shown
        );
    }
}

#[test]
fn only_operators_see_users_and_errors_of_mysql() {
    let (mut state, revision) = (core(3).state().clone(), Revision(1));
    state.format = vt_coordinator_core::log::format::NEWEST;
    let shop: KeyspaceName = "shop".parse().unwrap();
    let value = Keyspace::new(shop.clone());
    state
        .keyspaces
        .insert(shop.clone(), Versioned { revision, value });
    let statement = "ALTER TABLE t ADD c CHAR(9) DEFAULT 'secret'".to_owned();
    let value = SchemaChange {
        id: 1,
        keyspace: shop.clone(),
        statements: vec![statement.clone()],
        status: SchemaChangeStatus::Failed {
            error: "secret".to_owned(),
        },
    };
    state
        .schema_changes
        .insert(1, Versioned { revision, value });
    let mut change = vt_proto::workflow::AlterTable::of(statement);
    change.table = "t".to_owned();
    let mut value = Workflow::new(1, shop, Kind::AlterTable(change), 0);
    value.error = Some("Duplicate entry 'secret'".to_owned());
    state.workflows.insert(1, Versioned { revision, value });
    let value = User {
        name: "secret".parse().unwrap(),
        password: PasswordHashes::HIDDEN,
        grants: Default::default(),
        connections_max: None,
        statements_per_second_max: None,
        certificate: None,
    };
    let created = intent::create_user(&state, value.clone(), "1", Now::default()).unwrap();
    state.events.push(3, created.events[0].clone());
    state
        .users
        .insert(value.name.clone(), Versioned { revision, value });

    let holder = |role| {
        Visitor::Holder(Identity {
            role: Some(role),
            unit: "".into(),
            name: "bo".into(),
            id: "".into(),
            link: None,
        })
    };
    let paths = [
        "/",
        "/keyspace/shop",
        "/workflows",
        "/users",
        "/events",
        "/event/3",
    ];
    let core = Core::new(state);
    for (visitor, is_shown) in [
        (holder(Role::Operator), true),
        (holder(Role::Viewer), false),
        (Visitor::Unknown, false),
    ] {
        for (page, path) in render(&core, true, &visitor, &paths).iter().zip(paths) {
            assert!(page.status == 200 || visitor == Visitor::Unknown, "{path}");
            assert_eq!(page.html.contains("secret"), is_shown, "{path}");
        }
    }
}

#[test]
fn the_time_without_a_leader_counts_from_when_one_was_last_known() {
    let mut found = CurrentFindings::default();
    for (monotonic_ms, leader_id, expected) in [
        (1_000, None, None),
        (2_000, Some(2), Some(0)),
        (3_000, None, Some(1_000)),
        (9_000, None, Some(7_000)),
        (10_000, Some(1), Some(0)),
    ] {
        let status = NodeStatus {
            leader_id,
            now: Now {
                monotonic_ms,
                unix_ms: 0,
            },
            ..NodeStatus::default()
        };
        found = found.followed_by(Vec::new(), &status);
        assert_eq!(found.without_leader_ms(), expected, "at {monotonic_ms}");
    }
}
