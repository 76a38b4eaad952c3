//! A pending SET TRANSACTION under autocommit. It applies to the next statement that uses a table, but only the session's
//! own connection has it, and that statement may run on another replica set. The router's own queries can also use it up
//! too early. So the router tracks what is pending, and brings each connection in line before it uses it.

use vt_sql::cursor::Cursor;
use vt_sql::syntax::names::{Names, Source};
use vt_sql::syntax::{Modes, parse};
use vt_sql::{Kind, LexOptions, Scope, Statement, Traits};
use vt_wire::error_code::ErrorCode;

use super::characteristics::{ISOLATION, READ_ONLY, sets_access, sets_level};
use super::{COMMIT, Transaction};
use crate::analysis::statements_with_text;
use crate::backend::settle::EARLY_ERRORS;
use crate::backend::user_variable::read_variable;
use crate::backend::{Failure, Request, Worker, internal};
use crate::state::{PREPARE_TEXT_OFFSET, State};

/// What a client's statement does to a pending SET TRANSACTION.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Effect {
    #[default]
    Keeps,
    /// It sets the session's isolation level or access mode, which also replaces the pending one.
    Replaces {
        level: bool,
        access: bool,
    },
    /// It commits, as DDL does.
    Discards,
    Uses,
}

impl Effect {
    fn of(statement: &Statement, sql: &[u8], options: &LexOptions) -> Self {
        let assigns = |name: &[u8]| match &statement.kind {
            Kind::Set(all) => all
                .iter()
                .any(|it| it.scope == Scope::Session && it.name == name),
            _ => false,
        };
        match &statement.kind {
            _ if statement.traits.contains(Traits::NEXT_TRANSACTION) => Self::Keeps,
            Kind::SetTransaction {
                scope: Scope::Session,
            } => Self::Replaces {
                level: sets_level(sql),
                access: sets_access(sql),
            },
            _ if assigns(ISOLATION) || assigns(READ_ONLY) => Self::Replaces {
                level: assigns(ISOLATION),
                access: assigns(READ_ONLY),
            },
            Kind::Select | Kind::Set(_) | Kind::Do if names_table(sql, options) => Self::Uses,
            Kind::Insert | Kind::Replace | Kind::Update | Kind::Delete => Self::Uses,
            Kind::LoadData { .. } | Kind::Call | Kind::Execute { .. } => Self::Uses,
            Kind::Explain { .. } => Self::Uses,
            Kind::Show(_) if lists_objects(sql, options) => Self::Uses,
            Kind::Ddl | Kind::Maintenance | Kind::LockTables => Self::Discards,
            _ => Self::Keeps,
        }
    }
}

fn names_table(sql: &[u8], options: &LexOptions) -> bool {
    if let Ok(tree) = parse(sql, options, Modes::default()) {
        let tables = Names::of(&tree, sql, &()).tables;
        return tables
            .iter()
            .any(|it| matches!(it.source, Source::Stored { .. }));
    }
    // The parser knows neither SET nor DO.
    let mut is_table_next = false;
    Cursor::new(sql, 0, options).any(|item| {
        let is = |word: &str| item.span.of(sql).eq_ignore_ascii_case(word.as_bytes());
        !is("(")
            && std::mem::replace(&mut is_table_next, is("FROM") || is("JOIN") || is("TABLE"))
            && !["DUAL", "SELECT", "WITH", "VALUES"].into_iter().any(is)
    })
}

/// Whether a SHOW is a query on the data dictionary, which counts as a transaction.
fn lists_objects(sql: &[u8], options: &LexOptions) -> bool {
    let lists = "TABLES TABLE COLUMNS FIELDS INDEX INDEXES KEYS TRIGGERS EVENTS PROCEDURE FUNCTION COLLATION CHARACTER CHARSET";
    let is_among = |word: &[u8], all: &str| {
        all.split(' ')
            .any(|it| word.eq_ignore_ascii_case(it.as_bytes()))
    };
    let mut words = Cursor::new(sql, 0, options).map(|it| it.span.of(sql));
    let subject = words.find(|it| !is_among(it, "SHOW EXTENDED FULL"));
    subject.is_some_and(|it| is_among(it, lists) || is_among(it, "DESC DESCRIBE EXPLAIN"))
}

/// Splits a SET TRANSACTION at its comma, because a later statement can replace either half.
fn one_for_each_characteristic(sql: &[u8], options: &LexOptions) -> Vec<Vec<u8>> {
    let words = Cursor::new(sql, 0, options).map(|it| it.span.of(sql));
    let words = Vec::from_iter(words.skip(2).filter(|it| *it != b";"));
    let halves = words.split(|it| *it == b",").map(|it| it.join(&b' '));
    Vec::from_iter(halves.map(|it| [b"SET TRANSACTION ", &it[..]].concat()))
}

/// A value of a SET without its variables, which other connections do not have. `None` if it cannot be read.
async fn constant(own: &mut State, value: &[u8]) -> Option<Vec<u8>> {
    if !value.contains(&b'@') && !value.contains(&b'?') {
        return Some(value.to_vec());
    }
    match read_variable(own, value).await.ok()? {
        found if found.is_empty() => None,
        found if found.iter().all(u8::is_ascii_digit) => Some(found),
        // MySQL has accepted it, so it is a word such as ON or READ-COMMITTED.
        found => {
            let is_word = found
                .iter()
                .all(|it| it.is_ascii_alphabetic() || *it == b'-');
            is_word.then(|| [b"'", &found[..], b"'"].concat())
        }
    }
}

impl Transaction {
    /// Whether a SET TRANSACTION is pending in a session with autocommit, if only on the session's own connection.
    #[inline]
    #[must_use]
    pub fn has_pending(&self, own: &State) -> bool {
        own.pins.next_transaction
            && (self.characteristics.is_chosen() || self.may_own_differ)
            && own.is_autocommit()
    }

