//! A key on a column that the same ALTER adds can be checked only afterwards. If it does not hold, the ALTER is taken back.

use vt_sql::{
    IgnoreCase,
    ddl::{Action, ItemKind},
    splice::quoted_name,
};

use super::changes::Changes;

impl Changes {
    /// Whether existing rows may get a value in one of these columns, of which no search knows beforehand.
    pub fn fills_key(&self, columns: &[String]) -> bool {
        let new = Vec::from_iter(columns.iter().filter_map(|it| self.added_column(it)));
        !new.is_empty() && !new.iter().any(|it| it.starts_as_null)
    }

    /// Refuses a statement with such a key unless dropping what it adds would take it back.
    pub fn check_reversible(&self) -> Result<(), String> {
        let adds = |it: &Action| matches!(it, Action::Add(_) | Action::Algorithm(_) | Action::Lock);
        if self.actions.iter().all(adds) {
            return Ok(());
        }
        Err("a key on a new column can be checked across shards only after the ALTER, whose other changes could not be \
             taken back then; add the column first, and send the rest in a second statement"
            .to_owned())
    }

    /// The clauses that drop the columns, named indexes and named checks that the statement adds, and these unique keys.
    pub fn undo_clauses(&self, unique_keys: &[&str]) -> Vec<String> {
        let drop_index = |name: &str| format!("DROP INDEX {}", quoted_name(name));
        let is_listed = |name: &String| unique_keys.iter().any(|it| it.eq_ignore_case(name));
        let own = self.added_items().filter_map(|item| {
            let name = item.name.as_ref().map(|it| it.text());
            match &item.kind {
                ItemKind::Column(it) => {
                    Some(format!("DROP COLUMN {}", quoted_name(&it.name.text())))
                }
                ItemKind::Index {
                    is_primary: false, ..
                } => Some(drop_index(&name.filter(|it| !is_listed(it))?)),
                ItemKind::Check => Some(format!("DROP CHECK {}", quoted_name(&name?))),
                _ => None,
            }
        });
        unique_keys
            .iter()
            .map(|it| drop_index(it))
            .chain(own)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use vt_sql::LexOptions;

    use super::*;

    #[test]
    fn only_an_alter_that_adds_can_be_taken_back() {
        let read = |it: &str| {
            Changes::read(
                format!("ALTER TABLE t {it}").as_bytes(),
                &LexOptions::default(),
            )
        };
        let adding =
            read("ADD a INT NOT NULL, ADD b INT, ADD UNIQUE u (a), ADD KEY k (n), LOCK = NONE");
        assert!(
            adding.fills_key(&["a".into(), "n".into()])
                && !adding.fills_key(&["a".into(), "b".into()])
        );
        assert_eq!(adding.check_reversible(), Ok(()));
        assert_eq!(
            adding.undo_clauses(&["u"]).join(", "),
            "DROP INDEX `u`, DROP COLUMN `a`, DROP COLUMN `b`, DROP INDEX `k`"
        );
        assert!(
            read("DROP KEY u, ADD a INT NOT NULL UNIQUE")
                .check_reversible()
                .is_err()
        );
    }
}
