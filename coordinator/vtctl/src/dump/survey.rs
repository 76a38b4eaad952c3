//! Scans a whole dump before anything is loaded, to find its definitions, row counts and problems.

use std::collections::{BTreeMap, BTreeSet};

use vt_sql::ddl::{NameCase, ObjectKind};

use super::{
    Definition, Dump, DumpStep, Effect, Item, Remark, Rows, Severity,
    defaults::Defaults,
    order::{Order, generated_ids, other_spelling},
};

/// A file with more blocking problems than this is assumed not to be a dump, and the rest of it is not read.
const OBSTACLES_MAX: usize = 20;

/// The rows that a dump has for one table.
#[derive(Debug, Default)]
pub struct Contents {
    pub rows: u64,
    pub bytes: u64,
    /// The indexes of the dump's files that contain this table's rows.
    pub parts: BTreeSet<usize>,
}

#[derive(Debug, Default)]
pub struct Survey {
    /// The dump's definitions of tables, views and other objects, in the order in which they are created.
    pub definitions: Vec<Definition>,
    pub contents: BTreeMap<String, Contents>,
    /// The tables whose rows are not loaded, because the router fills them.
    pub filled_by_router: BTreeSet<String>,
    pub remarks: BTreeSet<Remark>,
    pub order: Order,
    /// The character set and collation of the dump's database, as options of ALTER DATABASE. It may have none.
    pub defaults: String,
    databases: BTreeSet<String>,
    digest: blake3::Hasher,
}

impl Survey {
    /// Reads the whole dump. `progress` is called with the number of bytes of rows read so far.
    pub fn of(dump: &Dump, progress: &mut dyn FnMut(u64)) -> anyhow::Result<Self> {
        let (mut survey, mut bytes, mut obstacles) = (Self::default(), 0, 0);
        let mut defaults = Defaults::default();
        for (number, part) in dump.parts.iter().enumerate() {
            let place = |line: usize| format!("{}, line {line}", part.path.display());
            dump.read(part, &mut |_| true, &mut |mut item, line| {
                defaults.see(&mut item);
                if part.has_order
                    && let Some(why) = survey.order.see(&item)
                    && survey.order.reason.is_none()
                {
                    survey.order.reason = Some(format!("{}: {why}", place(line)));
                }
                match item {
                    Item::Database(name) => drop(survey.databases.insert(name)),
                    Item::Defaults(_, options) => survey.defaults = options,
                    Item::DropDatabase(name) => {
                        let is_filled = !survey.definitions.is_empty() || !survey.contents.is_empty();
                        if is_filled && survey.databases.contains(&name) && dump.takes(Some(&name)) {
                            let why = "the dump drops the database after loading it: remove the statements before this one";
                            survey.remark(Severity::Obstacle, format!("{}: {why}", place(line)));
                        }
                    }
                    Item::Definition(definition) => survey.definitions.push(definition),
                    Item::Step(step) => bytes += survey.add_step(step),
                    Item::Remark(Severity::Obstacle, why) => {
                        obstacles += 1;
                        survey.remark(Severity::Obstacle, format!("{}: {why}", place(line)));
                    }
                    Item::Remark(severity, message) => survey.remark(severity, message),
                    Item::Count(table, rows) => survey.compare(&table, rows),
                    Item::Rows(rows) => bytes += survey.add_rows(rows, number),
                }
                progress(bytes);
                obstacles < OBSTACLES_MAX
            })?;
        }
        survey.judge_databases(dump);
        survey.name_empty_files(dump)?;
        survey.sort_definitions();
        survey.judge_order(dump);
        Ok(survey)
    }

