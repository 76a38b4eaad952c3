//! The table of a lookup vindex uses the column types of its owner table. With other types it could reject the owner's
//! values, or treat different values as equal.

use vt_sql::{
    IgnoreCase,
    splice::{qualified, quoted},
};
use vt_vschema::TableVindex;

use super::check::TableFacts;
use crate::sharding::Column;

fn definition(name: &str, like: &Column) -> Vec<u8> {
    let collation = match like.collation.as_str() {
        "" => String::new(),
        collation => format!(" COLLATE {collation}"),
    };
    [
        quoted(name.as_bytes()),
        format!(" {}{collation} NOT NULL", like.definition).into_bytes(),
    ]
    .concat()
}

/// The CREATE TABLE for a lookup vindex's table. `None` if the owner table lacks one of its columns.
pub fn lookup_table(keyspace: &str, owner: &TableFacts, vindex: &TableVindex) -> Option<Vec<u8>> {
    let lookup = vindex.vindex.lookup()?;
    let (mut definitions, mut key) = (Vec::new(), Vec::new());
    for (name, owners) in lookup.from.iter().zip(&vindex.columns) {
        definitions.push(definition(name, owner.column(owners)?));
        key.push(quoted(name.as_bytes()));
    }
    let to = quoted(lookup.to.as_bytes());
    definitions.push([&to[..], b" VARBINARY(128) NOT NULL"].concat());
    key.extend((!lookup.is_unique).then_some(to));
    definitions.push([b"PRIMARY KEY (", &key.join(&b", "[..])[..], b")"].concat());
    let table = qualified(keyspace, lookup.table_name().as_bytes());
    Some(
        [
            b"CREATE TABLE IF NOT EXISTS ",
            &table[..],
            b" (",
            &definitions.join(&b", "[..]),
            b")",
        ]
        .concat(),
    )
}

/// The ALTER TABLE that gives a lookup table its owner's current column types. `None` if they already match.
pub fn altered_lookup_table(
    keyspace: &str,
    table: &TableFacts,
    owner: &TableFacts,
    vindex: &TableVindex,
) -> Option<Vec<u8>> {
    let lookup = vindex.vindex.lookup().filter(|it| !it.is_of_loose_text)?;
    let changes = lookup
        .from
        .iter()
        .zip(&vindex.columns)
        .filter_map(|(name, owners)| {
            let (old, new) = (table.column(&name.to_lower_name())?, owner.column(owners)?);
            let differs = (&old.definition, &old.collation) != (&new.definition, &new.collation);
            differs.then(|| [b" MODIFY ", &definition(name, new)[..]].concat())
        });
    let changes = Vec::from_iter(changes).join(&b',');
    (!changes.is_empty()).then(|| {
        [
            b"ALTER TABLE ",
            &qualified(keyspace, &table.name)[..],
            &changes,
        ]
        .concat()
    })
}
