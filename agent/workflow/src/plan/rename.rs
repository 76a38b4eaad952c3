//! Writes the clauses of RENAME TABLE so that they do not crash MySQL. [`vt_sql::ddl::file_names`] says why it would.

use vt_sql::ddl::file_names::{encoding_overhead, interim_name};

use super::table::Name;

/// One or two clauses of RENAME TABLE.
pub fn clauses(from: &Name, to: &Name) -> String {
    // In a key's name, only the schema is encoded.
    let length = |it: &Name| it.schema.len() + encoding_overhead(&it.schema) + it.table.len();
    let interim = Name::new(&to.schema, &interim_name(&from.table, &to.table));
    if from.table == to.table || length(to) <= length(from) || interim == *to {
        format!("{from} TO {to}")
    } else {
        format!("{from} TO {interim}, {interim} TO {to}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_special_characters_grows_in_two_steps() {
        for (from, to, expected) in [
            ("s.t", "s.hidden", "s.t TO s.hidden"),
            ("s.hidden", "s.a b c d", "s.hidden TO s.a b c d"),
            ("s.a b c d", "s.hidden", "s.a b c d TO s.hidden"),
            ("s.a b", "s$80.a b", "s.a b TO s$80.a b"),
            (
                "s.a b",
                "s.hidden",
                "s.a b TO s.hidden-, s.hidden- TO s.hidden",
            ),
            (
                "s.öß",
                "s.hidden",
                "s.öß TO s.hidden--, s.hidden-- TO s.hidden",
            ),
            ("new.a b", "s$8.h", "new.a b TO s$8.h-, s$8.h- TO s$8.h"),
        ] {
            let [from, to] = [from, to].map(|it| it.split_once('.').unwrap());
            let found = clauses(&Name::new(from.0, from.1), &Name::new(to.0, to.1));
            assert_eq!(found.replace('`', ""), expected);
        }
    }
}
