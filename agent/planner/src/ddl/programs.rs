//! Decides whether the triggers, routines, events and views of a keyspace give right results under a vschema.
//!
//! They run inside one server, without the router. So they may use only tables that are whole in the first shard, and
//! then run there. They may also read reference tables. The vschema can route a procedure to other shards: see `routed`.

use std::collections::BTreeSet;

use vt_sql::{
    IgnoreCase, LexOptions,
    ddl::{DdlStatement, ObjectKind, OnChange, Operation},
    splice::qualified,
    value::hex,
};
use vt_vschema::{CompiledKeyspace, CompiledTable, TableKind};

use super::program_uses::Uses;
use crate::sharding::{ForeignKey, NEUTRAL_SCHEMA, Part, Shard};

/// Stands for a body that cannot be read. Like one that is built at run time, it may do anything.
const UNKNOWN_BODY: &[u8] = b"EXECUTE s";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Program {
    /// `trigger`, `procedure`, `function`, `event` or `view`; or `statement`, for a client's statement that calls a routine.
    pub kind: String,
    pub name: String,
    /// The table of a trigger.
    pub table: Option<String>,
    pub body: Vec<u8>,
}

/// The stored programs of a keyspace, and its foreign keys.
#[derive(Debug, Clone, Default)]
pub struct Programs {
    pub all: Vec<Program>,
    pub foreign_keys: Vec<ForeignKey>,
}

/// What a program uses, itself or through the routines and views that it names.
#[derive(Debug, Default)]
pub struct Reach {
    pub uses: Uses,
    /// The tables that it uses through functions.
    pub of_functions: BTreeSet<Vec<u8>>,
    /// The routines that it may run.
    pub routines: BTreeSet<String>,
}

impl Program {
    /// The program that a statement creates or replaces. Its body includes the parameters of a routine.
    pub fn of(ddl: &DdlStatement<'_>) -> Option<Self> {
        let kind = match (ddl.operation, ddl.object) {
            (Operation::Create, ObjectKind::Trigger) => "trigger",
            (Operation::Create, ObjectKind::Procedure) => "procedure",
            (Operation::Create, ObjectKind::Function) => "function",
            (Operation::Create | Operation::Alter, ObjectKind::View) => "view",
            (Operation::Create | Operation::Alter, ObjectKind::Event) => "event",
            _ => return None,
        };
        let (name, sql) = (&ddl.names.first()?.name, ddl.words().sql);
        let start = match &ddl.trigger {
            Some(trigger) => trigger.body.start,
            None if kind == "event" => ddl.event_body()?.start,
            None => name.span.end,
        };
        Some(Program {
            kind: kind.to_owned(),
            name: name.text(),
            table: ddl.on.as_ref().map(|it| it.name.text()),
            body: sql.get(start..ddl.words().span().end)?.to_vec(),
        })
    }

    pub fn of_statement(sql: &[u8]) -> Self {
        Program {
            kind: "statement".to_owned(),
            body: sql.to_vec(),
            ..Program::default()
        }
    }

    pub fn of_trigger(name: &[u8], body: Vec<u8>) -> Self {
        Program {
            kind: "trigger".to_owned(),
            name: String::from_utf8_lossy(name).into_owned(),
            table: None,
            body,
        }
    }

    /// `information_schema` shows a body without the escapes in its strings, so that one with a quote seems to end early.
    /// If this body may be such, returns the query for its real text.
    pub fn exact_query(&self, shard: &Shard) -> Option<Part> {
        let count = |byte| self.body.iter().filter(|it| **it == byte).count();
        let is_exact =
            self.kind == "view" || count(b'\'') < 3 && count(b'"') < 3 && count(b'\\') == 0;
        let name = qualified(&shard.schema, self.name.as_bytes());
        let sql = [b"SHOW CREATE ", self.kind.as_bytes(), b" ", &name].concat();
        (!is_exact).then(|| Part::new(shard.set, NEUTRAL_SCHEMA.to_owned(), sql))
    }

    /// Takes the body from the rows of [`Self::exact_query`].
    pub fn read_exact(&mut self, rows: Vec<Vec<Option<Vec<u8>>>>) {
        let fields = Vec::from_iter(rows.into_iter().flatten().flatten());
        let mode = String::from_utf8_lossy(fields.get(1).map_or(&[], Vec::as_slice));
        let mut texts = fields
            .iter()
            .skip(2)
            .filter(|it| it.starts_with(b"CREATE "));
        // In that mode a backslash is an ordinary character, and the body is read in the usual one.
        let text = texts.next().map(|it| {
            if mode.contains("NO_BACKSLASH_ESCAPES") {
                Vec::from_iter(it.iter().copied().filter(|it| *it != b'\\'))
            } else {
                it.clone()
            }
        });
        let shown = text.and_then(|it| Self::of(&DdlStatement::parse(&it, &LexOptions::default())));
        self.body = shown.map_or_else(|| UNKNOWN_BODY.to_vec(), |it| it.body);
    }

