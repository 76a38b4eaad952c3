//! Tests of keys, packs and garbage collection, including damaged, missing and foreign objects.

use std::{future::poll_fn, os::unix::fs::PermissionsExt, task::Poll};

use super::*;

async fn first_pack(bed: &Testbed, manifest: &Manifest) -> String {
    bed.prefix
        .pack_name(&bed.store.map(manifest).await.unwrap().packs[0].id)
        .unwrap()
}

#[test]
fn a_stored_object_that_was_modified_or_renamed_fails_authentication() {
    for encrypts in [true, false] {
        let cipher = sealed::Cipher {
            key: [7; 32],
            encrypts,
        };
        let bytes = cipher.seal("a").finish(b"salary", &[]);
        assert_eq!(cipher.open("a", &bytes).unwrap().head, b"salary");
        assert_eq!(
            bytes.windows(6).any(|window| window == b"salary"),
            !encrypts
        );
        assert_ne!(bytes, cipher.seal("a").finish(b"salary", &[]));
        assert_eq!(code(cipher.open("b", &bytes)), "store.damaged");
        assert_eq!(
            code(cipher.open("a", &bytes).unwrap().seal.open(1, &bytes[24..])),
            "store.damaged"
        );
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(cipher.open("a", &changed).is_err() && cipher.open("a", &bytes[..at]).is_err());
        }
    }
}

#[test]
fn an_invalid_store_url_is_refused_without_repeating_it_in_the_error() {
    for good in [
        "/backups",
        "file:///my backups",
        "s3://bucket",
        "s3://bucket/a/b/?endpoint=http://127.0.0.1:9&region=eu-1",
    ] {
        assert_eq!(check_url(good), Ok(()));
    }
    for bad in [
        "",
        "here",
        "gs://b",
        "s3://",
        "s3://b/../c",
        "s3://id:hunter2@b",
        "s3://b?secret=hunter2",
        "s3://b?endpoint=http://",
        "s3://b?endpoint=http://id:hunter2@h",
    ] {
        assert!(!check_url(bad).unwrap_err().to_string().contains("hunter2"));
    }
}

