//! Generated statements give the same results as one server on 2, 4 and 16 shards, on one replica set and on two.
//! `make long SUITE=judge` runs more of them.

use std::time::Duration;

use vt_judge::generate::{Wish, generate};

#[tokio::test]
async fn generated_statements_return_the_same_results_on_shards_as_on_one_server()
-> anyhow::Result<()> {
    let statements = 1_500;
    let report = generate(&Wish {
        seed: 1,
        block: 500,
        statements,
        shards: vec![2, 4, 16],
        sets: vec![1, 2],
        router: None,
        has_known: true,
        time_max: Duration::MAX,
    })
    .await?;
    assert_eq!(report.wrong, 0, "{report}");
    assert!(report.refused() <= statements / 10, "{report}");
    assert!(report.paths["join keys"] >= statements / 20, "{report}");
    // Most statements must really be compared: few may fail on both sides or be inconclusive.
    assert!(
        report.failed <= statements / 5 && report.open() <= statements / 25,
        "{report}"
    );
    Ok(())
}