    /// Reads a row of [`Programs::query`].
    pub fn of_row(row: Vec<Option<Vec<u8>>>) -> Option<Self> {
        let text = |it: Vec<u8>| String::from_utf8_lossy(&it).into_owned();
        let [kind, name, table, body] = <[_; 4]>::try_from(row).ok()?;
        Some(Program {
            kind: text(kind?),
            name: text(name?),
            table: table.map(text),
            // A routine in another language has no SQL to read.
            body: body.unwrap_or_else(|| UNKNOWN_BODY.to_vec()),
        })
    }
}

impl Programs {
    /// The query for all programs of a schema. Only the first shard has the events.
    pub fn query(schema: &str) -> String {
        let schema = hex(schema.as_bytes());
        let select = |items: [&str; 4], from: &str, owner: &str| {
            let items = items.map(|it| format!("CAST({it} AS BINARY)")).join(", ");
            format!(
                "SELECT {items} FROM information_schema.{from} WHERE {owner}_schema = 0x{schema}"
            )
        };
        let body = "IF(routine_body = 'SQL', routine_definition, NULL)";
        [
            select(
                [
                    "'trigger'",
                    "trigger_name",
                    "event_object_table",
                    "action_statement",
                ],
                "triggers",
                "trigger",
            ),
            select(
                ["LOWER(routine_type)", "routine_name", "NULL", body],
                "routines",
                "routine",
            ),
            select(
                ["'view'", "table_name", "NULL", "view_definition"],
                "views",
                "table",
            ),
            select(
                ["'event'", "event_name", "NULL", "event_definition"],
                "events",
                "event",
            ),
        ]
        .join(" UNION ALL ")
    }

    /// Adds a program, in place of one with its kind and name.
    pub fn put(&mut self, program: Program) {
        self.all
            .retain(|it| it.kind != program.kind || !it.name.eq_ignore_case(&program.name));
        self.all.push(program);
    }

    /// Follows a RENAME TABLE. A table takes its triggers and keys along; bodies keep the names that they have.
    pub fn rename_tables(&mut self, renames: &[(Vec<u8>, Vec<u8>)]) {
        let triggered = self.all.iter_mut().filter_map(|it| it.table.as_mut());
        let keyed = self
            .foreign_keys
            .iter_mut()
            .flat_map(|it| [&mut it.child, &mut it.parent]);
        for name in triggered.chain(keyed) {
            if let Some((_, to)) = renames.iter().find(|it| it.0 == name.as_bytes()) {
                *name = String::from_utf8_lossy(to).into_owned();
            }
        }
    }

    pub fn reach(&self, program: &Program) -> Reach {
        let (mut reach, mut seen) = (Reach::default(), BTreeSet::new());
        // Each body comes with whether it is a view that is written to, and whether a function leads to it.
        let mut open = vec![(&program.body, false, false)];
        while let Some((body, is_written, is_of_function)) = open.pop() {
            let uses = Uses::of(body);
            for (index, other) in self.all.iter().enumerate() {
                let has =
                    |all: &BTreeSet<Vec<u8>>| all.iter().any(|it| it.eq_ignore_case(&other.name));
                let (is_used, is_written) = match other.kind.as_str() {
                    "view" => (has(&uses.tables), is_written || has(&uses.written)),
                    "trigger" | "event" => (false, false),
                    _ => (uses.routines.contains(&other.name.to_lower_name()), false),
                };
                let is_of_function = is_of_function || other.kind == "function";
                if is_used && seen.insert((index, is_written, is_of_function)) {
                    open.push((&other.body, is_written, is_of_function));
                    reach
                        .routines
                        .extend((other.kind != "view").then(|| other.name.clone()));
                }
            }
            let all = &mut reach.uses;
            reach
                .of_functions
                .extend(uses.tables.iter().filter(|_| is_of_function).cloned());
            all.inserted.extend(if is_written {
                uses.tables.clone()
            } else {
                uses.inserted
            });
            all.assigned.extend(uses.assigned);
            all.temporary.extend(uses.temporary);
            all.written.extend(if is_written {
                uses.tables.clone()
            } else {
                uses.written
            });
            all.tables.extend(uses.tables);
            all.has_user_variable |= uses.has_user_variable;
            all.has_insert_id |= uses.has_insert_id;
            all.may_end_transaction |= uses.may_end_transaction;
            all.forbidden = all.forbidden.or(uses.forbidden);
        }
        reach
    }

