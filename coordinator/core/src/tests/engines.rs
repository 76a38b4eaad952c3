//! Tests of non-InnoDB tables: they are reported, and no tablet becomes primary without their rows.

use super::*;

const TABLE: &str = "shop.old (MyISAM)";

#[test]
fn non_innodb_tables_are_audited_once_and_again_when_the_list_changes() {
    let mut stage = Stage::stable(1);
    let told = |stage: &Stage| {
        let kinds = stage.kinds();
        kinds.iter().filter(|it| *it == "tables.not_copied").count()
    };
    for (tables, expected) in [
        (vec![], 0),
        (vec![TABLE], 1),
        (vec![TABLE], 1),
        (vec![TABLE, "shop.other (CSV)"], 2),
    ] {
        // All tablets report the same tables; the event comes from the primary's report.
        for index in 0..3 {
            stage.report(index).not_copied = tables.iter().map(ToString::to_string).collect();
            stage.reports(index);
        }
        assert_eq!(told(&stage), expected, "{tables:?}");
    }
}

#[test]
fn a_tablet_that_lacks_non_innodb_rows_is_not_promoted_while_another_has_them() {
    for (lacking, expected) in [
        (vec![1], Some(alias(2))),
        (vec![2], Some(alias(1))),
        // Only the failed primary has the rows.
        (vec![1, 2], None),
    ] {
        let mut stage = Stage::stable(1);
        for index in 0..3 {
            stage.report(index).not_copied = vec![TABLE.to_owned()];
            stage.report(index).lacks_rows = lacking.contains(&index);
            stage.position(index, "A:1-9", "A:1-9");
            stage.reports(index);
        }
        let (state, health) = (stage.core.state(), stage.core.health());
        let to = alias(lacking[0]);
        let refused =
            intent::switchover(state, health, &set_name(0), Some(&to), "a", stage.now).unwrap_err();
        assert!(refused.to_string().contains(TABLE), "{refused}");
        stage.exit(0);
        stage.reports(0);
        for index in [1, 2] {
            stage.revoke(index);
            stage.reports(index);
        }
        let primary = &stage.set(0).primary;
        assert_eq!(
            primary.as_ref().filter(|it| **it != alias(0)),
            expected.as_ref(),
            "{lacking:?}"
        );
    }
}
