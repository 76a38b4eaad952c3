//! Counts and prints the outcomes of many statements.

use std::collections::BTreeMap;
use std::fmt;

#[derive(Debug, Default)]
pub struct Report {
    pub compared: usize,
    pub changes: usize,
    /// Undecided statements, by reason: the unsharded results vary, and the sharded result matches none of them.
    open: BTreeMap<String, (usize, String)>,
    pub wrong: usize,
    /// The number of statements that the unsharded server rejects too.
    pub failed: usize,
    /// The refused statements by reason: their count, and the shortest one.
    refused: BTreeMap<String, (usize, String)>,
    types: BTreeMap<String, (usize, String)>,
    /// How many statements used each of the planner's large-table strategies.
    pub paths: BTreeMap<&'static str, usize>,
}

impl Report {
    pub fn add_refused(&mut self, reason: &str, sql: &str) {
        count(&mut self.refused, reason, sql);
    }

    pub fn add_type(&mut self, difference: &str, sql: &str) {
        count(&mut self.types, difference, sql);
    }

    pub fn add_open(&mut self, reason: &str, sql: &str) {
        count(&mut self.open, reason, sql);
    }

    pub fn open(&self) -> usize {
        self.open.values().map(|(count, _)| count).sum()
    }

    pub fn refused(&self) -> usize {
        self.refused.values().map(|(count, _)| count).sum()
    }
}

fn count(counts: &mut BTreeMap<String, (usize, String)>, what: &str, sql: &str) {
    let entry = counts.entry(what.to_owned()).or_default();
    entry.0 += 1;
    if entry.1.is_empty() || sql.len() < entry.1.len() {
        sql.clone_into(&mut entry.1);
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = (self.compared + self.refused()).max(1);
        writeln!(
            f,
            "{} compared ({} of them changes, {} errors of the server), {} refused ({:.1} %), {} left open, {} wrong",
            self.compared,
            self.changes,
            self.failed,
            self.refused(),
            self.refused() as f64 * 100.0 / all as f64,
            self.open(),
            self.wrong
        )?;
        for (path, count) in &self.paths {
            writeln!(f, "path {count:6}  {path}")?;
        }
        for (title, counts) in [
            ("open", &self.open),
            ("refused", &self.refused),
            ("other types", &self.types),
        ] {
            let mut counts: Vec<_> = counts.iter().collect();
            counts.sort_by_key(|(_, (count, _))| std::cmp::Reverse(*count));
            for (what, (count, example)) in counts {
                writeln!(f, "{title} {count:6}  {what}\n               {example}")?;
            }
        }
        Ok(())
    }
}