    /// The reason why a program would give wrong results under the vschema, if there is one.
    pub fn problem(&self, program: &Program, vschema: &CompiledKeyspace) -> Option<String> {
        self.problem_of(program, &self.reach(program), vschema)
    }

    /// Like `problem`, for a caller that tries many vschemas.
    pub fn problem_of(
        &self,
        program: &Program,
        reach: &Reach,
        vschema: &CompiledKeyspace,
    ) -> Option<String> {
        let reason = self.reason(program, reach, vschema)?;
        Some(match program.kind.as_str() {
            "statement" => format!("the statement, with the routines that it calls, {reason}"),
            kind => format!("{kind} {} {reason}", program.name),
        })
    }

    fn reason(
        &self,
        program: &Program,
        reach: &Reach,
        vschema: &CompiledKeyspace,
    ) -> Option<String> {
        let uses = &reach.uses;
        let is_routine = ["procedure", "function"].contains(&&*program.kind);
        let own = vschema.routine(&program.name).filter(|_| is_routine);
        let is_disabled = |name: &&String| vschema.routine(name).is_some_and(|it| it.disabled);
        if own.is_some_and(|it| it.disabled) {
            return None;
        } else if let Some(name) = reach.routines.iter().find(is_disabled) {
            return Some(format!(
                "calls routine {name}, which is disabled under `routines` in the vschema"
            ));
        } else if let Some(routine) = own.filter(|_| uses.forbidden.is_none()) {
            return self.reason_against_routing(program, routine, reach, vschema);
        }
        // The router plans the query of a view, and may run it in any shard.
        if program.kind == "view" {
            let table = shown(reach.of_functions.first()?);
            return Some(format!(
                "calls a function that uses table {table}; put the function's query into the view"
            ));
        } else if let Some(what) = uses.forbidden {
            return Some(format!(
                "has {what}; send its statements from the application"
            ));
        }
        self.reason_of_tables(program, uses, vschema)
    }

    fn reason_of_tables(
        &self,
        program: &Program,
        uses: &Uses,
        vschema: &CompiledKeyspace,
    ) -> Option<String> {
        let own = program
            .table
            .as_ref()
            .map(|it| (it, entry(vschema, it.as_bytes())));
        for name in &uses.tables {
            let (table, is_written, name) = (
                entry(vschema, name),
                uses.written.contains(name),
                shown(name),
            );
            let is_copied = table.kind == TableKind::Reference { source: None };
            let verb = if is_written { "writes to" } else { "reads" };
            if is_copied && !is_written {
                continue;
            } else if is_copied
                || !table.is_in_first_shard()
                || is_written && table.auto_increment.is_some()
            {
                return Some(format!(
                    "{verb} table {name}, and would see only one shard of it; leave {name} without a vschema entry, or send the statements from the application"
                ));
            } else if let Some((own, _)) = own.filter(|it| !it.1.is_in_first_shard()) {
                return Some(format!(
                    "of {own} {verb} table {name}, which is only in the first shard; leave {own} without a vschema entry too, or do that in the application"
                ));
            } else if is_written && let Some(key) = self.spanning_key(&name, vschema) {
                return Some(format!(
                    "writes to table {name}, which would bypass the router's checks of foreign key {}; leave both {} and {} without a vschema entry",
                    Some(&key.name[..])
                        .filter(|it| !it.is_empty())
                        .unwrap_or("without a name"),
                    key.child,
                    key.parent
                ));
            }
        }
        let (own, _) = own.filter(|_| !uses.written.is_empty())?;
        let mut keys = self.foreign_keys.iter();
        let key = keys.find(|it| {
            vschema.is_same_table(it.child.as_bytes(), own.as_bytes()) && spans(it, vschema)
        })?;
        Some(format!(
            "writes to other tables, which the router cannot allow together with foreign key {} of {own}; leave {} without a vschema entry, or make it a reference table",
            key.name, key.parent
        ))
    }