    /// Records what a successful request has set for the next transaction. Nothing else of it may be sent again.
    pub(super) async fn record_pending(&mut self, own: &mut State, request: &Request) {
        let prepared = request.execution().and_then(|id| own.statements.get(&id));
        let prepared = prepared.map(|it| &it.prepare_wire[PREPARE_TEXT_OFFSET..]);
        let sql = prepared.or_else(|| request.sql(own.common.capabilities));
        let (sql, options) = (sql.unwrap_or_default().to_vec(), own.common.lex);
        self.characteristics.follow_session(&own.common.settings);
        for (statement, text) in statements_with_text(&sql, &options) {
            if !statement.traits.contains(Traits::NEXT_TRANSACTION) {
                let effect = Effect::of(&statement, text, &options);
                if effect >= Effect::Discards && !own.is_in_transaction() {
                    self.characteristics.forget_choice();
                }
            } else if let Kind::Set(all) = &statement.kind {
                for it in all.iter().filter(|it| it.scope == Scope::NextTransaction) {
                    if let Some(value) = constant(own, it.value.of(&sql)).await {
                        let set = [b"SET @@", &it.name[..], b" = ", &value].concat();
                        self.characteristics.choose(&set);
                    }
                }
            } else {
                for set in one_for_each_characteristic(text, &options) {
                    self.characteristics.choose(&set);
                }
            }
        }
    }

    /// Prepares for a client's query that is about to run while a SET TRANSACTION is pending.
    pub async fn begin_with_pending(
        &mut self,
        worker: &Worker,
        own: &mut State,
        (sql, traits): (&[u8], Traits),
    ) -> Result<(), Failure> {
        self.align_pending(worker, own, traits).await?;
        let options = &own.common.lex;
        let all = statements_with_text(sql, options);
        let effects = all.map(|(it, text)| Effect::of(&it, text, options));
        self.effect = effects.max().unwrap_or_default();
        Ok(())
    }

    /// Prepares the session's own connection for one request, of which a sharded statement can have several.
    pub(super) async fn before_request_with_pending(
        &mut self,
        worker: &Worker,
        own: &mut State,
        request: &Request,
    ) -> Result<(), Failure> {
        self.align_pending(worker, own, request.traits).await?;
        self.may_own_differ |= request.target.is_some()
            && self.characteristics.is_chosen()
            && (request.is_read_only || self.effect == Effect::Uses);
        Ok(())
    }

    /// Gives the session's own connection what is pending, unless the next request reads its warnings or counts.
    async fn align_pending(
        &mut self,
        worker: &Worker,
        own: &mut State,
        next: Traits,
    ) -> Result<(), Failure> {
        if next.intersects(Traits::ASKS_BACK) || !std::mem::take(&mut self.may_own_differ) {
            return Ok(());
        }
        let mut statements = self.characteristics.statements(&own.common.settings, None);
        if statements.is_empty() {
            statements.push(COMMIT.into());
        }
        for sql in statements {
            internal::run_here(worker, own, &sql).await?;
        }
        Ok(())
    }

    #[must_use]
    pub fn affects_pending(&self) -> bool {
        self.effect != Effect::Keeps
    }

    /// Leaves pending what one server would leave after that query, which has ended with `error`.
    pub async fn end_with_pending(
        &mut self,
        worker: &Worker,
        own: &mut State,
        error: Option<ErrorCode>,
    ) {
        match (std::mem::take(&mut self.effect), error) {
            _ if own.is_in_transaction() => {}
            (Effect::Replaces { level, access }, None) => {
                self.characteristics.forget_replaced(level, access);
            }
            (Effect::Keeps | Effect::Replaces { .. }, _) => {}
            (_, Some(code)) if EARLY_ERRORS.contains(&code) => {
                // The router's own transaction for a statement over several shards has used the setting up.
                if !own.pins.next_transaction && self.characteristics.is_chosen() {
                    self.may_own_differ = true;
                    // A failure means that the connection is lost, which the next statement reports.
                    let _ = self.align_pending(worker, own, Traits::NONE).await;
                }
            }
            _ => self.characteristics.forget_choice(),
        }
    }
}

#[cfg(test)]
mod tests {
    use vt_sql::classify;

    use super::*;

    #[test]
    fn only_a_statement_with_tables_uses_a_pending_set_transaction() {
        let replaces_access = Effect::Replaces {
            level: false,
            access: true,
        };
        for (sql, effect) in [
            ("SELECT 1 FROM t", Effect::Uses),
            ("SET @a = (SELECT 1 FROM t)", Effect::Uses),
            ("DELETE FROM t", Effect::Uses),
            ("SELECT 'from t' FROM DUAL", Effect::Keeps),
            ("SELECT * FROM (SELECT 1) d", Effect::Keeps),
            ("SELECT EXTRACT(YEAR FROM NOW())", Effect::Keeps),
            ("WITH w AS (SELECT 1) SELECT * FROM w", Effect::Keeps),
            ("SHOW FULL TABLES", Effect::Uses),
            ("DESCRIBE t", Effect::Uses),
            ("SHOW CREATE TABLE t", Effect::Keeps),
            ("SHOW WARNINGS", Effect::Keeps),
            ("SET @@transaction_read_only = 1", Effect::Keeps),
            ("SET transaction_read_only = 1", replaces_access),
            ("SET SESSION TRANSACTION READ WRITE", replaces_access),
            ("DROP TABLE t", Effect::Discards),
        ] {
            let (text, options) = (sql.as_bytes(), LexOptions::default());
            let found = Effect::of(&classify(text, &options), text, &options);
            assert_eq!(found, effect, "{sql}");
        }
    }
}
