//! Procedures that the vschema routes by an argument. The operator thereby states that the body needs only the rows of
//! that shard. Writes for which the router has work to do are refused.

use vt_sql::{
    IgnoreCase, LexOptions, Span, TokenKind,
    cursor::{Cursor, Item},
    ddl::Words,
    splice::quoted_name,
};
use vt_vschema::{CompiledKeyspace, Routine, TableKind};

use super::program_uses::Uses;
use super::programs::{Program, Programs, Reach, entry};
use crate::sharding::{Column, Keys};

/// A CALL of a procedure that the vschema routes.
#[derive(Debug, PartialEq, Eq)]
pub struct RoutedCall {
    pub procedure: String,
    /// The procedure's name in the statement, with its keyspace if that is given.
    pub name: Span,
    /// A query whose plan names the call's shard. The error says why there is none.
    pub probe: Result<Vec<u8>, String>,
}

impl RoutedCall {
    pub fn of(sql: &[u8], options: &LexOptions, vschema: &CompiledKeyspace) -> Option<Self> {
        let items: Vec<Item> = Cursor::new(sql, 0, options).collect();
        let words = Words { sql, items: &items };
        let at = Some(words.table_name(1)).filter(|it| words.is(0, "CALL") && *it < items.len())?;
        let procedure = words.lowercase(at);
        let routine = vschema.routine(&procedure).filter(|it| !it.disabled)?;
        let arguments = words.rest(at).list();
        let is_literal = |it: &&Words<'_>| {
            // A sign or a character set may come first. MySQL converts other literals by the type of the parameter.
            matches!(it.items, [value] | [_, value] if match value.kind {
                TokenKind::Number => value.span.of(sql).iter().all(u8::is_ascii_digit),
                TokenKind::Hex => it.items.len() == 2 && it.items[0].kind == TokenKind::Word,
                kind => kind == TokenKind::Text,
            })
        };
        let has_more = items.iter().skip(1).any(|it| {
            it.kind == TokenKind::Word && it.span.of(sql).eq_ignore_ascii_case(b"SELECT")
        }) || !super::called_functions(&sql[items[at].span.end..], options)
            .is_empty();
        let probe = match arguments.get(routine.argument - 1).filter(is_literal) {
            _ if has_more => {
                Err("a subquery or stored function among its arguments; pass values".to_owned())
            }
            None => Err(format!(
                "anything but an integer, a string or a parameter as argument {}, which chooses its shard",
                routine.argument
            )),
            Some(value) => {
                let column = entry(vschema, routine.table.as_bytes())
                    .sharding_columns()
                    .first()?;
                let head = format!(
                    "SELECT 1 FROM {} WHERE {} = ",
                    quoted_name(&routine.table),
                    quoted_name(column)
                );
                Ok([head.as_bytes(), value.span().of(sql)].concat())
            }
        };
        Some(Self {
            probe: probe.map_err(|it| format!("a CALL of {procedure} with {it}")),
            name: words.part(1..at + 1).span(),
            procedure,
        })
    }
}

impl Programs {
    pub fn procedure(&self, name: &str) -> Option<&Program> {
        let mut all = self.all.iter();
        all.find(|it| it.kind == "procedure" && it.name.eq_ignore_case(name))
    }

    pub(super) fn reason_against_routing(
        &self,
        program: &Program,
        routine: &Routine,
        reach: &Reach,
        vschema: &CompiledKeyspace,
    ) -> Option<String> {
        if program.kind != "procedure" {
            return Some(
                "is routed by an argument in the vschema, which only a procedure can be".to_owned(),
            );
        } else if reach.uses.has_user_variable {
            return Some("uses user variables, which only one replica set has; use parameters or local variables".to_owned());
        }
        let vindex = |table: &[u8]| {
            let table = Some(entry(vschema, table)).filter(|it| it.is_spread())?;
            Some(&table.primary()?.vindex)
        };
        for table in &reach.uses.tables {
            let (name, is_written) = (
                String::from_utf8_lossy(table),
                reach.uses.written.contains(table),
            );
            let is_view = self
                .all
                .iter()
                .any(|it| it.kind == "view" && it.name == name);
            let is_copied = entry(vschema, table).kind == TableKind::Reference { source: None };
            if is_view || is_copied && !is_written || reach.uses.temporary.contains(table) {
                continue;
            } else if vindex(table) != vindex(routine.table.as_bytes()) {
                return Some(format!(
                    "is routed like table {}, but uses table {name}, which is not sharded by the same vindex",
                    routine.table
                ));
            } else if !is_written {
                continue;
            } else if let Some(key) = self.spanning_key(&name, vschema) {
                return Some(format!(
                    "writes to table {name}, which would bypass the router's checks of foreign key {}",
                    key.name
                ));
            }
            let has_lookup = |it: &&str| {
                entry(vschema, it.as_bytes())
                    .owned_lookups()
                    .next()
                    .is_some()
            };
            if let Some(owner) = self
                .with_cascades(&name, vschema)
                .into_iter()
                .find(has_lookup)
            {
                return Some(format!(
                    "writes to table {name}, which would bypass the lookup vindexes of {owner}"
                ));
            }
        }
        None
    }
}

