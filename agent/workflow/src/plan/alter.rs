//! Plans the copies for an online schema change: which key identifies a row in both tables, and what cannot be copied.

use vt_planner::sharding::Column;
use vt_sql::{IgnoreCase, ddl::TableChange};

use super::flow::{Flow, implicit_default, needs_value};
use super::identity;
use super::local_time::{is_time, parses_times};
use super::table::{Table, charset, may_name, type_name};

/// The copy from the old table to the new one, and back.
#[derive(Debug)]
pub struct Alteration {
    pub forward: Flow,
    pub back: Flow,
}

/// Plans the copy for a schema change, or returns the reason why a copy cannot make it. `nulled` names the columns that a
/// foreign key can set to NULL.
pub fn plan(
    change: &TableChange,
    old: &Table,
    new: &Table,
    nulled: &[String],
) -> Result<Alteration, String> {
    check_kept_columns(change, old, new)?;
    let [old_key, new_key] = identity::choose(change, [old, new], nulled)?;
    let old_name = |name: &str| {
        let mut names = old.columns.iter().map(|it| &it.name);
        names
            .find(|it| change.new_name(it) == Some(name.to_lower_name()))
            .cloned()
    };
    let (from, to) = ((old, old_key), (new, new_key));
    let mut forward = Flow::new(from.clone(), to.clone(), |name| change.new_name(name));
    let mut back = Flow::new(to, from, old_name);
    back.is_exact = true;
    if let Some(column) = back.extra().first().filter(|_| !back.saves_extra()) {
        return Err(format!(
            "table {} keeps no unique key, so the way back would lose the values of column {}; drop that in a statement of its own",
            old.name, column.name
        ));
    }
    let mut extra = forward.extra().iter();
    if let Some(column) = extra.find(|it| needs_value(it) && implicit_default(it).is_none()) {
        return Err(format!("the new column {} needs a DEFAULT", column.name));
    }
    forward.adds_expressions = new
        .expressions
        .iter()
        .any(|it| !old.expressions.contains(it))
        || forward
            .extra()
            .iter()
            .any(|it| it.default_expression.is_some());
    if converts_times(&forward, new) {
        (forward.needs_local_time, back.needs_local_time) = (true, true);
    }
    forward.sets_next_id = change.sets_next_id;
    forward.recomputes_local_index = old.computes_local_times()
        && old.has_computed_index()
        && keeps_generated(&forward, old, new);
    forward.generated = unaffected_generated(&forward, old, new);
    let may_change = |name: &&String| {
        old.column(name).is_some_and(|it| it.is_generated)
            && forward.generated.iter().all(|it| it.0.name != **name)
    };
    let mut key = forward.source_key.columns.iter().map(|it| &it.name);
    if let Some(name) = key.find(may_change) {
        return Err(format!(
            "rows of table {} are found by the generated column {name}, whose values may change; add another unique key first",
            old.name
        ));
    }
    back.generated.clone_from(&forward.generated);
    Ok(Alteration { forward, back })
}

/// Refuses a change that MySQL has read otherwise than `TableChange`. Neither the copy nor the comparison would notice
/// that a column's values are left out.
fn check_kept_columns(change: &TableChange, old: &Table, new: &Table) -> Result<(), String> {
    let is_lost = |it: &&Column| {
        let name = change.new_name(&it.name);
        name.is_some_and(|name| new.column(&name).is_none())
    };
    match old.columns.iter().find(is_lost) {
        None => Ok(()),
        Some(Column { name, .. }) => Err(format!(
            "it is unclear what becomes of column {name}; drop or rename it in a statement of its own"
        )),
    }
}

/// The generated columns to compare between old and new table. Empty if the schema change may alter any of their
/// values: MySQL computes them from columns that are compared anyway.
fn unaffected_generated(flow: &Flow, old: &Table, new: &Table) -> Vec<(Column, Column)> {
    let [before, after] =
        [old, new].map(|it| Vec::from_iter(it.columns.iter().filter(|it| it.is_generated)));
    let is_read = |column: &&Column| {
        !column.is_generated && new.expressions.iter().any(|it| may_name(it, &column.name))
    };
    let is_kept = |column: &Column| {
        flow.copied()
            .iter()
            .any(|(from, to)| from == column && to == column)
    };
    let is_unchanged = if new.computes_local_times() {
        keeps_generated(flow, old, new)
    } else {
        (&before, &old.expressions) == (&after, &new.expressions)
    };
    let is_unaffected = is_unchanged && new.columns.iter().filter(is_read).all(is_kept);
    let pairs = before.into_iter().map(|it| (it.clone(), it.clone()));
    pairs.filter(|_| is_unaffected).collect()
}

