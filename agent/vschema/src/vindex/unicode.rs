//! Normalizes text as `unicode_loose_*` compares it: without case, accents and trailing spaces. The weights must never
//! change, because existing rows would then map to other shards.
//!
//! They are the primary weights of the Unicode collation algorithm, with the root tailoring of CLDR 23 (Unicode 6.2).
//! They are data of Unicode, Inc., under the Unicode License V3. `unicode/table.rs` describes and generates the weight
//! files.

pub mod collated;
#[cfg(test)]
mod table;

/// One entry of [`RANGES`]: the first character of a range (3 bytes), and the range's collation weights (3 bytes).
type Range = [u8; 6];
/// Up to three characters, and their weights.
type Contraction = [u8; 12];

/// The character ranges, sorted by first character. If the top bit of that character is set, the last weight grows with
/// each character of the range.
static RANGES: &[Range] = include_bytes!("unicode/ranges.bin").as_chunks().0;
/// Character sequences whose weights differ from those of their characters, sorted.
static CONTRACTIONS: &[Contraction] = include_bytes!("unicode/contractions.bin").as_chunks().0;
/// The weight lists of entries that do not have exactly one weight.
static LISTS: &[[u8; 3]] = include_bytes!("unicode/lists.bin").as_chunks().0;

const FLAG: u32 = 1 << 23;
/// The smallest character that is second in any multi-character sequence with its own weights (a contraction).
const SECOND_MIN: char = '\u{B7}';
/// The weight of each ASCII character, or zero if it has none.
static ASCII: [u16; 128] = ascii();

/// A character's collation weights: one weight or, if `FLAG` is set, a count (7 bits) and offset into `LISTS` (16).
#[derive(Clone, Copy)]
struct Weights(u32);

const fn number([high, middle, low]: [u8; 3]) -> u32 {
    u32::from_be_bytes([0, high, middle, low])
}

const fn ascii() -> [u16; 128] {
    let mut table = [0; 128];
    let (mut character, mut range) = (0, 0);
    while character < 128 {
        let [_, _, next, ..] = RANGES[range + 1];
        if character == next as usize {
            range += 1;
        }
        let [a, b, first, x, y, z] = RANGES[range];
        let weight = number([x, y, z]);
        if weight & FLAG == 0 {
            let grows = number([a, b, first]) & FLAG != 0;
            let more = if grows { character - first as usize } else { 0 };
            table[character] = weight as u16 + more as u16;
        }
        character += 1;
    }
    table
}

/// Passes the text's collation weights to `put`, piece by piece. Returns `None` if the text is not UTF-8.
pub(super) fn fold(text: &[u8], mut put: impl FnMut(&[u8])) -> Option<()> {
    let length = text
        .iter()
        .rposition(|byte| *byte != b' ')
        .map_or(0, |at| at + 1);
    let mut rest = std::str::from_utf8(&text[..length]).ok()?.chars();
    while let Some(character) = rest.next() {
        let next = rest.clone().next();
        let contraction = next
            .filter(|next| *next >= SECOND_MIN)
            .and_then(|next| contraction(character, next, &mut rest));
        match (contraction, ASCII.get(character as usize)) {
            (Some(weights), _) => weights.put(0, &mut put),
            (None, Some(0)) => {}
            (None, Some(weight)) => put(&weight.to_be_bytes()),
            (None, None) => put_character(character, &mut put),
        }
    }
    Some(())
}

/// The digits and minus signs that have the same weights as the text, if there are such.
pub(super) fn as_number(text: &[u8]) -> Option<String> {
    let mut weights = Vec::new();
    collated::fold(text, |piece| weights.extend(piece))?;
    let character = |weight: &[u8]| {
        let mut all = "0123456789-".chars();
        all.find(|it| ASCII[*it as usize].to_be_bytes() == weight)
    };
    weights.chunks(2).map(character).collect()
}

/// The weights of the longest contraction that begins with these two characters. Advances `rest` past it.
fn contraction(first: char, second: char, rest: &mut std::str::Chars<'_>) -> Option<Weights> {
    let mut key = [0; 6];
    key[..3].copy_from_slice(&three_bytes(first));
    key[3..].copy_from_slice(&three_bytes(second));
    let start = CONTRACTIONS.partition_point(|entry| entry[..6] < key[..]);
    let entries = CONTRACTIONS[start..].iter();
    let mut found = None;
    for entry in entries.take_while(|entry| entry[..6] == key) {
        let [.., a, b, c, x, y, z] = *entry;
        let weights = Weights(number([x, y, z]));
        if [a, b, c] == [0; 3] {
            found = Some(weights);
        } else if rest.clone().nth(1).map(three_bytes) == Some([a, b, c]) {
            rest.nth(1);
            return Some(weights);
        }
    }
    if found.is_some() {
        rest.next();
    }
    found
}

fn three_bytes(character: char) -> [u8; 3] {
    let [_, high, middle, low] = u32::from(character).to_be_bytes();
    [high, middle, low]
}

fn put_character(character: char, put: &mut impl FnMut(&[u8])) {
    let character = character as u32;
    let first = |range: &Range| number([range[0], range[1], range[2]]);
    let behind = RANGES.partition_point(|range| first(range) & !FLAG <= character);
    let range = &RANGES[behind.saturating_sub(1)];
    let grown = match first(range) {
        first if first & FLAG != 0 => character - (first & !FLAG),
        _ => 0,
    };
    Weights(number([range[3], range[4], range[5]])).put(grown, put);
}

impl Weights {
    /// Passes the weights to `put`, with `grown` added to the last one.
    fn put(self, grown: u32, put: &mut impl FnMut(&[u8])) {
        if self.0 & FLAG == 0 {
            return put_weight(self.0 + grown, put);
        }
        let length = (self.0 & !FLAG) >> 16;
        let start = self.0 & 0xFFFF;
        for at in start..start + length {
            let is_last = at + 1 == start + length;
            put_weight(
                number(LISTS[at as usize]) + if is_last { grown } else { 0 },
                put,
            );
        }
    }
}

fn put_weight(weight: u32, put: &mut impl FnMut(&[u8])) {
    let [_, high, middle, low] = weight.to_be_bytes();
    match weight {
        0..=0x7FFF => put(&[middle, low]),
        _ => put(&[high | 0x80, middle, low]),
    }
}