/// Why a routed procedure may not write to this table, if the reason lies in the table's columns and keys.
pub fn routed_write_problem(
    programs: &Programs,
    uses: &Uses,
    (table, columns, keys): (&[u8], &[Column], &Keys),
    vschema: &CompiledKeyspace,
) -> Option<String> {
    let (own, name) = (entry(vschema, table), String::from_utf8_lossy(table));
    let has_trigger = programs
        .all
        .iter()
        .any(|it| it.table.as_deref() == Some(&*name));
    let may_change = |name: &String| {
        let column = columns.iter().find(|it| it.name.eq_ignore_case(name));
        uses.assigned.contains(&name.to_lower_name())
            || column.is_some_and(|it| it.is_generated || it.is_updated)
    };
    let gets_rows = uses.inserted.contains(table);
    let counter = columns
        .iter()
        .find(|it| it.is_numbered && (gets_rows || may_change(&it.name)));
    if let Some(column) = own.sharding_columns().iter().find(|it| may_change(it)) {
        Some(format!(
            "may change {name}.{column}, which decides a row's shard"
        ))
    } else if counter.is_some() || gets_rows && own.auto_increment.is_some() {
        Some(format!(
            "gives ids to rows of table {name}, which only the router can do"
        ))
    } else {
        let mut spanning = keys
            .unique
            .iter()
            .filter(|it| it.spans_shards(own, columns));
        let key = spanning.find(|it| {
            gets_rows || has_trigger || !it.is_plain || it.columns.iter().any(may_change)
        })?;
        Some(format!(
            "writes to table {name}, which would bypass the router's checks of unique key {}",
            key.name
        ))
    }
}

#[cfg(test)]
mod tests {
    use vt_vschema::Keyspace;

    use super::*;
    use crate::sharding::UniqueKey;

    fn vschema() -> CompiledKeyspace {
        let text = r#"{"sharded": true, "vindexes": {"hash": {"type": "hash"}, "xxhash": {"type": "xxhash"}},
            "routines": {"Pay": {"table": "bill", "argument": 2}, "old": {"disabled": true}},
            "tables": {"land": {"type": "reference"}, "bill": {"column_vindexes": [{"column": "owner", "name": "hash"}]},
            "other": {"column_vindexes": [{"column": "id", "name": "xxhash"}]}}}"#;
        Keyspace::parse(text).unwrap().document.compile().unwrap()
    }

    #[test]
    fn a_call_is_routed_only_by_a_literal() {
        for (sql, expected) in [
            (
                "CALL shop.pay(CONCAT(1, 2), -7)",
                "SELECT 1 FROM `bill` WHERE `owner` = -7",
            ),
            ("CALL pay(1, 2 + 3)", "as argument 2"),
            ("CALL pay(1)", "as argument 2"),
            ("CALL pay((SELECT 1 FROM other), 2)", "a subquery"),
        ] {
            let call = RoutedCall::of(sql.as_bytes(), &LexOptions::default(), &vschema()).unwrap();
            let found = call
                .probe
                .map_or_else(|it| it, |it| String::from_utf8(it).unwrap());
            assert!(found.contains(expected), "{sql}: {found}");
        }
        assert_eq!(
            RoutedCall::of(b"CALL old(1, 2)", &LexOptions::default(), &vschema()),
            None
        );
    }

    #[test]
    fn a_routed_procedure_may_do_only_what_needs_no_router() {
        let key = UniqueKey {
            name: "one_code".to_owned(),
            columns: vec!["code".to_owned()],
            is_plain: true,
        };
        let keys = Keys {
            unique: vec![key],
            ..Keys::default()
        };
        let procedure = |name: &str, body: &str| Program {
            kind: "procedure".to_owned(),
            name: name.to_owned(),
            table: None,
            body: body.into(),
        };
        let programs = Programs {
            all: vec![procedure("old", "SELECT 1 FROM other")],
            foreign_keys: Vec::new(),
        };
        assert_eq!(programs.problems(&vschema()), [""; 0]);
        for (body, expected) in [
            (
                "UPDATE bill SET paid = (SELECT 1 FROM land) WHERE owner = o AND code = 1; DELETE FROM bill",
                "",
            ),
            ("SELECT 1 FROM other", "not sharded by the same vindex"),
            ("SELECT 1 FROM unlisted", "not sharded by the same vindex"),
            ("DELETE FROM land", "not sharded by the same vindex"),
            ("CALL old()", "which is disabled"),
            (
                "UPDATE bill b SET paid = 1, b.owner = 2",
                "decides a row's shard",
            ),
            ("UPDATE bill SET code = 2", "unique key one_code"),
            ("INSERT INTO bill VALUES (1)", "unique key one_code"),
        ] {
            let program = procedure("pay", body);
            let of_write = || {
                routed_write_problem(
                    &programs,
                    &programs.reach(&program).uses,
                    (b"bill", &[], &keys),
                    &vschema(),
                )
            };
            let problem = programs
                .problem(&program, &vschema())
                .or_else(of_write)
                .unwrap_or_default();
            assert!(
                problem.contains(expected) && problem.is_empty() == expected.is_empty(),
                "{body}: {problem}"
            );
        }
    }
}
