//! The order in which one RENAME TABLE must name tables that foreign keys connect.
//!
//! InnoDB loads a table at its first use after a restart, together with its children. It does not find a child that the
//! running statement has already renamed. Until the next restart that child then refuses every new row, and its cascades
//! do not run. Agents open these tables at each start; renaming parents first also protects a server on which that has failed.

use std::collections::{BTreeMap, BTreeSet};

use vt_sql::ddl::NameCase;

use super::ForeignKey;

/// Sorts `items` so that each table follows its ancestors. In a cycle any table can be first, because it loads the others.
pub fn sort_parents_first<T>(
    items: &mut [T],
    name: impl Fn(&T) -> &str,
    keys: &[ForeignKey],
    case: NameCase,
) {
    let mut parents = BTreeMap::<_, Vec<_>>::new();
    for key in keys {
        let known = parents.entry(case.key(&key.table)).or_default();
        known.push(case.key(&key.parent));
    }
    let (mut seen, mut ranks) = (BTreeSet::new(), BTreeMap::new());
    let mut stack = Vec::from_iter(items.iter().rev().map(|it| (case.key(name(it)), false)));
    while let Some((table, has_its_parents)) = stack.pop() {
        if has_its_parents {
            ranks.insert(table, ranks.len());
        } else if seen.insert(table.clone()) {
            let above = parents.remove(&table).unwrap_or_default();
            stack.push((table, true));
            stack.extend(above.into_iter().map(|it| (it, false)));
        }
    }
    items.sort_by_cached_key(|it| ranks.get(&case.key(name(it))).copied());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::ties::tests::key;

    #[test]
    fn a_table_follows_its_ancestors_and_others_keep_their_order() {
        for (tables, keys, wanted) in [
            ("b a c", &[][..], "b a c"),
            ("c p", &["c(x) p(id)"], "p c"),
            ("C P", &["c(x) p(id)"], "P C"),
            ("g p", &["g(x) c(id)", "c(x) p(id)"], "p g"),
            ("p c q", &["c(x) p(id)", "c(y) q(id)"], "p q c"),
            ("t u", &["t(x) t(id)"], "t u"),
            (
                "a b p",
                &["a(x) b(id)", "b(x) a(id)", "b(y) p(id)"],
                "p b a",
            ),
        ] {
            let mut tables = Vec::from_iter(tables.split(' '));
            let keys = Vec::from_iter(keys.iter().map(|it| key(it)));
            sort_parents_first(&mut tables, |it| it, &keys, NameCase::Insensitive);
            assert_eq!(tables.join(" "), wanted);
        }
    }
}