#[tokio::test]
async fn a_store_opens_only_if_it_exists_and_belongs_to_this_cluster() {
    let bed = Testbed::with(|config| config.key_file = None).await;
    assert_eq!(code(Store::create(&bed.config, "demo-0011.17").await), "ok");
    assert_eq!(
        code(Store::create(&bed.config, "demo-0022").await),
        "store.foreign"
    );
    let with_key = StoreConfig {
        key_file: Some(bed.folder.path().join("key")),
        ..bed.config.clone()
    };
    assert_eq!(code(Store::create(&with_key, CLUSTER).await), "store.key");
    assert_eq!(
        code(
            bed.store
                .delete_backup(&bed.prefix, "../../../../store.json")
                .await
        ),
        "store.config"
    );
    fs::write(bed.path("store.json"), r#"{"format": 2}"#).unwrap();
    assert!(
        Store::open(&bed.config, None)
            .await
            .unwrap_err()
            .to_string()
            .contains("format 2")
    );
    fs::remove_file(bed.path("store.json")).unwrap();
    assert_eq!(code(Store::open(&bed.config, None).await), "store.absent");
    assert_eq!(code(bed.store.backups(&bed.prefix).await), "store.absent");
}

#[tokio::test]
async fn encryption_keys_can_be_rotated_but_a_lost_key_is_never_replaced() {
    let bed = Testbed::new().await;
    let (backup, old) = (
        bed.back_up(1, "", &pages(1..3)).await,
        bed.store.key_id().unwrap(),
    );
    let path = bed.folder.path().join("next");
    let key = Key::create(&path).unwrap();
    assert_eq!(code(Key::create(&path)), "store.key");
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert!(
        fs::read_to_string(&path)
            .unwrap()
            .trim()
            .ends_with(&key.confirmation())
    );
    let next = StoreConfig {
        key_file: Some(path),
        ..bed.config.clone()
    };
    for config in [
        &next,
        &StoreConfig {
            key_file: None,
            ..next.clone()
        },
    ] {
        assert!(
            Store::create(config, CLUSTER)
                .await
                .unwrap_err()
                .to_string()
                .contains(old)
        );
    }
    bed.store.add_key(&key).await.unwrap();
    assert_eq!(code(bed.store.remove_key(old).await), "store.key");
    let store = Store::open(&next, None).await.unwrap();
    store.remove_key(old).await.unwrap();
    assert_eq!(store.backups(&bed.prefix).await.unwrap(), [backup]);
    assert_eq!(code(Store::open(&bed.config, None).await), "store.key");
    assert_eq!(code(bed.store.remove_key(&key.id()).await), "store.key");
    fs::remove_dir_all(bed.path("keys")).unwrap();
    assert_eq!(code(Store::create(&next, CLUSTER).await), "store.key");
}

#[tokio::test]
async fn only_new_pages_are_stored_and_only_unreachable_ones_deleted() {
    let bed = Testbed::new().await;
    let later = now_ms() / 1000 + 3600;
    // Simulate a backup that was interrupted before its manifest was written.
    bed.pack(&pages(1..=40)).await;
    let first = bed.back_up(later, "", &pages(0..=100)).await;
    let changed = [pages((0..=45).chain([500])), b"short".to_vec()].concat();
    let second = bed.back_up(later + 1, "", &changed).await;
    // Only five of one pack's sixty pages are still in use, so they are packed again.
    let third = bed.back_up(later + 2, "", &changed).await;
    assert_eq!(
        [&first, &second, &third].map(|backup| backup.bytes_new as usize / PAGE),
        [60, 1, 5]
    );
    let foreign = bed.path(&bed.prefix.name("packs/README").unwrap());
    fs::write(&foreign, "not ours").unwrap();
    bed.store
        .delete_backup(&bed.prefix, &first.id)
        .await
        .unwrap();
    assert_eq!(bed.collect(0, 0).await.unwrap(), Collected::default());
    bed.store
        .delete_backup(&bed.prefix, &second.id)
        .await
        .unwrap();
    for (now_ms, marked, deleted) in [(100, 1, 0), (109, 1, 0), (110, 0, 1), (200, 0, 0)] {
        let dry = bed
            .store
            .collect(
                &bed.prefix,
                &Collect {
                    now_ms,
                    grace_ms: 10,
                    log_from_ms: 0,
                    dry_run: true,
                },
            )
            .await
            .unwrap();
        assert_eq!((dry.marked, dry.deleted), (marked, deleted));
        assert_eq!(bed.collect(now_ms, 0).await.unwrap(), dry);
    }
    assert!(bed.read(&third).await.unwrap() == changed && foreign.exists());
    bed.damage(&third.map_name().unwrap(), Vec::clear);
    assert_eq!(bed.collect(300, 0).await.unwrap(), Collected::default());
}

#[tokio::test]
async fn a_missing_page_map_or_manifest_is_reported_and_does_not_stop_garbage_collection() {
    for fault in ["missing", "flipped", "manifest"] {
        let bed = Testbed::new().await;
        let base = now_ms() / 1000;
        let mut backups = Vec::new();
        for (second, number) in [(1, 25), (2, 45), (3, 55), (4, 58)] {
            let gtid = format!("A:1-{number}");
            backups.push(bed.back_up(base + second, &gtid, &pages([number])).await);
        }
        let segments = bed.archive(1, "", "A", 1..=60).await;
        let lost = &backups[1];
        let name = match fault {
            "manifest" => bed.prefix.manifest_name(&lost.id).unwrap(),
            _ => lost.map_name().unwrap(),
        };
        let saved = fs::read(bed.path(&name)).unwrap();
        match fault {
            "missing" => fs::remove_file(bed.path(&name)).unwrap(),
            _ => bed.damage(&name, |bytes| bytes[30] ^= 1),
        }
        bed.collect(0, base + 2).await.unwrap();
        bed.collect(10, base + 2).await.unwrap();
        // The first backup now covers the start of the recovery window, so the log is kept from A:21 on.
        let kept: Vec<bool> = segments.iter().map(|it| bed.path(it).exists()).collect();
        assert_eq!(kept, [false, false, true, true, true, true], "{fault}");
        let checked = bed.check(false).await;
        assert_eq!(checked.broken_backups, [lost.id.as_str()], "{fault}");
        fs::write(bed.path(&name), saved).unwrap();
        assert!(bed.read(lost).await.unwrap() == pages([45]), "{fault}");
    }
}

#[tokio::test]
async fn binlogs_of_the_oldest_backup_are_kept_while_its_page_map_or_manifest_is_missing() {
    for fault in ["map", "manifest"] {
        let bed = Testbed::new().await;
        let base = now_ms() / 1000;
        let oldest = bed.back_up(base, "A:1-25", &pages([1])).await;
        bed.back_up(base + 2, "A:1-45", &pages([2])).await;
        bed.back_up(base + 3, "A:1-55", &pages([3])).await;
        bed.archive(1, "", "A", 1..=60).await;
        let name = match fault {
            "map" => oldest.map_name().unwrap(),
            _ => bed.prefix.manifest_name(&oldest.id).unwrap(),
        };
        bed.damage(&name, |bytes| bytes[30] ^= 1);
        bed.collect(0, base + 1).await.unwrap();
        bed.collect(10, base + 1).await.unwrap();
        bed.damage(&name, |bytes| bytes[30] ^= 1);
        let plan = bed.plan(Moment::Before(set("A:40"))).await.unwrap();
        assert_eq!(plan.base.id, oldest.id, "{fault}");
    }
}

#[test]
fn a_backup_that_expires_during_a_check_is_not_reported_as_broken() {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().max_blocking_threads(1).build();
    runtime.unwrap().block_on(async {
        // Each iteration pauses the store check one read later, until the check finishes before the pause.
        for reads in 0.. {
            let bed = Testbed::new().await;
            for second in 1..=3 {
                bed.back_up(second, "", &pages(1..9)).await;
            }
            let progress = Progress::default();
            let mut check = Box::pin(bed.store.check(&bed.prefix, true, &progress));
            if !pause_after(reads, &mut check).await {
                assert!(reads > 10, "the check has ended after {reads} reads");
                break;
            }
            bed.store.delete_backup(&bed.prefix, "at3").await.unwrap();
            let problems = check.await.unwrap().problems;
            assert_eq!(problems, [""; 0], "after {reads} reads");
        }
    });
}

/// Polls `work` for `reads` reads; returns false if it finishes first. The runtime needs exactly one blocking thread.
async fn pause_after(mut reads: usize, work: &mut (impl Future + Unpin)) -> bool {
    poll_fn(|context| {
        // Keep the blocking thread busy, because a read that completes immediately would not yield to this function.
        let (_busy, released) = std::sync::mpsc::channel::<()>();
        tokio::task::spawn_blocking(move || released.recv());
        match std::pin::Pin::new(&mut *work).poll(context) {
            Poll::Pending if reads > 0 => {
                reads -= 1;
                Poll::Pending
            }
            polled => Poll::Ready(polled.is_pending()),
        }
    })
    .await
}

#[tokio::test]
async fn a_backup_is_usable_without_the_list_of_its_data_files() {
    let bed = Testbed::new().await;
    let backup = bed.back_up(1, "", &pages(1..9)).await;
    let (list, packs) = (
        backup.pack_list_name().unwrap(),
        bed.store.map(&backup).await.unwrap().packs,
    );
    // The list of packs may be intact, corrupt or, as in backups of earlier versions, missing.
    for fault in ["none", "flipped", "missing"] {
        match fault {
            "flipped" => bed.damage(&list, |bytes| bytes[30] ^= 1),
            "missing" => fs::remove_file(bed.path(&list)).unwrap(),
            _ => {}
        }
        assert_eq!(bed.store.packs_of(&backup).await.unwrap(), packs);
        assert_eq!(bed.collect(0, 0).await.unwrap(), Collected::default());
        assert_eq!(bed.check(true).await.problems, [""; 0], "{fault}");
    }
}

#[tokio::test]
async fn a_backup_cannot_be_finished_after_its_data_files_were_garbage_collected() {
    let bed = Testbed::new().await;
    let ((in_time, _), (late, _)) = (bed.pack(&pages([1])).await, bed.pack(&pages([2])).await);
    assert_eq!(bed.collect(0, 0).await.unwrap().marked, 2);
    bed.store
        .finish_backup(&bed.manifest(1, ""), in_time)
        .await
        .unwrap();
    assert_eq!(bed.collect(10, 0).await.unwrap().deleted, 1);
    assert_eq!(
        code(bed.store.finish_backup(&bed.manifest(2, ""), late).await),
        "store.missing"
    );
    assert_eq!(bed.check(true).await.problems, [""; 0]);
}

#[tokio::test]
async fn a_missing_or_corrupt_data_file_is_reported_and_avoided_by_restores_and_later_backups() {
    for fault in ["missing", "cut", "flipped", "foreign"] {
        let bed = Testbed::new().await;
        let (good, bad) = (
            bed.back_up(1, "", &pages(1..9)).await,
            bed.back_up(2, "", &pages(11..19)).await,
        );
        let (name, other) = (first_pack(&bed, &bad).await, first_pack(&bed, &good).await);
        match fault {
            "missing" => fs::remove_file(bed.path(&name)).unwrap(),
            "cut" => bed.damage(&name, |bytes| bytes.truncate(9000)),
            "flipped" => bed.damage(&name, |bytes| bytes[9000] ^= 1),
            _ => bed.damage(&name, |bytes| *bytes = fs::read(bed.path(&other)).unwrap()),
        }
        let checked = bed.check(["flipped", "foreign"].contains(&fault)).await;
        assert!(
            checked.broken_backups == ["at2"] && checked.problems[0].contains(&name),
            "{fault}: {checked:?}"
        );
        assert!(bed.read(&bad).await.unwrap_err().is_loss());
        let plan = bed.plan(Moment::Latest).await.unwrap();
        assert!(
            plan.base == good && plan.notes[0].contains(&name),
            "{fault}: {plan:?}"
        );
        let again = bed.back_up(3, "", &pages(11..19)).await;
        assert!(bed.read(&again).await.unwrap() == pages(11..19));
    }
}

#[tokio::test]
async fn a_store_check_reports_a_deleted_manifest_and_file_paths_outside_the_data_directory() {
    let bed = Testbed::new().await;
    bed.back_up(1, "", &[]).await;
    fs::remove_file(bed.path(&bed.prefix.manifest_name("at1").unwrap())).unwrap();
    for (second, name) in [(2, "../x"), (3, "/x")] {
        let map = Map {
            packs: Vec::new(),
            files: vec![MappedFile::new(name.into(), 0, 0, &[])],
        };
        bed.store
            .finish_backup(&bed.manifest(second, ""), map)
            .await
            .unwrap();
    }
    assert_eq!(bed.check(false).await.broken_backups, ["at1", "at2", "at3"]);
}

#[tokio::test]
async fn the_newest_topology_backup_is_always_kept() {
    let bed = Testbed::new().await;
    for time_ms in [9, 10, 10] {
        bed.store
            .put_topology(time_ms, pages(1..time_ms as u32))
            .await
            .unwrap();
    }
    assert_eq!(
        code(bed.store.put_topology(10, Vec::new()).await),
        "store.conflict"
    );
    bed.store.trim_topologies(0).await.unwrap();
    assert_eq!(bed.store.topologies().await.unwrap(), [10]);
    assert!(bed.store.topology(10).await.unwrap() == pages(1..10));
}

#[tokio::test]
async fn the_last_topology_backup_of_each_recent_day_is_kept() {
    let bed = Testbed::new().await;
    let times = [(1, 5), (20, 1), (20, 2), (40, 1), (40, 2), (40, 3)]
        .map(|(day, ms): (u64, u64)| day * vt_proto::backups::DAY_MS + ms);
    for time_ms in times {
        bed.store.put_topology(time_ms, Vec::new()).await.unwrap();
    }
    bed.store.trim_topologies(2).await.unwrap();
    let kept = bed.store.topologies().await.unwrap();
    assert_eq!(kept, [times[2], times[4], times[5]]);
}

#[tokio::test]
async fn the_file_index_of_a_backup_with_a_hundred_thousand_tables_is_stored_and_read_back() {
    let bed = Testbed::new().await;
    let mut packer = bed.store.packer(&bed.prefix, "").await.unwrap();
    let places = packer.add(&pages([1]), PAGE);
    let file = |table: u32| {
        let name = format!("k{}/t{table}.ibd", table / 100);
        MappedFile::new(name, PAGE as u64, PAGE as u32, &places)
    };
    let map = packer.finish((0..100_000).map(file).collect());
    for pack in packer.full() {
        bed.store.put(&pack).await.unwrap();
    }
    let manifest = bed.manifest(1, "");
    bed.store.finish_backup(&manifest, map).await.unwrap();
    assert_eq!(bed.store.map(&manifest).await.unwrap().files.len(), 100_000);
}
