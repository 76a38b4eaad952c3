//! Generates the three weight files from two text tables, and checks that they still agree. Only tests use it.
//!
//! `VT_UNICODE_WEIGHTS` names the folder of the tables, `VT_REWRITE_CASES=1` writes the files. All columns are
//! hexadecimal and separated by tabs:
//!
//! - `unicode-primaries.tsv`: the first and the last character of a range, its weights (`-`: none), and `1` when the
//!   last weight grows with each character;
//! - `unicode-contractions.tsv`: the characters of a sequence, and its weights.
#![expect(
    clippy::disallowed_methods,
    reason = "the test reads its data; the crate itself does not"
)]

use std::path::Path;

use super::{FLAG, fold};

/// Concatenated lists of weights. A list that is already present is reused.
#[derive(Default)]
struct Lists(Vec<u32>);

impl Lists {
    fn refer(&mut self, text: &str) -> u32 {
        let weights: Vec<u32> = match text {
            "-" => Vec::new(),
            _ => text.split(' ').map(parse).collect(),
        };
        if let [weight] = weights[..] {
            return weight;
        }
        let known = (0..self.0.len()).find(|at| self.0[*at..].starts_with(&weights));
        let start = known.unwrap_or(self.0.len());
        if known.is_none() {
            self.0.extend(&weights);
        }
        assert!(start < 1 << 16 && weights.len() < 1 << 7);
        FLAG | (weights.len() as u32) << 16 | start as u32
    }
}

fn parse(digits: &str) -> u32 {
    u32::from_str_radix(digits, 16).unwrap()
}

fn put(file: &mut Vec<u8>, number: u32) {
    assert!(number < 1 << 24);
    file.extend(&number.to_be_bytes()[1..]);
}

fn ranges(text: &str, lists: &mut Lists) -> Vec<u8> {
    let mut file = Vec::new();
    for line in text.lines() {
        let columns: Vec<&str> = line.split('\t').collect();
        let grows = if columns[3] == "1" { FLAG } else { 0 };
        put(&mut file, parse(columns[0]) | grows);
        put(&mut file, lists.refer(columns[2]));
    }
    file
}

fn contractions(text: &str, lists: &mut Lists) -> Vec<u8> {
    let mut entries = Vec::new();
    for line in text.lines() {
        let (characters, weights) = line.split_once('\t').unwrap();
        let mut characters: Vec<u32> = characters.split(' ').map(parse).collect();
        characters.resize(3, 0);
        entries.push((characters, lists.refer(weights)));
    }
    entries.sort();
    let mut file = Vec::new();
    for (characters, weights) in entries {
        characters
            .into_iter()
            .for_each(|character| put(&mut file, character));
        put(&mut file, weights);
    }
    file
}

#[test]
#[ignore = "needs VT_UNICODE_WEIGHTS: the folder of the weight tables"]
fn the_weight_files_match_the_source_tables() {
    let folder = std::env::var_os("VT_UNICODE_WEIGHTS")
        .expect("set VT_UNICODE_WEIGHTS to the folder of the weight tables");
    let read = |name| std::fs::read_to_string(Path::new(&folder).join(name)).unwrap();
    let mut lists = Lists::default();
    let ranges = ranges(&read("unicode-primaries.tsv"), &mut lists);
    let contractions = contractions(&read("unicode-contractions.tsv"), &mut lists);
    let mut file = Vec::new();
    lists
        .0
        .into_iter()
        .for_each(|weight| put(&mut file, weight));
    for (name, made) in [
        ("ranges", ranges),
        ("contractions", contractions),
        ("lists", file),
    ] {
        let path = format!("src/vindex/unicode/{name}.bin");
        if std::env::var_os("VT_REWRITE_CASES").is_some() {
            std::fs::write(&path, &made).unwrap();
        }
        assert!(std::fs::read(&path).unwrap() == made, "{path} differs");
    }
}

/// The expected bytes for these weights, computed independently of the code under test.
fn expected(weights: &str, grown: u32) -> Vec<u8> {
    let mut weights: Vec<u32> = match weights {
        "-" => return Vec::new(),
        _ => weights.split(' ').map(parse).collect(),
    };
    *weights.last_mut().unwrap() += grown;
    let bytes = weights.into_iter().map(|weight| match weight {
        0..=0x7FFF => weight.to_be_bytes()[2..].to_vec(),
        _ => (weight | FLAG).to_be_bytes()[1..].to_vec(),
    });
    bytes.flatten().collect()
}

fn folded(text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    fold(text.as_bytes(), |piece| bytes.extend(piece)).unwrap();
    bytes
}

#[test]
#[ignore = "needs VT_UNICODE_WEIGHTS: the folder of the weight tables"]
fn unicode_collation_weights_match_the_source_tables_for_every_character_and_contraction() {
    let folder = std::env::var_os("VT_UNICODE_WEIGHTS")
        .expect("set VT_UNICODE_WEIGHTS to the folder of the weight tables");
    let read = |name| std::fs::read_to_string(Path::new(&folder).join(name)).unwrap();
    for line in read("unicode-primaries.tsv").lines() {
        let columns: Vec<&str> = line.split('\t').collect();
        let (first, last) = (parse(columns[0]), parse(columns[1]));
        for code in [first, first.midpoint(last), last] {
            let text = char::from_u32(code).filter(|character| *character != ' ');
            let grown = if columns[3] == "1" { code - first } else { 0 };
            if let Some(text) = text {
                let bytes = expected(columns[2], grown);
                assert_eq!(folded(&text.to_string()), bytes, "{code:X}");
            }
        }
    }
    for line in read("unicode-contractions.tsv").lines() {
        let (characters, weights) = line.split_once('\t').unwrap();
        let codes = characters.split(' ').map(parse);
        let text: String = codes.filter_map(char::from_u32).collect();
        let both = [expected(weights, 0), folded("a")].concat();
        assert_eq!(folded(&(text + "a")), both, "{characters}");
    }
}
