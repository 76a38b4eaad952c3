//! Writes the clauses of RENAME TABLE so that they do not crash MySQL.
//!
//! A foreign key with a generated name, such as `t_ibfk_1`, is renamed with its table. InnoDB overruns that name's
//! buffer if the table's name gets longer while its file name does not. A file name takes up to five bytes for a special
//! character, so that happens from `a b c` to `abcdefgh`. Replicas then crash too, at every start.

use super::table::Name;

/// The most bytes that a character takes in a file name, as in `@002d` for a hyphen.
const ENCODED_BYTES_MAX: usize = 5;

/// How much longer a file name can be than this name. It is exact for ASCII.
fn encoding_overhead(name: &str) -> usize {
    let special = name
        .chars()
        .filter(|it| !it.is_ascii_alphanumeric() && *it != '_');
    special.map(|it| ENCODED_BYTES_MAX - it.len_utf8()).sum()
}

/// The name through which a table can safely get the longer name `to`. Its hyphens make the file name grow at least as
/// much as the name, and dropping them only shortens both.
pub fn interim_name(from: &str, to: &str) -> String {
    let count = encoding_overhead(from).div_ceil(encoding_overhead("-"));
    format!("{to}{}", "-".repeat(count))
}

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