/// Whether MySQL may make the change in place, and so without computing the old table's generated columns again.
fn keeps_generated(flow: &Flow, old: &Table, new: &Table) -> bool {
    let is_virtual = |it: &Column| new.virtual_columns.contains(&it.name.to_lower_name());
    let [mut before, mut after] =
        [old, new].map(|it| it.columns.iter().filter(|it| it.is_generated));
    let mut copied = flow.copied().iter();
    copied.all(|(from, to)| (type_name(from), charset(from)) == (type_name(to), charset(to)))
        && before.all(|it| new.columns.contains(it))
        && after.all(|it| old.columns.contains(it) || is_virtual(it))
        && old
            .expressions
            .iter()
            .all(|it| new.expressions.contains(it))
        && new.checks.iter().all(|it| old.checks.contains(it))
}

fn converts_times(flow: &Flow, target: &Table) -> bool {
    let is_timestamp = |it: &Column| type_name(it) == "timestamp";
    let has_local_default = |column: &Column| {
        let Some(expression) = column.default_expression.as_deref().map(str::to_lowercase) else {
            return false;
        };
        let clocks = ["current_timestamp", "now(", "curdate(", "curtime("];
        if is_timestamp(column) {
            !clocks[..2].iter().any(|it| expression.starts_with(it))
        } else {
            clocks.iter().any(|it| expression.contains(it))
                || target.reads_local_time(&expression)
                || is_time(column) && target.may_be_text(&expression)
        }
    };
    let mut copied = flow.copied().iter();
    copied.any(|(old, new)| is_timestamp(old) != is_timestamp(new) || parses_times(old, new))
        || flow.extra().iter().any(has_local_default)
}

