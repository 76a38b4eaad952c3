//! Keeps the copies of a reference table equal through an ALTER TABLE that no router runs, so that each shard has its
//! own clock.

use vt_sql::{
    LexOptions,
    builtin::varying_function,
    cursor::Cursor,
    ddl::{Action, Words},
};

use super::{changes::Changes, check::TableFacts};

const CLOCKS: &str = "now current_timestamp localtime localtimestamp utc_timestamp utc_date utc_time curdate curtime \
                      current_date current_time unix_timestamp";

fn varies(sql: &[u8]) -> bool {
    let options = LexOptions::default();
    let items = Vec::from_iter(Cursor::new(sql, 0, &options));
    let words = Words { sql, items: &items };
    varying_function(sql, &options).is_some() || (0..items.len()).any(|at| words.is_any(at, CLOCKS))
}

/// Fails if each shard would compute a default for the table's rows. `changes` are those of `sql`. With `is_copy`, that
/// includes the rows that arrive while a workflow runs, also in the former table that it keeps for the way back.
pub fn check_reference_copies(
    (sql, changes): (&[u8], &Changes),
    facts: &TableFacts,
    is_copy: bool,
) -> Result<(), String> {
    let has_rows = is_copy || !facts.filled_shards.is_empty();
    let column = changes.actions.iter().find_map(|action| match action {
        Action::Add(items) if has_rows => {
            let mut added = items.iter().filter_map(|it| it.column());
            let found = added.find(|it| it.default.is_some_and(|it| varies(it.of(sql))));
            found.map(|it| it.name.lowercase())
        }
        Action::DropColumn(name) if is_copy => {
            let default = facts.column(&name.lowercase())?.default_expression.as_ref();
            varies(default?.as_bytes()).then(|| name.lowercase())
        }
        _ => None,
    });
    column.map_or(Ok(()), |column| {
        Err(format!(
            "each shard would compute another default for column {column} of the reference table {}; add or drop \
             that column with `vtctl sql`, after SET @@ddl_strategy = 'direct'",
            facts.name()
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sharding::Column;

    #[test]
    fn a_default_that_each_shard_would_compute_for_existing_rows_is_refused() {
        let mut made = Column::of_type("Made", "datetime", "datetime");
        made.default_expression = Some("CURRENT_TIMESTAMP".to_owned());
        let empty = TableFacts {
            columns: vec![made, Column::of_type("n", "int", "int")],
            ..TableFacts::default()
        };
        let filled = TableFacts {
            filled_shards: vec![0, 1],
            ..empty.clone()
        };
        // Whether it is refused for an empty table, for one with rows, and for a copy.
        for (clause, expected) in [
            ("ADD t DATETIME(6) DEFAULT NOW(6)", [false, true, true]),
            ("ADD (a INT, u TEXT DEFAULT (UUID()))", [false, true, true]),
            ("ADD t TIMESTAMP NULL ON UPDATE NOW()", [false; 3]),
            ("ADD t TEXT DEFAULT ('now')", [false; 3]),
            ("MODIFY made TIMESTAMP DEFAULT NOW()", [false; 3]),
            ("DROP made", [false, false, true]),
            ("DROP n", [false; 3]),
        ] {
            let sql = format!("ALTER TABLE r {clause}").into_bytes();
            let changes = Changes::read(&sql, &LexOptions::default());
            let found = [(&empty, false), (&filled, false), (&empty, true)]
                .map(|it| check_reference_copies((&sql, &changes), it.0, it.1).is_err());
            assert_eq!(found, expected, "{clause}");
        }
    }
}
