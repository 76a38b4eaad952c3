//! Tests reading the archive between two times.

use futures_util::FutureExt;

use super::*;

#[tokio::test]
async fn requests_that_are_no_longer_polled_do_not_block_the_store() {
    let bed = Testbed::new().await;
    let name = bed.archive(1, "", "A", 1..=10).await.remove(0);
    let mut idle = Vec::from_iter((0..200).map(|_| Box::pin(bed.store.segment(name.clone()))));
    for request in &mut idle {
        drop(request.now_or_never());
    }
    bed.store.segment(name).await.unwrap();
}

#[tokio::test]
async fn reading_a_time_range_of_archived_binlogs_returns_only_its_segments_and_reports_gaps() {
    let bed = Testbed::new().await;
    let names = bed.archive(1, "", "A", 1..=90).await;
    fs::remove_file(bed.path(&names[4])).unwrap();
    for ((from, until), read, missing) in [
        ((15, 25), "A:11-30", ""),
        ((35, 45), "A:31-40:51-60", "A:41-50"),
        ((65, 200), "A:61-90", ""),
    ] {
        let times = (from * 1_000_000, until * 1_000_000);
        let excerpt = crate::Excerpt::find(&bed.store, &bed.prefix, times)
            .await
            .unwrap();
        let mut found = GtidSet::new();
        let take = |segment: &Segment, _: &GtidSet| {
            for entry in &segment.entries {
                found = found.union(&entry.transaction.gtid);
            }
        };
        excerpt.read(&bed.store, take).await.unwrap();
        assert_eq!((found, excerpt.missing), (set(read), set(missing)));
        assert_eq!(excerpt.archived_until_us, 90_000_000);
    }
}