    /// Checks whether rows for existing tables rely on generated ids, and returns true if the dump must therefore run
    /// in order. `tables` has each table's visible columns and AUTO_INCREMENT column.
    pub fn check_ids(
        &mut self,
        dump: &Dump,
        tables: &BTreeMap<String, (Vec<String>, String)>,
    ) -> anyhow::Result<bool> {
        let mut tables = tables.clone();
        tables.retain(|name, (_, column)| !self.order.has_checked(name, column));
        if tables.is_empty() || self.order.reason.is_some() {
            return Ok(false);
        }
        for part in dump.parts.iter().filter(|it| it.has_order) {
            let mut reason = None;
            dump.read(
                part,
                &mut |table| tables.contains_key(table),
                &mut |item, line| {
                    if let Item::Rows(rows) = &item
                        && let Some((all, column)) = tables.get(&rows.table)
                        && let Some(why) = generated_ids(rows, all, column)
                    {
                        reason = Some(format!("{}, line {line}: {why}", part.path.display()));
                    }
                    reason.is_none()
                },
            )?;
            if reason.is_some() {
                self.order.reason = reason;
                self.judge_order(dump);
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Records the rows in the survey, and returns their size in bytes.
    fn add_rows(&mut self, rows: Rows, part: usize) -> u64 {
        if let Some(column) = self.order.generated_in(&rows) {
            let message = format!(
                "table {} has values for its generated column {column}, which MySQL refuses: make it a plain column in the dump, and a generated one after the import",
                rows.table
            );
            self.remark(Severity::Obstacle, message);
        }
        self.digest.update(rows.table.as_bytes());
        self.digest.update(&rows.values);
        let bytes = rows.values.len() as u64;
        let contents = self.contents.entry(rows.table).or_default();
        contents.rows += rows.count;
        contents.bytes += bytes;
        contents.parts.insert(part);
        bytes
    }

    /// Records a statement that is not a definition or plain INSERT. Returns its size in bytes if it inserts rows.
    fn add_step(&mut self, step: DumpStep) -> u64 {
        match step.effect {
            Effect::Insert(table) => {
                let bytes = step.sql.len() as u64;
                self.contents.entry(table).or_default().bytes += bytes;
                return bytes;
            }
            // Dropping a table also drops its keys and triggers.
            Effect::Drop(ObjectKind::Table) => self.definitions.retain(|it| {
                let is_of_table = it.thing <= ObjectKind::Index || it.thing == ObjectKind::Trigger;
                !(is_of_table && step.names.contains(&it.table))
            }),
            Effect::Drop(thing) => self
                .definitions
                .retain(|it| it.thing != thing || !step.removes(&it.name, NameCase::Sensitive)),
            Effect::Session | Effect::Truncate | Effect::Change => {}
        }
        0
    }

    fn judge_order(&mut self, dump: &Dump) {
        let advice = "give the schema file first";
        let Some(reason) = self.order.reason.clone() else {
            let early = &self.order.early;
            let is_idle = |it: &&Definition| {
                it.thing == ObjectKind::Trigger && it.affects_rows && early.contains(&it.table)
            };
            let idle = self.definitions.iter().filter(is_idle).map(|it| Remark {
                severity: Severity::Different,
                message: format!(
                    "trigger {} does not fire for the rows of {}, which come before its CREATE TABLE: if it should, {advice}",
                    it.name, it.table
                ),
            });
            self.remarks.extend(idle);
            return;
        };
        for table in self.order.untruncated.clone() {
            let message = format!(
                "TRUNCATE does not run for table {table}, which the dump does not create: AUTO_INCREMENT ids continue from its current counter"
            );
            self.remark(Severity::Different, message);
        }
        if let Some(table) = self.order.early.first() {
            let message = format!("rows of table {table} come before its CREATE TABLE: {advice}");
            self.remark(Severity::Obstacle, message);
        }
        if dump.parts.iter().any(|it| !it.has_order) {
            let message = "a mydumper or MySQL Shell folder cannot be combined with files that must run in order: import it separately";
            self.remark(Severity::Obstacle, message.to_owned());
        }
        self.remark(
            Severity::Different,
            format!("the statements run in order in one session, and an interrupted import cannot resume ({reason})"),
        );
    }

    pub fn remark(&mut self, severity: Severity, message: String) {
        self.remarks.insert(Remark { severity, message });
    }

    pub fn has(&self, severity: Severity) -> bool {
        self.remarks.iter().any(|it| it.severity == severity)
    }

    /// A hash that is equal for two dumps only if they have the same rows in the same order.
    pub fn fingerprint(&self) -> String {
        self.digest.finalize().to_hex()[..16].to_owned()
    }

    /// Compares a table's row count with the one that the dump tool recorded. Call it after reading the whole folder.
    fn compare(&mut self, table: &str, noted: u64) {
        let found = self.contents.get(table).map_or(0, |it| it.rows);
        if found < noted {
            self.remark(
                Severity::Obstacle,
                format!("table {table} has {found} rows in the folder, but mydumper wrote {noted}: copy the whole folder, or correct `metadata` if you removed rows"),
            );
        } else if found == 0 && !self.definitions.iter().any(|it| it.name == table) {
            self.remark(
                Severity::Different,
                format!("table {table} is listed in `metadata`, but the folder has no file for it"),
            );
        }
    }

    fn judge_databases(&mut self, dump: &Dump) {
        if let Some(chosen) = &dump.database
            && let Some([other, _]) = other_spelling(chosen, self.databases.iter())
        {
            let message = format!(
                "the statements for database {other} are not imported: if it is the same as {chosen}, use one spelling in the dump"
            );
            self.remark(Severity::Different, message);
        }
        let taken = self
            .databases
            .iter()
            .filter(|it| dump.takes(Some(it)))
            .count();
        if taken != 1 && !self.databases.is_empty() {
            let names = Vec::from_iter(self.databases.iter().map(String::as_str)).join(", ");
            self.remark(
                Severity::Obstacle,
                format!("a keyspace holds one database: choose one of {names} with --database"),
            );
            self.definitions.clear();
            self.contents.clear();
        } else if self.definitions.is_empty() && self.contents.is_empty() && self.remarks.is_empty()
        {
            self.remark(
                Severity::Obstacle,
                "the dump has no tables and no rows: check whether the dump tool failed".to_owned(),
            );
        }
    }

    /// Adds a remark about empty files. A failed copy leaves one, as does `mydumper --build-empty-files` for a table
    /// without rows.
    fn name_empty_files(&mut self, dump: &Dump) -> anyhow::Result<()> {
        let mut empty = Vec::new();
        for part in &dump.parts {
            if part.is_empty_script()? {
                empty.push(part.path.display());
            }
        }
        let Some(first) = empty.first() else {
            return Ok(());
        };
        let files = match empty.len() {
            1 => format!("{first} is"),
            count => format!("{count} files, such as {first}, are"),
        };
        let message = format!("{files} empty: check whether dumping or copying failed");
        self.remark(Severity::Different, message);
        Ok(())
    }

    /// Sorts the definitions, keeping only each view's last one: dumps first define a placeholder view or table for it.
    fn sort_definitions(&mut self) {
        let mut all = std::mem::take(&mut self.definitions);
        all.sort_by_key(|it| it.thing);
        let mut seen = BTreeSet::new();
        for definition in all.into_iter().rev() {
            let (thing, name) = (definition.thing, &definition.name);
            if thing == ObjectKind::Table && seen.contains(&(ObjectKind::View, name.clone())) {
                continue;
            }
            if seen.insert((thing, name.clone())) || thing == ObjectKind::Index {
                self.definitions.push(definition);
            } else if thing == ObjectKind::Table && self.order.reason.is_none() {
                self.remark(
                    Severity::Obstacle,
                    format!("table {name} is defined twice: import one dump at a time"),
                );
            }
        }
        self.definitions.reverse();
    }
}
