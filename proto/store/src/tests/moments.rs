//! Tests which points in time can be restored after failovers, gaps, restores and the deletion of old segments.

use std::time::Duration;

use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::*;

fn at(second: u64) -> Moment {
    Moment::Time {
        unix_us: second * 1_000_000,
    }
}

async fn reaches(bed: &Testbed, moment: Moment, base: &str, target: &str) {
    let plan = bed.plan(moment.clone()).await.unwrap();
    assert_eq!(
        (&*plan.base.id, &plan.target),
        (base, &set(target)),
        "{moment:?}"
    );
    let again = bed
        .store
        .plan(&bed.prefix, &plan.moment(), Some(base))
        .await
        .unwrap();
    assert_eq!((again.target, again.legs), (plan.target, plan.legs));
}

async fn refuses(bed: &Testbed, moment: Moment, words: &str) {
    let text = bed.plan(moment).await.unwrap_err().to_string();
    assert!(text.contains(words), "{text}");
}

/// Archives transactions given as (changed table, statement), ten per segment. The nth is `A:n`, committed at second n.
async fn archive_of(bed: &Testbed, transactions: Vec<(&str, String)>) -> Vec<String> {
    let entry = |(number, (table, statement)): (u64, (&str, String))| Entry {
        transaction: Transaction {
            gtid: set(&format!("A:{number}")),
            time_us: number * 1_000_000,
            tables: vec![table.to_owned()],
            statement,
        },
        length: 1,
        ends: true,
    };
    let entries = Vec::from_iter((1_u64..).zip(transactions).map(entry));
    let mut writer = bed.store.segment_writer(&bed.prefix, 1, &set("")).unwrap();
    let mut names = Vec::new();
    for entries in entries.chunks(10) {
        let object = writer.seal(&Segment {
            format: Vec::new(),
            entries: entries.to_vec(),
            events: vec![0; entries.len()],
        });
        bed.store.put(&object).await.unwrap();
        names.push(object.name);
    }
    names
}

#[tokio::test]
async fn transactions_discarded_by_a_failover_are_never_restored() {
    let bed = Testbed::new().await;
    refuses(&bed, Moment::Latest, "no backup").await;
    for second in [5, 30, 57] {
        bed.back_up(second, &format!("A:1-{second}"), &[]).await;
    }
    bed.archive(1, "", "A", 1..=70).await;
    bed.store
        .end_epoch(&bed.prefix, 2, &set("A:1-55"))
        .await
        .unwrap();
    assert_eq!(
        code(bed.store.end_epoch(&bed.prefix, 2, &set("A:1-56")).await),
        "store.conflict"
    );
    assert_eq!(
        bed.store.archive_end(&bed.prefix).await.unwrap().position,
        Some(set("A:1-55"))
    );
    bed.archive(3, "A:1-55", "B", 1..=25).await;
    for (moment, base, target) in [
        (Moment::Latest, "at30", "A:1-55,B:1-25"),
        (Moment::Backup, "at30", "A:1-30"),
        (Moment::Before(set("A:30")), "at5", "A:1-29"),
        (Moment::Before(set("B:1")), "at30", "A:1-55"),
        (at(20), "at5", "A:1-20"),
        (at(60), "at30", "A:1-55"),
        (at(113), "at30", "A:1-55,B:1-13"),
        (at(999), "at30", "A:1-55,B:1-25"),
    ] {
        reaches(&bed, moment, base, target).await;
    }
    let plan = bed.plan(at(60)).await.unwrap();
    assert_eq!(
        (plan.last.unwrap().gtid, plan.next.unwrap().gtid),
        (set("A:55"), set("B:1"))
    );
    refuses(&bed, Moment::Set(set("A:1-57")), ":56-57").await;
    refuses(&bed, Moment::Before(set("A:56")), "discarded by a failover").await;
    refuses(&bed, Moment::Before(set("A:1-2")), "one transaction").await;
    refuses(&bed, at(4), "no backup from before").await;
    refuses(&bed, Moment::Time { unix_us: u64::MAX }, "future").await;
    let coverage = bed.store.coverage(&bed.prefix).await.unwrap();
    assert_eq!(
        (
            coverage.from_ms,
            coverage.until_ms,
            coverage.diverged_backups
        ),
        (Some(5000), Some(125_000), vec!["at57".into()])
    );
    assert_eq!(bed.store.newest_epoch("main").await.unwrap(), 3);
    for (text, expected) in [("drop table shop.t2", Some(set("B:2"))), ("t56", None)] {
        let found = bed
            .store
            .find_statement(&bed.prefix, text, &[], Duration::MAX);
        assert_eq!(found.await.unwrap().map(|found| found.gtid), expected);
    }
    fs::remove_dir_all(bed.path(&bed.prefix.name("epochs").unwrap())).unwrap();
    assert!(bed.plan(Moment::Latest).await.unwrap().notes[0].contains("how epoch 1 ended"));
}

