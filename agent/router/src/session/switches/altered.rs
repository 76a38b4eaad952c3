//! Keeps a transaction that was open at the switch of an online schema change from reading that table. In its
//! snapshot, the copy may lack the last changes. It can go on with other tables.

use std::borrow::Cow;

use vt_proto::routing::RoutingSnapshot;
use vt_sql::ddl::{NameCase, decode};
use vt_sql::{Lexer, unquote};
use vt_wire::command::Command;

use super::SwitchFollower;
use crate::backend::own_account::OwnAccount;
use crate::definitions::Inspector;

/// A table whose online schema change has switched during the open transaction.
#[derive(Debug)]
pub(super) struct Altered {
    keyspace: String,
    /// An empty name means any table.
    table: String,
    /// Whether a view or a stored program may use the table. `None` if that has not been checked yet.
    has_users: Option<bool>,
}

impl SwitchFollower<'_> {
    pub(super) fn note_altered(&mut self, before: &RoutingSnapshot, now: &RoutingSnapshot) {
        if self.state.is_in_transaction() {
            for (keyspace, table) in self.worker.topology.alters().between(before, now) {
                self.known.altered.push(Altered {
                    keyspace,
                    table,
                    has_users: None,
                });
            }
        }
    }

    /// If the command may use an altered table, marks its keyspace as switched, which ends the transaction.
    pub(super) async fn check_altered(&mut self, now: &RoutingSnapshot) {
        let mut all = std::mem::take(&mut self.known.altered);
        for it in &mut all {
            if !now.keyspace(&it.keyspace).is_some_and(|it| self.uses(it)) {
                continue;
            }
            let is_named = it.table.is_empty() || self.names_table(&it.table);
            if !is_named && it.has_users.is_none() {
                let account = OwnAccount::of(self.worker, self.state);
                if let Ok(inspector) = Inspector::new(account, &it.keyspace) {
                    it.has_users = inspector.has_stored_users(&it.table).await.ok();
                }
            }
            if is_named || it.has_users != Some(false) {
                self.known.switched.push(it.keyspace.clone());
            }
        }
        self.known.altered = all;
    }

    /// Whether the command names a table that an online ALTER may swap before this router is told.
    pub(super) fn races_switch(&self) -> bool {
        let imminent = self.worker.topology.alters().imminent();
        imminent.iter().any(|it| self.names_table(&it.1))
    }

    /// Whether the command may name the table. A column of that name counts, as does EXECUTE, whose SQL is unknown.
    fn names_table(&self, table: &str) -> bool {
        let sql = match self.command {
            Command::Query(sql) => Cow::Borrowed(*sql),
            Command::StmtExecute { statement_id, .. } => {
                match self.state.statements.get(statement_id) {
                    Some(it) => it.text(),
                    None => return false,
                }
            }
            _ => return false,
        };
        let text = decode(&sql, &self.state.charset());
        let options = self.state.common.lex.for_utf8();
        let mut names = Lexer::new(text.as_bytes(), &options).filter(|it| it.kind.is_name());
        names.any(|it| {
            let name = unquote(it.span.of(text.as_bytes()));
            name.eq_ignore_ascii_case(b"EXECUTE")
                || NameCase::Insensitive.may_mean(&String::from_utf8_lossy(&name), table)
        })
    }
}
