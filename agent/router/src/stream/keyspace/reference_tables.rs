//! The reference tables of a keyspace, of which every shard has all rows. A client that is behind reads the logs of
//! former shards, which may have had other ones.

use vt_proto::{routing::KeyspaceRoute, wire::LoggedLayout};
use vt_sql::ddl::NameCase;
use vt_vschema::{Keyspace, TableKind};

#[derive(Clone, Default)]
pub struct ReferenceTables {
    present: Vec<Vec<u8>>,
    /// The other layouts, without the schemas that the keyspace has now.
    others: Vec<LoggedLayout>,
}

fn of_vschema(vschema: Option<&str>) -> Vec<Vec<u8>> {
    let parsed = vschema.and_then(|it| Keyspace::parse(it).ok());
    let Some(compiled) = parsed.and_then(|it| it.document.compile().ok()) else {
        return Vec::new();
    };
    let copied = compiled
        .tables()
        .filter(|(_, it)| matches!(it.kind, TableKind::Reference { .. }));
    let names = Vec::from_iter(copied.map(|(name, _)| name.to_vec()));
    // Also include the names in lower case, because a server may log them that way.
    let lower = names.iter().map(|it| {
        NameCase::Insensitive
            .key(&String::from_utf8_lossy(it))
            .into_bytes()
    });
    let lower = lower.filter(|it| compiled.tables().all(|(name, _)| name[..] != it[..]));
    [Vec::from_iter(lower), names].concat()
}

impl ReferenceTables {
    pub fn follow(&mut self, before: Option<&KeyspaceRoute>, keyspace: &KeyspaceRoute) {
        if before.is_none_or(|it| it.vschema != keyspace.vschema) {
            self.present = of_vschema(keyspace.vschema.as_deref());
        }
        self.others.clone_from(&keyspace.layouts);
        for layout in &mut self.others {
            let is_present = |name: &String| keyspace.shards.iter().any(|it| it.schema == *name);
            layout.schemas.retain(|it| !is_present(it));
        }
    }

    pub fn has(&self, schema: &[u8], table: &[u8]) -> bool {
        let is_meant = |it: &String| it.as_bytes().eq_ignore_ascii_case(schema);
        let mut others = self.others.iter();
        match others.find(|it| it.schemas.iter().any(is_meant)) {
            Some(layout) => layout
                .reference_tables
                .iter()
                .any(|it| it.as_bytes() == table),
            None => self.present.iter().any(|it| it == table),
        }
    }
}