/// The columns of `before` that are a TIMESTAMP both before and after the change.
pub fn kept_timestamps(change: &TableChange, before: &Table, after: &Table) -> Vec<String> {
    let is_kept = |old: &&Column| {
        let new = change.new_name(&old.name).and_then(|it| after.column(&it));
        new.is_some_and(|new| [*old, new].iter().all(|it| type_name(it) == "timestamp"))
    };
    let kept = before.columns.iter().filter(is_kept);
    kept.map(|it| it.name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use vt_sql::LexOptions;

    use super::*;
    use crate::plan::table::{Name, tests::table};

    fn planned(clauses: &str, old: &Table, new: &Table) -> Result<Alteration, String> {
        let sql = format!("ALTER TABLE t {clauses}");
        plan(
            &TableChange::parse(&sql, &LexOptions::default()).unwrap(),
            old,
            new,
            &[],
        )
    }

    #[test]
    fn renamed_columns_are_copied_and_readded_ones_are_not() {
        let old = table(&["id int", "a int", "c int"], &["id"]);
        let new = table(&["k bigint", "b int", "c int"], &["k"]);
        let found = planned(
            "CHANGE id k BIGINT, CHANGE a b INT, DROP c, ADD c INT NOT NULL",
            &old,
            &new,
        );
        let Alteration { forward, back } = found.unwrap();
        let sql = |flow: &Flow| {
            flow.insert("s", &Name::new("x", "t"), "TRUE")
                .replace('`', "")
        };
        assert_eq!(
            sql(&forward),
            "INSERT INTO x.t (k, b, c) SELECT id, a, 0 FROM s WHERE TRUE"
        );
        assert_eq!(
            sql(&back),
            "INSERT INTO x.t (id, a, c) SELECT k, b, 0 FROM s WHERE TRUE"
        );
    }

    #[test]
    fn only_columns_that_stay_a_timestamp_count_as_kept_timestamps() {
        let old = [
            "a timestamp",
            "b timestamp(3)",
            "c timestamp",
            "d timestamp",
            "e datetime",
        ];
        let new = [
            "a timestamp",
            "x timestamp(6)",
            "c timestamp",
            "d datetime",
            "e timestamp",
        ];
        let sql = "ALTER TABLE t CHANGE b x TIMESTAMP(6), DROP c, ADD c TIMESTAMP, MODIFY d DATETIME, MODIFY e TIMESTAMP";
        let change = TableChange::parse(sql, &LexOptions::default()).unwrap();
        let kept = kept_timestamps(&change, &table(&old, &[]), &table(&new, &[]));
        assert_eq!(kept, ["a", "b"]);
    }

    #[test]
    fn a_column_that_disappears_without_a_drop_is_refused() {
        let old = table(&["id int", "a int"], &["id"]);
        let new = table(&["id int", "b int"], &["id"]);
        let refusal = planned("ADD b INT", &old, &new).err().unwrap();
        assert!(refusal.contains("what becomes of column a"), "{refusal}");
    }

    #[test]
    fn a_unique_key_whose_distinct_values_become_equal_after_the_alter_is_not_used_to_copy_rows() {
        let with = |collation: &str, keys: &[&str]| {
            table(&[&format!("name varchar(9) {collation}"), "id int"], keys)
        };
        let change = "CONVERT TO CHARACTER SET utf8mb4";
        let by_values = planned(
            change,
            &with("latin1_bin", &["name"]),
            &with("utf8mb4_0900_ai_ci", &["name"]),
        );
        let key = by_values.unwrap().forward.source_key;
        assert_eq!((key.names().as_str(), key.indexed), ("`id`", 0));
        let keys = ["name", "id"];
        let found = planned(
            change,
            &with("latin1_bin", &keys),
            &with("utf8mb4_0900_ai_ci", &keys),
        );
        assert_eq!(found.unwrap().forward.source_key.names(), "`id`");
    }

    #[test]
    fn converting_a_timestamp_or_a_string_to_a_local_time_needs_the_local_time_zone() {
        let with = |definition: &str| table(&["id int", &format!("at {definition}")], &["id"]);
        for (old, new, needs) in [
            ("timestamp", "timestamp(6)", false),
            ("timestamp", "datetime", true),
            ("varchar(40)", "date", true),
            ("datetime", "date", false),
        ] {
            let found = planned("MODIFY at X", &with(old), &with(new)).unwrap();
            assert_eq!(found.forward.needs_local_time, needs, "{old} to {new}");
        }
    }

    #[test]
    fn only_an_expression_on_time_columns_needs_the_local_time_zone() {
        for (expression, needs) in [("(`id` + 1)", false), ("cast(`At` as date)", true)] {
            let mut table = table(&["id int", "at timestamp"], &["id"]);
            table.expressions.push(expression.to_owned());
            let flow = planned("FORCE", &table, &table).unwrap().forward;
            assert_eq!(
                (flow.needs_local_time, flow.environment_problem().is_some()),
                (needs, needs)
            );
        }
    }

    #[test]
    fn a_default_that_depends_on_the_time_zone_needs_the_local_zone() {
        for (column, default, needs) in [
            ("x int", "hour(`at`)", true),
            ("x char(30)", "now()", true),
            ("x datetime", "CURRENT_TIMESTAMP", true),
            ("x timestamp", "makedate(2020,`id`)", true),
            ("x timestamp", "CURRENT_TIMESTAMP", false),
            ("x int", "unix_timestamp()", false),
        ] {
            let old = table(&["id int", "at timestamp"], &["id"]);
            let mut new = table(&["id int", "at timestamp", column], &["id"]);
            new.columns[2].default_expression = Some(default.to_owned());
            let mut flow = planned("ADD x X", &old, &new).unwrap().forward;
            flow.environment.utc_offset = Some(3_600);
            assert_eq!(flow.utc_offset() != 0, needs, "{column} {default}");
        }
    }

    #[test]
    fn dates_are_validated_only_when_the_alter_produces_new_date_values() {
        let with = |definition: &str| table(&["id int", definition], &["id"]);
        for (change, old, new, wanted) in [
            ("MODIFY a X", "a varchar(20)", "a date", (true, false)),
            ("MODIFY a X", "a datetime", "a bigint", (false, true)),
            ("MODIFY a X", "a date", "a datetime", (false, false)),
            ("DROP a, ADD b X", "a date", "b date", (true, false)),
            ("DROP a, ADD b X", "a date", "b date null", (false, false)),
        ] {
            let found = planned(change, &with(old), &with(new)).unwrap();
            assert_eq!(
                (found.forward.makes_dates(), found.back.makes_dates()),
                wanted,
                "{old} to {new}"
            );
        }
    }

    #[test]
    fn the_reverse_copy_checks_that_no_value_would_be_rounded() {
        let with = |definition: &str| table(&["id int", &format!("a {definition}")], &["id"]);
        let as_float =
            |it: &str| crate::plan::exact::nearest_float(&format!("CAST({it} AS DOUBLE)"));
        for (old, new, check) in [
            ("decimal(5,2)", "decimal(9,4)", "a <=> ROUND(a, 2)"),
            ("int", "double", "a <=> ROUND(a)"),
            (
                "int",
                "varchar(9)",
                "CAST(a AS DECIMAL(65, 30)) <=> ROUND(CAST(a AS DECIMAL(65, 30)))",
            ),
            (
                "date",
                "text",
                "CAST(a AS DATETIME(6)) <=> CAST(CAST(a AS DATETIME(6)) AS DATE)",
            ),
            ("datetime", "datetime(3)", "a <=> CAST(a AS DATETIME(0))"),
            (
                "float",
                "decimal(9,2)",
                &format!("a <=> CAST({} AS DECIMAL(65, 2))", as_float("a")),
            ),
            (
                "float(7,2)",
                "double",
                &format!("a <=> {}", as_float("ROUND(a, 2)")),
            ),
            (
                "varchar(2) utf8mb4_bin",
                "varchar(9) utf8mb4_bin",
                "IFNULL(CHAR_LENGTH(a), 0) <= 2",
            ),
            (
                "varchar(2) utf8mb4_bin",
                "varbinary(9)",
                "IFNULL(CHAR_LENGTH(CONVERT(a USING utf8mb4)), 0) <= 2",
            ),
            ("time(1)", "time(3)", "a <=> CAST(a AS TIME(1))"),
        ] {
            let Alteration { forward, back } =
                planned("MODIFY a X", &with(old), &with(new)).unwrap();
            let sql = |flow: &Flow| {
                flow.insert("s", &Name::new("x", "t"), "TRUE")
                    .replace('`', "")
            };
            assert!(
                sql(&back).contains(&format!("IF({check}, a, ")),
                "{}",
                sql(&back)
            );
            assert!(!sql(&forward).contains("IF("));
        }
    }
}
