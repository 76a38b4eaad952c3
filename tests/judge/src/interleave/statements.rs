//! Draws the statements of a schedule. Most of them are about the same few rows. None depends on the order in which a
//! server visits rows.

use super::schedule::{Kind, Scan, Step};
use super::tables::{Place, ROWS, Table, VALUES};
use crate::generate::dice::Dice;

/// Surrounds the number of a scan, at its place in a statement that is being put together.
const MARK: char = '§';

/// What a statement is to do in its schedule. All roles but `Any` are about one table of the schedule, the subject.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Any,
    /// Reads the subject without a lock.
    Look,
    /// Locks one row, usually of the subject.
    Hold,
    /// Locks or changes the subject's rows in several shards, or their parent.
    Sweep,
    /// Changes or adds a row of the subject.
    Change,
    /// Adds a row to the subject that is likely to fit.
    Add,
    /// Gives a row of the subject another sharding key.
    Move,
    /// Deletes the parent of the rows that the others are about.
    Uproot,
    /// Writes to another table, by what it reads in the subject.
    Depend,
}

pub struct Writer {
    pub dice: Dice,
    /// The replica set that the session's plain reads must stay in: 0 for the first two shards, 1 for the others.
    pub snapshot_set: Option<usize>,
    tables: &'static [Table],
    subject: &'static Table,
    role: Role,
    /// Two rows with the same parent.
    hot_rows: [[u32; 4]; 2],
    /// A value that is no row's id at first.
    hot_value: u32,
    scans: Vec<Scan>,
}

impl Writer {
    pub fn new(mut dice: Dice, subject: &'static Table) -> Self {
        let is_new = |it: &u32| ROWS.iter().all(|row| row[0] != *it);
        let new = Vec::from_iter(VALUES.into_iter().filter(is_new));
        let row = *dice.pick(&ROWS);
        let sibling = ROWS.into_iter().find(|it| it[2] == row[2] && *it != row);
        Writer {
            hot_rows: [row, sibling.filter(|_| dice.chance(65)).unwrap_or(row)],
            hot_value: *dice.pick(&new),
            subject,
            role: Role::Any,
            snapshot_set: None,
            scans: Vec::new(),
            dice,
            tables: subject.group(),
        }
    }

