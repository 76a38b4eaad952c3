//! Ranges of keyspace ids: a shard owns the ids from `from` (inclusive) to `to` (exclusive); empty means unbounded.

use std::{fmt, str::FromStr};

use crate::hex;
use crate::ids::KeyspaceName;

/// Longest boundary in bytes; keyspace ids are 8 bytes.
pub const BOUNDARY_LENGTH_MAX: usize = 8;

/// A range of keyspace ids, printed as `-`, `-80`, `80-`, `40-80`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyRange {
    from: Vec<u8>,
    to: Vec<u8>,
}

/// The error for an invalid key range: the given text and the reason.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("shard '{given}' is not valid: {reason}")]
pub struct KeyRangeError {
    given: String,
    reason: &'static str,
}

impl KeyRange {
    /// The inclusive start and exclusive end. An empty bound means unbounded.
    #[must_use]
    pub fn bounds(&self) -> (&[u8], &[u8]) {
        (&self.from, &self.to)
    }

    /// The bounds without trailing zero bytes, so that `-80` and `-8000` have the same ones.
    #[must_use]
    pub fn short_bounds(&self) -> (&[u8], &[u8]) {
        (without_zeros(&self.from), without_zeros(&self.to))
    }

    /// The range of an unsharded keyspace: everything.
    pub fn full() -> Self {
        Self::default()
    }

    /// Whether the range covers all keyspace ids.
    pub fn is_full(&self) -> bool {
        self.from.is_empty() && self.to.is_empty()
    }

    /// Whether the range contains `id`, which may have any length. `-8000` contains the same ids as `-80`.
    pub fn contains(&self, id: &[u8]) -> bool {
        let (from, to) = (without_zeros(&self.from), without_zeros(&self.to));
        from <= id && (self.to.is_empty() || id < to)
    }

    /// Whether all ids of the range are less than `id`.
    pub fn ends_before(&self, id: &[u8]) -> bool {
        !self.to.is_empty() && id >= without_zeros(&self.to)
    }

    /// Whether the range overlaps `from..to`. `to` is exclusive, and unbounded if empty.
    pub fn meets(&self, from: &[u8], to: &[u8]) -> bool {
        let (own_from, own_to) = (without_zeros(&self.from), without_zeros(&self.to));
        (self.to.is_empty() || from < own_to) && (to.is_empty() || own_from < to)
    }

    /// Splits all keyspace ids into `count` ranges of equal size.
    pub fn split(count: u16) -> Vec<Self> {
        let width = match count {
            ..=256 if 256 % count.max(1) == 0 => 1,
            _ => 2,
        };
        let boundary = |number: u16| -> Vec<u8> {
            if number == 0 || number >= count {
                return Vec::new();
            }
            let all = 1_u32 << (8 * width);
            let at = u32::from(number) * all / u32::from(count);
            at.to_be_bytes()[4 - width..].to_vec()
        };
        (0..count)
            .map(|number| Self {
                from: boundary(number),
                to: boundary(number + 1),
            })
            .collect()
    }

    /// Divides this range into `count` parts of about equal size, using the shortest possible bounds.
    pub fn divided(&self, count: u16) -> Option<Vec<Self>> {
        let (count, longest) = (
            u128::from(count),
            without_zeros(&self.from)
                .len()
                .max(without_zeros(&self.to).len())
                .max(1),
        );
        let number = |bound: &[u8], width: usize| {
            let bytes = bound
                .iter()
                .copied()
                .chain(std::iter::repeat(0))
                .take(width);
            bytes.fold(0_u128, |all, it| all << 8 | u128::from(it))
        };
        let span = |width: usize| {
            let end = if self.to.is_empty() {
                1 << (8 * width)
            } else {
                number(&self.to, width)
            };
            end - number(&self.from, width)
        };
        let width = match span(longest).checked_rem(count)? {
            0 => longest,
            _ => BOUNDARY_LENGTH_MAX.min(longest + 1),
        };
        let bound = |at: u128| match at {
            0 => self.from.clone(),
            _ if at == count => self.to.clone(),
            _ => (number(&self.from, width) + span(width) * at / count).to_be_bytes()[16 - width..]
                .to_vec(),
        };
        (span(width) >= count).then(|| {
            Vec::from_iter((0..count).map(|at| Self {
                from: bound(at),
                to: bound(at + 1),
            }))
        })
    }