    /// The table, and those that its cascades reach.
    pub(super) fn with_cascades<'a>(
        &'a self,
        table: &'a str,
        vschema: &CompiledKeyspace,
    ) -> Vec<&'a str> {
        let mut reached = vec![table];
        let mut next = 0;
        while let Some(table) = reached.get(next).copied() {
            for key in &self.foreign_keys {
                let cascades = [true, false].map(|it| key.action(it)) != [OnChange::Restrict; 2];
                if vschema.is_same_table(key.parent.as_bytes(), table.as_bytes())
                    && cascades
                    && !reached.contains(&key.child.as_str())
                {
                    reached.push(&key.child);
                }
            }
            next += 1;
        }
        reached
    }

    /// A foreign key that spans shards, and that a write to this table or one of its cascades may have to obey.
    pub(super) fn spanning_key(
        &self,
        table: &str,
        vschema: &CompiledKeyspace,
    ) -> Option<&ForeignKey> {
        let reached = self.with_cascades(table, vschema);
        let is = |one: &str, other: &str| vschema.is_same_table(one.as_bytes(), other.as_bytes());
        self.foreign_keys.iter().find(|key| {
            (is(&key.child, table) || reached.iter().any(|it| is(&key.parent, it)))
                && spans(key, vschema)
        })
    }

    pub fn problems(&self, vschema: &CompiledKeyspace) -> Vec<String> {
        self.all
            .iter()
            .filter_map(|it| self.problem(it, vschema))
            .collect()
    }
}

fn shown(name: &[u8]) -> String {
    String::from_utf8_lossy(name).into_owned()
}

pub(super) fn entry<'a>(vschema: &'a CompiledKeyspace, table: &[u8]) -> &'a CompiledTable {
    vschema.table(table).unwrap_or(CompiledTable::unlisted())
}

fn spans(key: &ForeignKey, vschema: &CompiledKeyspace) -> bool {
    let [child, parent] = [&key.child, &key.parent].map(|it| entry(vschema, it.as_bytes()));
    key.spans_shards(child, parent) && !child.waives(&key.name)
}

#[cfg(test)]
mod tests {
    use vt_vschema::Keyspace;

    use super::*;

    fn program(head: &str, body: &str) -> Program {
        let mut words = head.split(' ').map(str::to_owned);
        Program {
            kind: words.next().unwrap(),
            name: words.next().unwrap(),
            table: words.next(),
            body: body.into(),
        }
    }

    #[test]
    fn a_program_may_use_only_tables_in_the_first_shard_and_read_reference_tables() {
        let vschema = r#"{"sharded": true, "vindexes": {"hash": {"type": "hash"}}, "tables": {"land": {"type": "reference"},
            "first": {"pinned": "00"}, "spread": {"column_vindexes": [{"column": "id", "name": "hash"}]}}}"#;
        let vschema = Keyspace::parse(vschema)
            .unwrap()
            .document
            .compile()
            .unwrap();
        let key = |child: &str, parent: &str, rule: &str| ForeignKey {
            name: format!("{child}_{parent}"),
            child: child.to_owned(),
            parent: parent.to_owned(),
            delete_rule: rule.to_owned(),
            ..ForeignKey::default()
        };
        let programs = Programs {
            all: vec![
                program("view wide", "select 1 from `s`.`spread`"),
                program("procedure inner_one", "SELECT 1 FROM wide"),
                program("function total", "RETURN (SELECT COUNT(*) FROM home)"),
            ],
            foreign_keys: vec![
                key("spread", "shop", ""),
                key("shop", "mall", "CASCADE"),
                key("note", "spread", ""),
            ],
        };
        for (head, body, expected) in [
            (
                "procedure p",
                "INSERT INTO first SELECT total() FROM land, shop",
                "",
            ),
            ("trigger g home", "INSERT INTO first VALUES (1)", ""),
            ("trigger g spread", "SET NEW.a = (SELECT 1 FROM land)", ""),
            ("view v", "select 1 from spread", ""),
            ("procedure p", "CALL Inner_one()", "reads table spread"),
            ("event e", "DELETE FROM home", ""),
            ("event e", "CALL inner_one()", "event e reads table spread"),
            ("procedure p", "DELETE FROM land", "writes to table land"),
            ("procedure p", "DELETE FROM mall", "foreign key spread_shop"),
            (
                "trigger g spread",
                "SET NEW.a = total()",
                "of spread reads table home",
            ),
            (
                "trigger g note",
                "DELETE FROM home",
                "foreign key note_spread",
            ),
            ("view v", "select total()", "calls a function"),
        ] {
            let problem = programs
                .problem(&program(head, body), &vschema)
                .unwrap_or_default();
            assert!(
                problem.contains(expected) && problem.is_empty() == expected.is_empty(),
                "{body}: {problem}"
            );
        }
    }
}
