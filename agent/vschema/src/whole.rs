//! Resolves and checks references between keyspaces: sequences, sources of reference tables, and routing rules.

use std::collections::BTreeSet;

use super::document::{Keyspace, Table, Vschema};
use super::finding::{Finding, Findings, Item};
use super::name::TableName;
use super::read::Parsed;

impl Vschema {
    /// Returns all errors and warnings, for all keyspaces.
    pub fn check(&self) -> Vec<Finding> {
        let mut found = Vec::new();
        for (name, keyspace) in &self.keyspaces {
            found.extend(keyspace.judge(name).1);
            let mut findings = Findings {
                keyspace: name.clone(),
                found: Vec::new(),
            };
            self.check_sequences(keyspace, &mut findings);
            self.check_references(name, keyspace, &mut findings);
            found.extend(findings.found);
        }
        let mut findings = Findings::default();
        self.check_rules(&mut findings);
        found.extend(findings.found);
        found
    }

    /// Resolves a name to its keyspace, and to its vschema entry if it has one. Routing rules are ignored.
    pub fn find_table(&self, name: &TableName) -> Result<(&str, Option<&Table>), String> {
        let table = &name.table;
        if let Some(keyspace) = &name.keyspace {
            let Some((keyspace, found)) = self.keyspaces.get_key_value(keyspace) else {
                return Err(format!("Unknown database '{keyspace}' in vschema"));
            };
            return match found.tables.get(table) {
                None if found.sharded => Err(format!("table {table} not found")),
                found => Ok((keyspace, found)),
            };
        }
        let open = self
            .keyspaces
            .iter()
            .filter(|(_, keyspace)| !keyspace.require_explicit_routing);
        let having =
            open.filter_map(|(name, keyspace)| Some((name.as_str(), keyspace.tables.get(table)?)));
        let having: Vec<_> = having.collect();
        // If the name matches both a reference table and the source table that it copies, the source wins.
        let is_copy = |(_, copy): &(&str, &Table)| {
            let source = copy.source.parse::<TableName>().ok();
            let source = source.filter(|source| source.table == *table);
            source.is_some_and(|source| match source.keyspace {
                Some(keyspace) => having.iter().any(|(name, _)| *name == keyspace),
                None => true,
            })
        };
        let mut originals = having.iter().filter(|candidate| !is_copy(candidate));
        match (originals.next(), originals.next()) {
            (Some((keyspace, table)), None) => Ok((keyspace, Some(table))),
            (Some(_), Some(_)) => Err(format!("ambiguous table reference: {table}")),
            (None, _) => match self.keyspaces.first_key_value() {
                Some((name, only)) if self.keyspaces.len() == 1 && !only.sharded => {
                    Ok((name, None))
                }
                _ => Err(format!("table {table} not found")),
            },
        }
    }

    fn check_sequences(&self, keyspace: &Keyspace, findings: &mut Findings) {
        for (name, table) in &keyspace.tables {
            let Some(definition) = &table.auto_increment else {
                continue;
            };
            // An invalid name has already been reported.
            let Ok(sequence) = definition.sequence.parse::<TableName>() else {
                continue;
            };
            match self.find_table(&sequence) {
                Err(error) => {
                    let message = format!("cannot resolve sequence {sequence}: {error}: {name}");
                    findings.error(Item::Table(name.clone()), message);
                }
                Ok((_, Some(table))) if table.type_name != "sequence" => {
                    let message = format!(
                        "table {name} takes its auto-increment values from {sequence}, whose type is not `sequence`"
                    );
                    findings.warn(Item::Table(name.clone()), message);
                }
                Ok(_) => {}
            }
        }
    }

    fn check_references(&self, own: &str, keyspace: &Keyspace, findings: &mut Findings) {
        let mut sources = BTreeSet::new();
        let references = keyspace
            .tables
            .iter()
            .filter(|(_, table)| table.type_name == "reference");
        for (name, table) in references {
            let Ok(source) = table.source.parse::<TableName>() else {
                continue;
            };
            if let Err(error) = self.check_source(own, &source, name) {
                findings.error(Item::Table(name.clone()), error);
            } else if !sources.insert(source.clone()) {
                let message = format!(
                    "source \"{source}\" may not be referenced more than once per keyspace: {name}"
                );
                findings.error(Item::Table(name.clone()), message);
            }
        }
    }

    fn check_source(&self, own: &str, source: &TableName, name: &str) -> Result<(), String> {
        let found = match &source.keyspace {
            Some(keyspace) if keyspace == own => {
                return Err(format!(
                    "source \"{source}\" may not reference a table in the same keyspace as table: {name}"
                ));
            }
            Some(keyspace) => {
                let Some(keyspace_found) = self.keyspaces.get(keyspace) else {
                    return Err(format!(
                        "source \"{source}\" references a non-existent keyspace \"{keyspace}\": {name}"
                    ));
                };
                keyspace_found.tables.get(&source.table).ok_or_else(|| {
                    format!(
                        "source \"{source}\" references a table \"{}\" that is not present in the VSchema of keyspace \"{keyspace}\": {name}",
                        source.table
                    )
                })?
            }
            None => match self.find_table(source) {
                Ok((_, Some(table))) => table,
                Ok((_, None)) => return Ok(()),
                Err(error) => return Err(format!("source \"{source}\": {error}: {name}")),
            },
        };
        match found.type_name.as_str() {
            "" | "reference" if found.source.is_empty() => Ok(()),
            "" | "reference" => Err(format!(
                "reference chaining is not allowed {name} => {source} => {}: {name}",
                found.source
            )),
            other => Err(format!(
                "source \"{source}\" may not reference a table of type \"{other}\": {name}"
            )),
        }
    }

    fn check_rules(&self, findings: &mut Findings) {
        let mut seen = BTreeSet::new();
        for (index, rule) in self.routing_rules.rules.iter().enumerate() {
            let (from, item) = (&rule.from_table, || Item::RoutingRule(index));
            if !seen.insert(from) {
                findings.error(item(), format!("duplicate rule for entry {from}"));
            }
            if rule.to_tables.len() > 1 {
                let message = format!(
                    "table {from} has more than one target: {:?}",
                    rule.to_tables
                );
                findings.error(item(), message);
            }
            for target in &rule.to_tables {
                let found = match target.parse::<TableName>() {
                    Ok(TableName { keyspace: None, .. }) => {
                        Err(format!("table {target} must be qualified"))
                    }
                    Ok(name) => self.find_table(&name).map(|_| ()),
                    Err(error) => Err(error.to_string()),
                };
                if let Err(error) = found {
                    findings.error(item(), format!("routing rule for {from}: {error}"));
                }
            }
        }
    }
}

impl Parsed<Vschema> {
    /// Like [`Vschema::check`], but with line numbers and warnings about unknown fields.
    pub fn check(&self) -> Vec<Finding> {
        self.with_warnings(self.document.check())
    }
}