    /// The range from the start of this one to the end of `last`.
    #[must_use]
    pub fn up_to(&self, last: &Self) -> Self {
        Self {
            from: self.from.clone(),
            to: last.to.clone(),
        }
    }

    /// Appends zero bytes to the bounds, which renames the range but keeps its ids: with one, `-80` becomes `-8000`.
    #[must_use]
    pub fn padded(mut self, zeros: u8) -> Self {
        for bound in [&mut self.from, &mut self.to] {
            if !bound.is_empty() {
                bound.resize(BOUNDARY_LENGTH_MAX.min(bound.len() + usize::from(zeros)), 0);
            }
        }
        self
    }

    /// The MySQL schema that holds this shard: the keyspace's name for the full range, else `<keyspace>$<from>_<to>`.
    pub fn schema_name(&self, keyspace: &KeyspaceName) -> String {
        if self.is_full() {
            return keyspace.to_string();
        }
        format!("{keyspace}${}_{}", hex(&self.from), hex(&self.to))
    }
}

/// Whether [`KeyRange::schema_name`] gives this name for some shard of the keyspace.
pub fn is_schema_of(keyspace: &str, schema: &str) -> bool {
    let is_bound = |it: &str| {
        it.len().is_multiple_of(2) && it.bytes().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'))
    };
    let is_range = |it: &str| {
        let bounds = it.strip_prefix('$').and_then(|it| it.split_once('_'));
        it != "$_" && bounds.is_some_and(|(from, to)| is_bound(from) && is_bound(to))
    };
    let rest = schema.strip_prefix(keyspace);
    rest.is_some_and(|it| it.is_empty() || is_range(it))
}

/// Checks that the ranges, in any order, cover every keyspace id exactly once. The error describes the gap or overlap.
pub fn check_cover<'a>(ranges: impl IntoIterator<Item = &'a KeyRange>) -> Result<(), String> {
    let mut ranges: Vec<&KeyRange> = ranges.into_iter().collect();
    ranges.sort();
    let Some((first, rest)) = ranges.split_first() else {
        return Err("there is no shard".to_owned());
    };
    if !first.from.is_empty() {
        return Err(format!(
            "no shard covers the keyspace ids below {}",
            hex(&first.from)
        ));
    }
    let mut before = first;
    for next in rest {
        let (end, start) = (without_zeros(&before.to), without_zeros(&next.from));
        if before.to.is_empty() || start < end {
            return Err(format!("{before} and {next} overlap"));
        }
        if start > end {
            let (from, to) = (hex(&before.to), hex(&next.from));
            return Err(format!(
                "no shard covers the keyspace ids from {from} to {to}"
            ));
        }
        before = next;
    }
    if !before.to.is_empty() {
        return Err(format!(
            "no shard covers the keyspace ids from {} up",
            hex(&before.to)
        ));
    }
    Ok(())
}

fn without_zeros(bound: &[u8]) -> &[u8] {
    let length = bound.iter().rposition(|byte| *byte != 0);
    &bound[..length.map_or(0, |last| last + 1)]
}

impl fmt::Display for KeyRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{}-{}", hex(&self.from), hex(&self.to)))
    }
}

impl FromStr for KeyRange {
    type Err = KeyRangeError;

