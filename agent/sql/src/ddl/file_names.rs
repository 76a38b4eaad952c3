//! Tells which renames of a table crash MySQL.
//!
//! A foreign key with a generated name, such as `t_ibfk_1`, is renamed with its table. InnoDB overruns that name's
//! buffer if the table's name gets longer while its file name does not. A file name takes up to five bytes for a special
//! character, so that happens from `a b c` to `abcdefgh`. Replicas then crash too, at every start.

use std::ops::RangeInclusive;

/// The most bytes that a character takes in a file name, as in `@002d` for a hyphen.
const ENCODED_BYTES_MAX: usize = 5;
/// The bytes that many letters outside ASCII take instead.
const ENCODED_LETTER_BYTES: usize = 3;

fn is_plain(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_'
}

/// The bytes that a character may take in a file name.
fn encoded_bytes(letter: char) -> RangeInclusive<usize> {
    match letter {
        _ if is_plain(letter) => 1..=1,
        'А'..='я' => ENCODED_LETTER_BYTES..=ENCODED_LETTER_BYTES,
        '\0'..='\u{7f}' | '\u{3000}'..='\u{feff}' => ENCODED_BYTES_MAX..=ENCODED_BYTES_MAX,
        _ => ENCODED_LETTER_BYTES..=ENCODED_BYTES_MAX,
    }
}

/// How much longer a file name can be than this name. It is exact for ASCII.
pub fn encoding_overhead(name: &str) -> usize {
    let special = name.chars().filter(|it| !is_plain(*it));
    special.map(|it| ENCODED_BYTES_MAX - it.len_utf8()).sum()
}

/// The name through which a table can safely get the longer name `to`. Its hyphens make the file name grow at least as
/// much as the name, and dropping them only shortens both.
pub fn interim_name(from: &str, to: &str) -> String {
    let count = encoding_overhead(from).div_ceil(encoding_overhead("-"));
    format!("{to}{}", "-".repeat(count))
}

/// Whether this rename may overrun the name of a generated foreign key. A move to another schema changes the lengths of
/// both names by the same amount, which counts as unknown.
pub fn may_overrun_key_name(from: &str, to: &str, changes_schema: bool) -> bool {
    // A character that both names have takes the same room in both, whatever that is.
    let (mut removed, mut added) = (Vec::from_iter(from.chars()), Vec::new());
    for letter in to.chars() {
        match removed.iter().position(|it| *it == letter) {
            Some(at) => drop(removed.swap_remove(at)),
            None => added.push(letter),
        }
    }
    let lost: usize = removed.iter().map(|it| *encoded_bytes(*it).end()).sum();
    let gained: usize = added.iter().map(|it| *encoded_bytes(*it).start()).sum();
    if changes_schema {
        gained + from.len() < lost + to.len()
    } else {
        to.len() > from.len() && gained <= lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rename_is_unsafe_if_the_name_grows_and_the_file_name_does_not() {
        for (from, to, is_unsafe) in [
            ("a b c", "abcdefgh", true),
            ("a-b", "a_and_b", true),
            ("a-b", "a_and_bc", false),
            ("a-b", "a_b", false),
            ("a-b", "a-b_old", false),
            ("orders", "orders_old", false),
            ("größe", "größen", false),
            ("заказы", "покупки", false),
            ("заказы", "purchase_orders", true),
            ("注文表", "order_lines", true),
            ("注文表", "注文明細", false),
        ] {
            assert_eq!(
                may_overrun_key_name(from, to, false),
                is_unsafe,
                "{from} to {to}"
            );
            let interim = interim_name(from, to);
            assert!(
                !may_overrun_key_name(from, &interim, true),
                "{from} to {interim}"
            );
            assert!(
                !may_overrun_key_name(&interim, to, false),
                "{interim} to {to}"
            );
        }
        assert!(may_overrun_key_name("a-b", "a_b", true));
        assert!(!may_overrun_key_name("a-b", "a-b", true));
    }
}
