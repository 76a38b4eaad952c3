//! The catalog of the tests, a keyspace of four shards and an unsharded one, and the runner of case
//! files.

use vt_vschema::CompiledKeyspace;

use crate::sharding::*;

pub struct Shop {
    pub may_scatter: bool,
    pub isolation: Isolation,
    pub has_safe_updates: bool,
    vschema: CompiledKeyspace,
    shards: Vec<Shard>,
    unsharded: Vec<Shard>,
    tables: Vec<(String, Vec<Column>, Keys)>,
}

impl Shop {
    /// A keyspace of four shards, the last of them on a second replica set.
    pub fn new(vschema: &str, schemas: [&str; 4], tables: &[&str]) -> Self {
        let shard = |schema: &str, set| Shard {
            schema: schema.to_owned(),
            set,
        };
        let document = vt_vschema::Keyspace::parse(vschema).unwrap().document;
        Shop {
            vschema: document.compile().unwrap(),
            may_scatter: true,
            isolation: Isolation::RepeatableRead,
            has_safe_updates: false,
            shards: (0..4).map(|it| shard(schemas[it], it / 3)).collect(),
            unsharded: vec![shard("office", 0)],
            tables: tables.iter().map(|it| table(it)).collect(),
        }
    }
}

/// Parses a table name and columns (primary key before `;`). Types default to BIGINT; `!` is UNSIGNED NOT NULL.
fn table(text: &str) -> (String, Vec<Column>, Keys) {
    let (name, columns) = text.split_once(' ').unwrap();
    let (key, rest) = columns.split_once(';').unwrap();
    let column = |text: &str| {
        let (name, whole) = text.split_once(':').unwrap_or((text, "bigint"));
        let kind = whole.split('(').next().unwrap_or_default();
        let extra = match kind {
            "timestamp" => "on update CURRENT_TIMESTAMP",
            _ => "",
        };
        let (whole, default) = match whole.strip_suffix('!') {
            Some(signed) => (format!("{signed} unsigned"), None),
            None => (whole.to_owned(), Some("NULL")),
        };
        Column::described(name, kind.trim_end_matches('!'), &whole, "", extra).with_default(default)
    };
    let pairs = key.split_whitespace().map(|it| {
        let name = it.split(':').next().unwrap_or_default();
        ("PRIMARY".to_owned(), name.to_owned())
    });
    let keys = Keys::of_rows(pairs);
    let columns = key.split_whitespace().chain(rest.split_whitespace());
    (name.to_owned(), columns.map(column).collect(), keys)
}

impl Catalog for Shop {
    fn keyspace(&self, name: Option<&[u8]>) -> Option<Keyspace<'_>> {
        match name.unwrap_or(b"shop") {
            b"shop" => Some(Keyspace {
                name: "shop",
                vschema: Some(&self.vschema),
                shards: &self.shards,
                owners: &owners,
            }),
            b"office" => Some(Keyspace {
                name: "office",
                vschema: None,
                shards: &self.unsharded,
                owners: &|_, _| vec![0],
            }),
            _ => None,
        }
    }

    fn columns(&self, _: &str, table: &[u8]) -> Option<&[Column]> {
        let mut known = self.tables.iter();
        Some(&known.find(|it| it.0.as_bytes() == table)?.1)
    }

    fn may_scatter(&self, _: &str) -> bool {
        self.may_scatter
    }

    fn isolation(&self) -> Isolation {
        self.isolation
    }

    fn has_safe_updates(&self) -> bool {
        self.has_safe_updates
    }

    fn batch_rows(&self) -> usize {
        2
    }

    fn may_claim_rows(&self) -> bool {
        true
    }

    fn range(&self, _: &str, shard: usize) -> Option<(Vec<u8>, Vec<u8>)> {
        let bounds: [&[u8]; 5] = [&[], &[0x40], &[0x80], &[0xC0], &[]];
        Some((bounds[shard].to_vec(), bounds[shard + 1].to_vec()))
    }

    fn keys(&self, _: &str, table: &[u8]) -> Option<&Keys> {
        let mut known = self.tables.iter();
        Some(&known.find(|it| it.0.as_bytes() == table)?.2)
    }
}

fn owners(from: &[u8], to: &[u8]) -> Vec<usize> {
    let bounds = [(0, 0x40), (0x40, 0x80), (0x80, 0xC0), (0xC0, 0x100)];
    let low = usize::from(from.first().copied().unwrap_or_default());
    let is_met =
        |(start, end): (usize, usize)| low < end && (to.is_empty() || to > &[start as u8][..]);
    (0..4).filter(|index| is_met(bounds[*index])).collect()
}

/// Runs the cases of a file in `testdata` and compares their output. `VT_REWRITE_CASES=1` rewrites the file.
#[expect(clippy::disallowed_methods, reason = "cases lie in a file")]
pub fn check_cases(name: &str, describe: impl Fn(&str) -> String) {
    let path = format!("testdata/{name}");
    let text = std::fs::read_to_string(&path).unwrap();
    let cases = text.trim_end().split("\n\n").map(|case| {
        let input = case.split("\n----").next().unwrap_or_default().trim_end();
        format!("{input}\n----\n{}", describe(input))
    });
    let found = cases.collect::<Vec<_>>().join("\n");
    if std::env::var_os("VT_REWRITE_CASES").is_some() {
        std::fs::write(path, found).unwrap();
        return;
    }
    assert_eq!(found, text);
}