    fn from_str(text: &str) -> Result<Self, KeyRangeError> {
        let refuse = |reason| KeyRangeError {
            given: text.to_owned(),
            reason,
        };
        let (from, to) = text
            .split_once('-')
            .ok_or_else(|| refuse("write from-to in hexadecimal, as in 40-80"))?;
        let parse = |part| {
            crate::unhex(part)
                .filter(|it| it.len() <= BOUNDARY_LENGTH_MAX)
                .ok_or_else(|| refuse("bounds are up to 8 bytes in hexadecimal, as in 80"))
        };
        let (from, to) = (parse(from)?, parse(to)?);
        if !to.is_empty() && from >= to {
            return Err(refuse(
                "it is empty: the first bound must be below the second",
            ));
        }
        Ok(Self { from, to })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_range_has_the_expected_text_form_schema_name_and_keyspace_ids() {
        let keyspace: KeyspaceName = "customer".parse().unwrap();
        for (text, schema, inside, outside) in [
            ("-", "customer", &[0x00u8][..], None),
            ("-80", "customer$_80", &[0x7f, 0xff], Some(&[0x80u8][..])),
            ("80-", "customer$80_", &[0x80], Some(&[0x7f, 0xff][..])),
            (
                "40-80",
                "customer$40_80",
                &[0x40, 0x00],
                Some(&[0x80, 0x00][..]),
            ),
        ] {
            let range: KeyRange = text.parse().unwrap();
            assert_eq!(range.to_string(), text);
            assert_eq!(range.schema_name(&keyspace), schema);
            assert!(range.contains(inside), "{text}");
            assert!(outside.is_none_or(|id| !range.contains(id)), "{text}");
        }
        for bad in [
            "",
            "80",
            "8-",
            "80-40",
            "80-80",
            "zz-",
            "112233445566778899-",
        ] {
            assert!(bad.parse::<KeyRange>().is_err(), "{bad}");
        }
    }

    #[test]
    fn gaps_and_overlaps_between_ranges_are_reported() {
        let cases = [
            ("-", ""),
            ("-80 80-", ""),
            ("80- -40 40-80", ""),
            ("", "no shard"),
            ("-80", "from 80"),
            ("80-", "below 80"),
            ("-40 80-", "from 40 to 80"),
            ("-80 40-", "-80 and 40- overlap"),
            ("- 80-", "overlap"),
            ("- -", "overlap"),
        ];
        for (texts, wrong) in cases {
            let ranges: Vec<KeyRange> = texts
                .split_whitespace()
                .map(|text| text.parse().unwrap())
                .collect();
            let found = check_cover(&ranges).err().unwrap_or_default();
            assert_eq!(found.is_empty(), wrong.is_empty(), "{texts}: {found}");
            assert!(found.contains(wrong), "{texts}: {found}");
        }
    }

    #[test]
    fn a_key_range_is_split_evenly_with_short_hex_boundaries() {
        for (range, count, parts) in [
            ("-", 2, "-80 80-"),
            ("80-", 4, "80-a0 a0-c0 c0-e0 e0-"),
            ("40-41", 2, "40-4080 4080-41"),
            ("-80", 3, "-2aaa 2aaa-5555 5555-80"),
            ("0000000000000001-0000000000000002", 2, ""),
            ("-", 0, ""),
        ] {
            let found = range.parse::<KeyRange>().unwrap().divided(count);
            let found = Vec::from_iter(found.iter().flatten().map(KeyRange::to_string));
            assert_eq!(found.join(" "), parts);
        }
    }

    #[test]
    fn only_the_schemas_of_shards_belong_to_a_keyspace() {
        for schema in ["shop", "shop$_80", "shop$40_8000", "shop$c0_"] {
            assert!(is_schema_of("shop", schema), "{schema}");
        }
        for schema in [
            "shop2",
            "Shop",
            "shop$",
            "shop$_",
            "shop$old_copy",
            "shop2$_80",
            "sho",
        ] {
            assert!(!is_schema_of("shop", schema), "{schema}");
        }
    }
}