#[tokio::test]
async fn an_archive_gap_is_reported_and_no_restore_crosses_it() {
    let bed = Testbed::new().await;
    bed.back_up(5, "A:1-5", &[]).await;
    let names = bed.archive(1, "", "A", 1..=90).await;
    fs::remove_file(bed.path(&names[2])).unwrap();
    refuses(&bed, Moment::Latest, ":21-30").await;
    assert!(bed.check(false).await.problems[0].contains(":21-30"));
    assert_eq!(
        bed.store.coverage(&bed.prefix).await.unwrap().until_ms,
        Some(20_000)
    );
    bed.back_up(30, "A:1-30", &[]).await;
    refuses(&bed, at(25), ":21-30").await;
    reaches(&bed, at(15), "at5", "A:1-15").await;
    assert_eq!(
        bed.store.coverage(&bed.prefix).await.unwrap().from_ms,
        Some(30_000)
    );
    // Truncate the last segment. The next archiver must fetch its transactions again.
    bed.damage(&names[8], |bytes| bytes.truncate(bytes.len() - 5));
    assert_eq!(
        bed.store.archive_end(&bed.prefix).await.unwrap().position,
        Some(set("A:1-80"))
    );
    bed.archive(1, "A:1-80", "A", 81..=95).await;
    reaches(&bed, Moment::Latest, "at30", "A:1-95").await;
    bed.damage(&names[5], |bytes| bytes[30] ^= 1);
    reaches(&bed, at(45), "at30", "A:1-45").await;
    refuses(&bed, Moment::Latest, &names[5]).await;
    refuses(&bed, Moment::Latest, "`vtctl store check --read-all`").await;
    assert!(
        bed.check(true)
            .await
            .problems
            .contains(&format!("{} is damaged", names[5]))
    );
}

#[tokio::test]
async fn a_backup_taken_during_writes_is_used_only_for_restore_targets_after_its_last_gtid() {
    let bed = Testbed::new().await;
    let manifest = Manifest {
        gtid_high: set("A:1-15"),
        ..bed.manifest(15, "A:1-10")
    };
    bed.store
        .finish_backup(&manifest, Map::default())
        .await
        .unwrap();
    assert!(!bed.plan(Moment::Latest).await.unwrap().exact);
    bed.archive(1, "A:1-10", "A", 11..=20).await;
    refuses(&bed, at(12), "no backup from before").await;
    assert_eq!(bed.plan(at(15)).await.unwrap().transactions, 5);
}

#[tokio::test]
async fn a_restored_replica_set_inherits_the_earlier_backup_history_only_up_to_the_restore_point() {
    let mut bed = Testbed::new().await;
    bed.back_up(5, "A:1-5", &[]).await;
    bed.back_up(40, "A:1-40", &[]).await;
    bed.archive(1, "", "A", 1..=50).await;
    let parent = bed.prefix.clone();
    bed.prefix.lineage = 7;
    for (start, outcome) in [
        ("A:1-25", "ok"),
        ("A:1-25", "ok"),
        ("A:1-26", "store.conflict"),
    ] {
        assert_eq!(
            code(
                bed.store
                    .begin_lineage(&bed.prefix, &parent, &set(start))
                    .await
            ),
            outcome
        );
    }
    bed.archive(9, "A:1-25", "B", 1..=5).await;
    reaches(&bed, Moment::Latest, "at5", "A:1-25,B:1-5").await;
    reaches(&bed, at(45), "at40", "A:1-45").await;
    refuses(&bed, Moment::Set(set("A:1-30,B:1")), ":26-30").await;
    assert_eq!(
        bed.store.prefixes().await.unwrap(),
        [parent, bed.prefix.clone()]
    );
}

