//! Tests of tablets whose rows differ from the primary's: they are reported, and promoted only if nobody else can be.

use super::*;

fn with_differences(differing: &[u32]) -> Stage {
    let mut stage = Stage::stable(1);
    for index in 0..3 {
        if differing.contains(&index) {
            stage.report(index).differing_tables = vec!["`shop`.`item`".to_owned()];
        }
        stage.position(index, "A:1-9", "A:1-9");
        stage.reports(index);
    }
    stage
}

#[test]
fn a_failover_avoids_tablets_with_differing_rows_but_keeps_acknowledged_writes() {
    for (differing, of_first, expected) in [
        (vec![1], "A:1-9", 2),
        (vec![2], "A:1-9", 1),
        (vec![1, 2], "A:1-9", 1),
        (vec![1], "A:1-10", 1),
    ] {
        let mut stage = with_differences(&differing);
        stage.position(1, of_first, of_first);
        stage.exit(0);
        stage.reports(0);
        for index in [1, 2] {
            stage.revoke(index);
            stage.reports(index);
        }
        assert_eq!(
            stage.set(0).primary,
            Some(alias(expected)),
            "{differing:?} {of_first}"
        );
    }
}

#[test]
fn a_switchover_avoids_a_tablet_with_differing_rows_unless_it_is_named() {
    let stage = with_differences(&[1]);
    assert_eq!(findings::ids(&stage), "rows-differ");
    let (state, health) = (stage.core.state(), stage.core.health());
    for (named, expected) in [(None, 2), (Some(alias(1)), 1)] {
        let command =
            intent::switchover(state, health, &set_name(0), named.as_ref(), "a", stage.now)
                .unwrap();
        let message = &command.events[0].message;
        assert!(
            message.contains(&format!("to {}", alias(expected))),
            "{message}"
        );
    }
}