    fn besides(&mut self, table: &Table) -> &'static Table {
        let others = Vec::from_iter(self.tables.iter().filter(|it| it.name != table.name));
        self.dice.pick::<&Table>(&others)
    }

    /// The table of a statement in this role, and another that it may read.
    fn cast(&mut self, role: Role) -> (&'static Table, &'static Table) {
        let subject = self.subject;
        let parent = subject.parent.map(|it| it.0);
        let parent = self.tables.iter().find(|it| Some(it.name) == parent);
        let table = match role {
            Role::Any => self.dice.pick(self.tables),
            Role::Depend => {
                let parent = parent.filter(|_| self.dice.chance(50));
                return (parent.unwrap_or_else(|| self.besides(subject)), subject);
            }
            Role::Hold if self.dice.chance(25) => return (self.besides(subject), subject),
            Role::Uproot => parent.unwrap_or(subject),
            Role::Sweep if self.dice.chance(45) => parent.unwrap_or(subject),
            _ => subject,
        };
        (table, self.besides(table))
    }

    pub fn statement(&mut self, session: usize, role: Role) -> Step {
        let (table, other) = self.cast(role);
        self.role = role;
        let form = match role {
            Role::Any => self.dice.below(100),
            Role::Look => 0,
            Role::Hold => *self.dice.pick(&[14, 14, 30, 30, 58, 76]),
            Role::Sweep | Role::Depend if self.is_parent(table) && self.dice.chance(45) => 58,
            Role::Sweep => self.dice.between(14, 75),
            Role::Change => *self.dice.pick(&[30, 30, 30, 58, 76, 76]),
            Role::Add => return self.addition(session),
            Role::Move => 30,
            Role::Uproot => 58,
            Role::Depend => self.dice.between(30, 99),
        };
        let (kind, sql) = match form {
            0..14 => (Kind::Read, self.plain_read(table, other)),
            14..30 => (Kind::Read, self.locking_read(table, other)),
            30..58 => (Kind::Write, self.update(table, other)),
            58..70 => (Kind::Write, self.delete(table, other)),
            70..76 => (Kind::Write, self.joined_write(table, other)),
            76..93 => (Kind::Write, self.insert(table, other)),
            _ => (Kind::Write, self.insert_select(table, other)),
        };
        let locks = usize::from(sql.contains(" FOR "));
        let mut step = Step::new(session, kind, String::new());
        step.has_plain_read = sql.matches("SELECT").count() > locks;
        let mut pieces = sql.split(MARK);
        while let Some(text) = pieces.next() {
            step.sql += text;
            let scan = pieces
                .next()
                .and_then(|it| self.scans.get(it.parse::<usize>().ok()?));
            let end = step.sql.len();
            step.scans
                .extend(scan.cloned().map(|it| Scan { end, ..it }));
        }
        step
    }

    /// Notes a scan, and returns its mark.
    fn scan(&mut self, table: &Table, condition: &str) -> String {
        let own = self.tables.iter().filter(|it| it.name == table.name);
        self.scans.extend(own.map(|table| Scan {
            table,
            condition: condition.to_owned(),
            end: 0,
        }));
        format!("{MARK}{}{MARK}", self.scans.len() - 1)
    }

    fn is_parent(&self, table: &Table) -> bool {
        self.subject.parent.is_some_and(|it| it.0 == table.name)
    }

    fn addition(&mut self, session: usize) -> Step {
        let (path, new) = (self.subject.path(), self.hot_value);
        let (parent, n) = (self.dice.pick(&ROWS)[0], self.value("n"));
        let id = if self.subject.is_numbered() {
            "NULL".to_owned()
        } else {
            new.to_string()
        };
        let sql = format!("INSERT INTO {path} (id, k, p, n) VALUES ({id}, {new}, {parent}, {n})");
        Step::new(session, Kind::Write, sql)
    }

    /// A value that the column is likely to have in a row that other statements are about.
    fn value(&mut self, column: &str) -> u32 {
        let place = ["id", "k", "p"].iter().position(|it| *it == column);
        match self.dice.below(20) {
            0..16 => self.dice.pick(&self.hot_rows)[place.unwrap_or(3)],
            16..19 => self.hot_value,
            _ => *self.dice.pick(&VALUES),
        }
    }

    /// Whether the statement should read a second table here. `percent` is the chance in a role that does not say.
    fn reads_other(&mut self, percent: usize) -> bool {
        self.dice.chance(match self.role {
            Role::Depend => 65,
            Role::Hold | Role::Change | Role::Move | Role::Uproot => 4,
            _ => percent,
        })
    }

    /// A value to store, which is less often taken.
    fn new_value(&mut self, column: &str) -> u32 {
        match self.dice.below(10) {
            0..4 if column != "p" => self.hot_value,
            4..7 => *self.dice.pick(&VALUES),
            _ => self.value(if column == "p" { "id" } else { column }),
        }
    }

    fn one_row(&mut self, table: &Table) -> String {
        let (name, key) = (table.name, table.key());
        let [id, k, ..] = *self.dice.pick(&self.hot_rows);
        if table.place == Place::ShardedBy("k") && self.dice.chance(40) {
            return format!("{name}.id = {id} AND {name}.k = {k}");
        }
        let is_parent = self.is_parent(table) && self.dice.chance(65);
        let value = self.value(if is_parent { "p" } else { key });
        format!("{name}.{key} = {value}")
    }

    fn own_condition(&mut self, table: &Table) -> String {
        let condition = self.comparison(table);
        format!("{condition}{}", self.scan(table, &condition))
    }

    fn comparison(&mut self, table: &Table) -> String {
        let (name, key) = (table.name, table.key());
        let form = match self.role {
            Role::Sweep | Role::Depend if self.dice.chance(25) => return format!("{name}.n > 0"),
            Role::Uproot => return format!("{name}.{key} = {}", self.hot_rows[0][2]),
            Role::Hold | Role::Change | Role::Move => self.dice.below(65),
            Role::Sweep | Role::Look if name == self.subject.name => self.dice.between(35, 99),
            _ => self.dice.below(100),
        };
        match form {
            0..50 => self.one_row(table),
            50..62 => format!("{name}.{key} IN ({}, {})", self.value(key), self.value(key)),
            62..74 => format!("{name}.k = {}", self.value("k")),
            74..84 => format!("{name}.p = {}", self.value("p")),
            84..93 => {
                let sign = self.dice.word(&["<=", ">="]);
                format!("{name}.{key} {sign} {}", self.value(key))
            }
            _ => format!("{name}.n >= {}", self.value("n")),
        }
    }

    /// A condition on `table`, which may read `other`.
    fn condition(&mut self, table: &Table, other: &Table) -> String {
        let (name, key, source) = (table.name, table.key(), other.path());
        let is_below_child = other.follows(table) && other.parent.is_some_and(|it| it.0 != name);
        let is_linked = other.follows(table) || self.is_parent(table);
        let first = if is_linked { 5 } else { 0 };
        match self.dice.between(first, 9) {
            _ if !self.reads_other(15) || is_below_child => self.own_condition(table),
            0..3 => {
                let (column, filter) = (self.dice.word(&["k", "p"]), self.own_condition(other));
                let all = self.scan(table, "TRUE");
                format!("{name}.{key} IN (SELECT {column} FROM {source} WHERE {filter}){all}")
            }
            3..5 => format!("{name}.{key} = {}", self.subquery(other)),
            _ => {
                let not = self.dice.word(&["", "NOT ", "NOT "]);
                let own = if self.dice.chance(35) {
                    format!("TRUE{}", self.scan(table, "TRUE"))
                } else {
                    self.own_condition(table)
                };
                let link = format!("{}.p = {name}.{key}", other.name);
                format!("{own} AND {not}EXISTS (SELECT 1 FROM {source} WHERE {link})")
            }
        }
    }

    /// One value from `table`, which is never NULL.
    fn subquery(&mut self, table: &Table) -> String {
        let (source, column) = (table.path(), self.dice.word(&["n", "n", "k"]));
        if table.has_primary_key() && !table.is_numbered() && self.dice.chance(60) {
            let filter = self.one_row(table);
            return format!("COALESCE((SELECT {column} FROM {source} WHERE {filter}), 2)");
        }
        let filter = self.own_condition(table);
        format!("(SELECT COALESCE(MAX({column}), 2) FROM {source} WHERE {filter})")
    }

    fn expression(&mut self, column: &str, other: &Table) -> String {
        if self.reads_other(15) {
            self.subquery(other)
        } else {
            self.new_value(column).to_string()
        }
    }

    fn first_rows(&mut self, table: &Table) -> String {
        if table.is_numbered() || !table.has_primary_key() || self.dice.chance(90) {
            return String::new();
        }
        format!(" ORDER BY id LIMIT {}", self.dice.between(1, 2))
    }

    fn plain_read(&mut self, table: &Table, other: &Table) -> String {
        let Some(set) = self.snapshot_set else {
            return self.query(table, other);
        };
        let column = match table.place {
            Place::ShardedBy(column) if !table.is_numbered() => column,
            Place::WithLookup(_) => "id",
            Place::ShardedBy(_) => return self.locking_read(table, other),
            _ if set == 0 => table.key(),
            _ => return self.locking_read(table, other),
        };
        let values = VALUES.split_at(5);
        let values = Vec::from_iter([values.0, values.1][set].iter().map(u32::to_string));
        let (list, path, values) = (table.columns(), table.path(), values.join(", "));
        format!("SELECT {list} FROM {path} WHERE {column} IN ({values})")
    }

    fn query(&mut self, table: &Table, other: &Table) -> String {
        let (name, path, filter) = (table.name, table.path(), self.own_condition(table));
        match self.dice.below(10) {
            0 => format!("SELECT COUNT(*), SUM(n) FROM {path} WHERE {filter}"),
            1 if self.role != Role::Hold => format!("SELECT COUNT(*), SUM(n) FROM {path}"),
            2 | 3 => {
                let (join, other) = (self.join(table, other), other.name);
                format!("SELECT {name}.k, {name}.n, {other}.n FROM {join} WHERE {filter}")
            }
            _ => {
                let (list, first) = (table.columns(), self.first_rows(table));
                format!("SELECT {list} FROM {path} WHERE {filter}{first}")
            }
        }
    }

    fn locking_read(&mut self, table: &Table, other: &Table) -> String {
        let lock = self.dice.word(&["UPDATE", "UPDATE", "SHARE"]);
        if self.dice.chance(8) {
            let (path, filter) = (table.path(), self.one_row(table));
            return format!("SELECT n FROM {path} WHERE {filter} FOR {lock} NOWAIT");
        }
        format!("{} FOR {lock}", self.query(table, other))
    }

    fn join(&mut self, table: &Table, other: &Table) -> String {
        let column = self.dice.word(&["p", "p", table.key()]);
        let link = format!("{}.{} = {}.{column}", other.name, other.key(), table.name);
        format!("{} JOIN {} ON {link}", table.path(), other.path())
    }

    fn update(&mut self, table: &Table, other: &Table) -> String {
        let column = match table.place {
            Place::ShardedBy(column) if self.role == Role::Move || self.dice.chance(12) => column,
            _ => self.dice.word(&["n", "n", "n", "n", "k", "k", "p", "id"]),
        };
        let change = match column {
            // A higher id could meet a generated one, and SQL does not promise which those are.
            "id" if table.is_numbered() => "id = -id".to_owned(),
            "n" if self.role == Role::Depend && self.dice.chance(25) => {
                format!("n = n + 1, n = n + {}", self.subquery(other))
            }
            "n" if self.role == Role::Depend && self.dice.chance(35) => {
                let (key, source) = (other.key(), other.path());
                let link = format!("{}.{key} = {}.{}", other.name, table.name, table.key());
                let change = format!("n = (SELECT MAX(n) FROM {source} WHERE {link})");
                let filter = self.own_condition(table);
                return format!("UPDATE {} SET {change} WHERE {filter}", table.path());
            }
            "n" if self.dice.chance(5) => {
                // It fails, and keeps the row locked.
                let filter = self.one_row(table);
                return format!("UPDATE {} SET n = 1e10 WHERE {filter}", table.path());
            }
            "n" if self.role != Role::Depend && self.dice.chance(60) => "n = n + 1".to_owned(),
            _ => format!("{column} = {}", self.expression(column, other)),
        };
        // With several rows, the order would decide which of two errors MySQL gives for a new id.
        let filter = if column == "id" || change.contains("SELECT") && self.dice.chance(50) {
            self.one_row(table)
        } else if change.starts_with("n = n + 1,") {
            // MySQL may turn a subquery here into a join, which assigns in no fixed order.
            self.own_condition(table)
        } else {
            self.condition(table, other) + &self.first_rows(table)
        };
        let ignore = self.ignore(&change, &filter);
        format!(
            "UPDATE {ignore}{} SET {change} WHERE {filter}",
            table.path()
        )
    }

    /// Which rows IGNORE skips for a new key may depend on their order, unless there is only one.
    fn ignore(&mut self, change: &str, filter: &str) -> &'static str {
        let is_one = filter.contains(".id = ") && !filter.contains("SELECT");
        let has_any_order = is_one || !(change.starts_with("k ") || change.starts_with("id "));
        if has_any_order && self.dice.chance(12) {
            "IGNORE "
        } else {
            ""
        }
    }

    fn delete(&mut self, table: &Table, other: &Table) -> String {
        let (filter, first) = (self.condition(table, other), self.first_rows(table));
        let ignore = self.ignore("", &filter);
        format!("DELETE {ignore}FROM {} WHERE {filter}{first}", table.path())
    }

    fn joined_write(&mut self, table: &Table, other: &Table) -> String {
        let (join, filter) = (self.join(table, other), self.own_condition(table));
        let (name, source) = (table.name, other.name);
        let is_copied = |it: &Table| matches!(it.place, Place::Reference | Place::Sourced);
        let is_one = other.has_primary_key() && !other.is_numbered();
        let change = match self.dice.below(5) {
            0 if !other.follows(table) => {
                return format!("DELETE {} FROM {join} WHERE {filter}", table.path());
            }
            1..3 if !is_copied(table) && !is_copied(other) => {
                let column = if table.is_numbered() { "n" } else { "k" };
                format!("{name}.{column} = {}, {source}.n = 0", self.new_value("k"))
            }
            _ if is_one => format!("{name}.n = {source}.n + 1"),
            _ => format!("{name}.n = 0"),
        };
        format!("UPDATE {join} SET {change} WHERE {filter}")
    }

    /// The first words of an INSERT or REPLACE, and its end.
    fn verb(&mut self, table: &Table) -> (&'static str, String) {
        let n = format!("{}.n", table.name);
        let update = format!(" ON DUPLICATE KEY UPDATE {n} = {n} + 1");
        let has_lookup = matches!(table.place, Place::WithLookup(_));
        match self.dice.below(if has_lookup { 6 } else { 11 }) {
            0 => ("REPLACE", String::new()),
            1 => ("INSERT IGNORE", String::new()),
            2 | 3 => ("INSERT", update),
            4 => ("INSERT IGNORE", update),
            _ => ("INSERT", String::new()),
        }
    }

    fn insert(&mut self, table: &Table, other: &Table) -> String {
        let ((verb, end), mut columns) = (self.verb(table), table.columns());
        let mut list = format!("({columns})");
        match self.dice.below(60) {
            _ if table.is_numbered() => {}
            0 => return format!("INSERT INTO missing VALUES ({})", self.value("id")),
            1..4 if table.is_narrow() => list = "()".to_owned(),
            4..25 if table.has_unique_k() => {
                (columns, list) = ("id, p, n", "(id, p, n)".to_owned())
            }
            _ => {}
        }
        let has_two = self.dice.chance(20) && !other.follows(table);
        let rows = (0..1 + usize::from(has_two)).map(|_| {
            let computes = self.role == Role::Depend || self.dice.chance(40);
            let values = columns.split(", ").map(|it| {
                if computes && (!table.is_numbered() || it != "k") {
                    self.expression(it, other)
                } else {
                    self.new_value(it).to_string()
                }
            });
            format!("({})", Vec::from_iter(values).join(", "))
        });
        let rows = Vec::from_iter(rows).join(", ");
        format!("{verb} INTO {} {list} VALUES {rows}{end}", table.path())
    }

    fn insert_select(&mut self, table: &Table, other: &Table) -> String {
        let ((mut verb, end), key) = (self.verb(table), other.key());
        if other.follows(table) {
            verb = "INSERT";
        }
        let list = match self.dice.below(4) {
            _ if table.is_numbered() => "k, p, n".to_owned(),
            0 if other.is_narrow() && !other.is_numbered() => "*".to_owned(),
            0 | 1 => format!("{key}, k, p, n"),
            _ => format!("{key} + 1, k + 1, p, n"),
        };
        let clock = self.dice.word(&["", "", "", " AND NOW() > 0"]);
        let (filter, source) = (self.own_condition(other), other.path());
        let order = if table.has_unique_k() || key == "k" || !other.has_primary_key() {
            format!(" ORDER BY {}", other.columns())
        } else {
            String::new()
        };
        let target = format!("{} ({})", table.path(), table.columns());
        format!(
            "{verb} INTO {target} SELECT {list} FROM {source} WHERE {filter}{clock}{order}{end}"
        )
    }
}