#[tokio::test]
async fn a_replica_set_that_starts_again_empty_leaves_its_earlier_backups_restorable() {
    let mut bed = Testbed::new().await;
    bed.back_up(5, "A:1-5", &[]).await;
    bed.archive(1, "", "A", 1..=50).await;
    let parent = bed.prefix.clone();
    bed.prefix.lineage = 2;
    let (store, child) = (&bed.store, &bed.prefix);
    store.begin_lineage(child, &parent, &set("")).await.unwrap();
    bed.archive(2, "", "B", 1..=5).await;
    store.end_epoch(child, 2, &set("B:1-5")).await.unwrap();
    reaches(&bed, at(99), "at5", "A:1-50").await;
    let coverage = store.coverage(&parent).await.unwrap();
    assert_eq!(coverage.diverged_backups, [""; 0]);
}

#[tokio::test]
async fn the_recovery_window_survives_overlapping_streams_and_garbage_collection() {
    let mut deleted = 0;
    for seed in 0..6 {
        let (bed, mut random) = (Testbed::new().await, StdRng::seed_from_u64(seed));
        let (mut epoch, mut end) = (1, 1_u64);
        while end < 90 {
            let from = random.random_range(end.saturating_sub(12).max(1)..=end);
            end += random.random_range(1..40);
            bed.archive(epoch, &format!("A:1-{from}"), "A", from + 1..=end)
                .await;
            if random.random() {
                bed.store
                    .end_epoch(&bed.prefix, epoch, &set(&format!("A:1-{end}")))
                    .await
                    .unwrap();
                epoch += 1;
            }
        }
        for second in [
            1,
            random.random_range(2..40),
            random.random_range(40..60),
            80,
        ] {
            bed.back_up(second, &format!("A:1-{second}"), &[]).await;
        }
        let promised = random.random_range(1..90);
        bed.collect(0, promised).await.unwrap();
        deleted += bed.collect(10, promised).await.unwrap().deleted;
        for second in (promised % 5..=end).step_by(5) {
            match bed.plan(at(second)).await {
                Ok(plan) => assert_eq!(plan.target, set(&format!("A:1-{second}")), "seed {seed}"),
                Err(error) => assert!(second < promised, "seed {seed}, second {second}: {error}"),
            }
        }
        assert_eq!(bed.check(true).await.problems, [""; 0], "seed {seed}");
    }
    assert!(deleted > 0);
}

#[tokio::test]
async fn no_restore_crosses_a_divergence_of_archive_and_primary() {
    let bed = Testbed::new().await;
    bed.back_up(5, "A:1-5", &[]).await;
    bed.archive(1, "", "A", 1..=20).await;
    bed.store
        .note_break(&bed.prefix, 1, set("A:1-20"))
        .await
        .unwrap();
    bed.archive(1, "A:1-20", "A", 21..=40).await;
    for second in [19, 25] {
        refuses(&bed, Moment::Latest, "diverged").await;
        let manifest = Manifest {
            begin_ms: u64::MAX,
            ..bed.manifest(second, &format!("A:1-{second}"))
        };
        bed.store
            .finish_backup(&manifest, Map::default())
            .await
            .unwrap();
    }
    reaches(&bed, at(20), "at5", "A:1-20").await;
    reaches(&bed, Moment::Latest, "at25", "A:1-40").await;
    assert_eq!(
        bed.store.coverage(&bed.prefix).await.unwrap().from_ms,
        Some(25_000)
    );
}

#[tokio::test]
async fn a_restore_to_a_point_between_failovers_omits_the_transactions_they_discarded() {
    let bed = Testbed::new().await;
    bed.back_up(1, "A:1", &[]).await;
    for epoch in 1..=6 {
        // Each epoch archives ten transactions that survive the failover, and three of another server that do not.
        let (before, kept) = (
            format!("A:1-{}", epoch * 10 - 9),
            format!("A:1-{}", epoch * 10 + 1),
        );
        bed.archive(epoch, &before, "A", epoch * 10 - 8..=epoch * 10 + 1)
            .await;
        bed.archive(epoch, &kept, "B", epoch * 3..=epoch * 3 + 2)
            .await;
        bed.store
            .end_epoch(&bed.prefix, epoch, &set(&kept))
            .await
            .unwrap();
    }
    reaches(&bed, at(25), "at1", "A:1-25").await;
    reaches(&bed, Moment::Latest, "at1", "A:1-61").await;
}

