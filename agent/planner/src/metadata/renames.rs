//! Replaces the schema names of shards by the keyspace name in a server's response: rows, column names, errors and
//! warnings.

use super::tables::file_name;

/// A mapping from shard schema names to keyspace names.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Renames {
    /// Pairs of schema and keyspace name, longest first, because one name may be a prefix of another.
    names: Vec<(Vec<u8>, Vec<u8>)>,
    /// The common prefix of all the schema names, whatever their case.
    lead: Vec<u8>,
}

impl Renames {
    /// Builds the mapping for one sharded keyspace and the schemas of its shards.
    pub fn new<'a>(keyspace: &str, schemas: impl IntoIterator<Item = &'a str>) -> Self {
        let mut names = Vec::new();
        for schema in schemas {
            let names_of =
                |name: fn(&str) -> String| (name(schema).into_bytes(), name(keyspace).into_bytes());
            names.push(names_of(str::to_owned));
            // Also map the file name encoding, which InnoDB uses in some errors and tables.
            names.push(names_of(file_name));
            // With `lower_case_table_names`, a server has the names in lower case.
            names.push(names_of(str::to_ascii_lowercase));
            names.push(names_of(|it| file_name(&it.to_ascii_lowercase())));
        }
        names.sort_by(|one, other| other.0.len().cmp(&one.0.len()).then_with(|| one.cmp(other)));
        names.dedup();
        let mut lead = names.first().map_or(Vec::new(), |name| name.0.clone());
        for (name, _) in &names {
            let same = lead
                .iter()
                .zip(name)
                .take_while(|(one, other)| one.eq_ignore_ascii_case(other));
            lead.truncate(same.count());
        }
        Renames { names, lead }
    }

    /// Replaces schema names in a field by keyspace names. Returns `None` if it has none, which is the usual case.
    pub fn apply(&self, field: &[u8]) -> Option<Vec<u8>> {
        let first = *self.lead.first()?;
        let mut text = Vec::new();
        let (mut copied, mut at) = (0, 0);
        let is_first = |byte: &u8| byte.eq_ignore_ascii_case(&first);
        while let Some(next) = field.get(at..)?.iter().position(is_first) {
            at += next;
            let rest = &field[at..];
            let mut names = self.names.iter();
            let start = rest.get(..self.lead.len()).unwrap_or_default();
            let found = if start.eq_ignore_ascii_case(&self.lead) {
                names.find(|(name, _)| begins_with(rest, name))
            } else {
                None
            };
            match found {
                Some((name, with)) => {
                    text.extend_from_slice(&field[copied..at]);
                    text.extend_from_slice(with);
                    at += name.len();
                    copied = at;
                }
                None => at += 1,
            }
        }
        if copied == 0 {
            return None;
        }
        text.extend_from_slice(&field[copied..]);
        Some(text)
    }
}

/// Whether `text` starts with `name` as a whole name, and not as the prefix of a longer one.
fn begins_with(text: &[u8], name: &[u8]) -> bool {
    let continues = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | b'@');
    text.starts_with(name) && !text.get(name.len()).is_some_and(continues)
}
