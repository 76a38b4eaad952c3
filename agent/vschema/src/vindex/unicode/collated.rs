//! Normalizes text for `text_xxhash`. Texts that are equal in any of MySQL's common collations get the same weights, so
//! a column can change between those. To that end some letters are merged, such as `u` and `y`, and some do not count,
//! such as `s`: `ß` equals `s` in one collation, and `ss` in another.
//!
//! `text_weights.tsv` replaces weights of `unicode_loose_*`. It must never change, because existing rows would then map to
//! other shards. `tests/cluster/text_weights.py` derives it from MySQL 9.7.4, and describes its lines.

use std::sync::LazyLock;

use super::{FLAG, number, put_character, put_weight};

struct Replacement {
    first: u32,
    last: u32,
    weights: Vec<u32>,
}

static REPLACEMENTS: LazyLock<Vec<Replacement>> = LazyLock::new(|| {
    let lines = include_str!("text_weights.tsv").lines();
    let each = lines.filter_map(|line| {
        let words = line.split_ascii_whitespace();
        let mut numbers = words.map_while(|it| u32::from_str_radix(it, 16).ok());
        Some(Replacement {
            first: numbers.next()?,
            last: numbers.next()?,
            weights: numbers.collect(),
        })
    });
    each.collect()
});

/// Passes the text's weights to `put`, piece by piece. Returns `None` if the text is not UTF-8.
pub fn fold(text: &[u8], mut put: impl FnMut(&[u8])) -> Option<()> {
    let all = &*REPLACEMENTS;
    let mut replace = |piece: &[u8]| {
        let weight = match *piece {
            [high, middle, low] => number([high, middle, low]) & !FLAG,
            _ => number([0, piece[0], piece[1]]),
        };
        let found = all.get(all.partition_point(|it| it.last < weight));
        match found.filter(|it| it.first <= weight) {
            None => put(piece),
            Some(it) => match it.weights[..] {
                [only] => put_weight(only + weight - it.first, &mut put),
                _ => it.weights.iter().for_each(|it| put_weight(*it, &mut put)),
            },
        }
    };
    for character in std::str::from_utf8(text).ok()?.chars() {
        put_character(character, &mut replace);
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn weights(text: &str) -> Vec<u8> {
        let mut all = Vec::new();
        fold(text.as_bytes(), |it| all.extend(it)).unwrap();
        all
    }

    #[test]
    fn texts_that_a_common_collation_equates_have_the_same_weights() {
        for (one, other) in [
            ("Ann ", "ann"),
            ("Straße", "strase"),
            ("Straße", "strasse"),
            ("müller", "myller"),
            ("müller", "muller"),
            ("bär", "bær"),
            ("bær", "baer"),
            ("Київ", "Киів"),
            ("a🍣", "a🍺"),
            ("𝐀𝐧𝐧", "ann"),
        ] {
            assert_eq!(weights(one), weights(other), "{one} and {other}");
        }
        for (one, other) in [("user12", "user21"), ("ann", "bob"), ("東京", "京都")] {
            assert_ne!(weights(one), weights(other), "{one} and {other}");
        }
    }

    #[test]
    fn the_table_never_changes() {
        let table = include_bytes!("text_weights.tsv");
        assert_eq!(
            crate::vindex::column::md5(table)
                .map(|it| format!("{it:02x}"))
                .concat(),
            "fba2a3a160a3961ce1ec759ccf8e4387"
        );
        assert_eq!(
            REPLACEMENTS.len(),
            table.split(|it| *it == b'\n').count() - 1
        );
    }
}