#[tokio::test]
async fn a_restore_uses_an_older_backup_if_the_nearest_was_deleted_and_fails_if_none_is_left() {
    let bed = Testbed::new().await;
    for second in [5, 20, 40] {
        bed.back_up(second, &format!("A:1-{second}"), &[]).await;
    }
    bed.archive(1, "", "A", 1..=50).await;
    for (base, next) in [("at20", Some("at5")), ("at5", None)] {
        bed.store.delete_backup(&bed.prefix, base).await.unwrap();
        match next {
            Some(base) => reaches(&bed, at(30), base, "A:1-30").await,
            None => refuses(&bed, at(30), "no backup from before").await,
        }
    }
}

#[tokio::test]
async fn a_binlog_reader_gets_the_archived_segments_it_lacks_or_an_error_that_names_the_gap() {
    let bed = Testbed::new().await;
    let names = bed.archive(1, "", "A", 1..=50).await;
    let (have, wanted) = (set("A:1-15,B:7"), set("A:16-35"));
    let legs = bed.store.legs("main", &have, &wanted).await.unwrap();
    assert_eq!(
        (&legs[0].take, &legs[0].segments()[..]),
        (&wanted, &names[1..4])
    );
    fs::remove_file(bed.path(&names[2])).unwrap();
    let refused = bed.store.legs("main", &have, &wanted).await.unwrap_err();
    assert!(refused.to_string().contains(":21-30"), "{refused}");
}

#[tokio::test]
async fn a_statement_search_reads_only_as_far_back_as_needed() {
    let bed = Testbed::new().await;
    let drops = (1..=700).map(|number| ("shop$_80.", format!("DROP TABLE `t{number}`")));
    let names = archive_of(&bed, drops.collect()).await;
    bed.damage(&names[2], |bytes| bytes[30] ^= 1);
    let (store, prefix) = (&bed.store, &bed.prefix);
    let shards = ["shop$_80".to_owned(), "shop$80_".to_owned()];
    // Cases: one shard to search; two, so the search goes ten minutes further back for the second; any schema.
    for (schemas, number) in [(&shards[..1], 45), (&shards[..], 690), (&shards[..0], 690)] {
        let text = format!("DROP TABLE t{number}");
        let found = store.find_statement(prefix, &text, schemas, Duration::MAX);
        assert_eq!(
            found.await.unwrap().unwrap().gtid,
            set(&format!("A:{number}"))
        );
    }
    // The search must fail, because the damaged segment may hold a newer match than any older segment.
    let through_damage = store.find_statement(prefix, "t5", &[], Duration::MAX);
    assert_eq!(code(through_damage.await), "store.damaged");
    let late = store.find_statement(prefix, "t5", &[], Duration::ZERO);
    let text = late.await.unwrap_err().to_string();
    assert!(text.contains("since 1970-01-01 00:11:31"), "{text}");
}

#[tokio::test]
async fn a_restore_plan_names_the_application_writes_nearest_its_target_and_skips_health_checks() {
    let bed = Testbed::new().await;
    // The last write before the target is in the base backup, so none of the plan's segments has it.
    bed.back_up(20, "A:1-20", &[]).await;
    let table = |number: u64| match number {
        3 | 5 | 62 | 64 => "shop.orders",
        28 | 47 => "other.t",
        _ => "vitrail.write_probes",
    };
    let rows = (1..=80).map(|number| (table(number), String::new()));
    let names = archive_of(&bed, rows.collect()).await;
    let plan = bed.plan(at(35)).await.unwrap();
    let around = async |schemas: &[String]| {
        let (last, next) = plan.writes_around(&bed.store, schemas).await.unwrap();
        [last, next].map(|it| it.map(|it| it.time_us / 1_000_000))
    };
    assert_eq!(around(&["shop".to_owned()]).await, [Some(5), Some(62)]);
    assert_eq!(around(&[]).await, [Some(28), Some(47)]);
    assert_eq!(around(&["idle".to_owned()]).await, [None, None]);
    bed.damage(&names[5], |bytes| bytes[30] ^= 1);
    assert_eq!(around(&["shop".to_owned()]).await, [Some(5), None]);
}
