//! What the router finds out before an ALTER TABLE, in whichever way the client sends it.

use vt_interpreter::{Changes, Row};
use vt_sql::ddl::{AlterSettings, Divergence, decode, defined_table};
use vt_sql::splice::qualified;
use vt_sql::{Kind, statements};
use vt_wire::error_code::{NOT_SUPPORTED_YET, sql_state};

use super::migrations::Outcome;
use crate::analysis::prepare::{Source, source};
use crate::backend::Failure;
use crate::backend::own_account::if_table_exists;
use crate::catalog::is_sharded;
use crate::definitions::Inspector;
use crate::error::RouterError;
use crate::execute::ServerStatement;
use crate::session::{End, Session};

/// Variables that change the values of expressions, and that the binary log leaves out.
const UNREPLICATED: [&str; 2] = ["div_precision_increment", "default_week_format"];

impl Session {
    fn divergences(&self, sql: &[u8]) -> Vec<Divergence> {
        let mut found = Divergence::find(&decode(sql, &self.state.charset()), &self.state.lex);
        let is_unusual = UNREPLICATED
            .iter()
            .any(|it| self.state.settings.contains_key(it.as_bytes()));
        found.retain(|it| is_unusual || !it.is_remote());
        found
    }

    /// Whether the router must see this statement at the moment when it runs.
    pub(in crate::session) fn watches_alter(&self, sql: &[u8]) -> bool {
        self.keyspace_for_online(sql).is_some() || !self.divergences(sql).is_empty()
    }

    /// Whether one of several statements is or may be such a one.
    pub(in crate::session) fn watches_one_of(&self, sql: &[u8]) -> bool {
        let mut start = 0;
        statements(sql, &self.state.lex).any(|it| {
            let end = it.rest.unwrap_or(sql.len());
            let text = &sql[std::mem::replace(&mut start, end)..end];
            match (&it.kind, source(&it, sql, &self.state.lex)) {
                (Kind::Set(all), _) => all
                    .iter()
                    .any(|it| UNREPLICATED.iter().any(|name| name.as_bytes() == it.name)),
                (Kind::Ddl, _) => self.watches_alter(text),
                (Kind::Prepare { .. } | Kind::Execute { .. } | Kind::Deallocate { .. }, _)
                    if !self.state.named_statements.is_empty() =>
                {
                    true
                }
                (_, Some(Source::Text(inner))) => self.watches_alter(&inner),
                // Other users are refused.
                (_, Some(Source::Variable(_))) => self.is_administrator(),
                _ => false,
            }
        })
    }

    /// For COM_STMT_EXECUTE. Returns whether the client has its answer.
    pub(in crate::session) async fn answer_prepared_ddl(
        &mut self,
        sql: &[u8],
        sequence: u8,
    ) -> Result<bool, End> {
        match self.alter_online(sql).await {
            Ok(None) => return Ok(false),
            Ok(Some(Outcome::Done(changes))) => self.reply_changes(changes, sequence).await?,
            // It was prepared as a statement without a result.
            Ok(Some(Outcome::Rows(_))) => self.reply_changes(Changes::default(), sequence).await?,
            Err(failure) => self.answer_failure(failure, sequence).await?,
        }
        Ok(true)
    }

    /// Refuses a statement after which the replicas would have other values than the primary.
    pub(super) async fn check_replicas_agree(&mut self, sql: &[u8]) -> Result<(), Failure> {
        for divergence in self.divergences(sql) {
            if self.would_diverge(&divergence, sql).await? {
                return Err(Failure::Answer(RouterError::of_server(
                    NOT_SUPPORTED_YET,
                    sql_state(NOT_SUPPORTED_YET),
                    format!("vitrail: {}", divergence.refusal()),
                )));
            }
        }
        Ok(())
    }

    async fn would_diverge(
        &mut self,
        divergence: &Divergence,
        sql: &[u8],
    ) -> Result<bool, Failure> {
        let keyspace = divergence
            .schema
            .as_deref()
            .unwrap_or(self.state.database_name())
            .to_owned();
        if divergence.is_deferred || self.worker.topology.load().keyspace(&keyspace).is_none() {
            return Ok(divergence.is_deferred);
        }
        if let Some(query) = divergence.session_query()
            && self.own_row(query.into_bytes()).await?.is_none()
        {
            return Ok(false);
        }
        let table = defined_table(sql, &self.state.lex).unwrap_or_default();
        if self.is_temporary(&keyspace, &table).await? {
            return Ok(false);
        }
        // A name that could not be decoded cannot be looked up.
        if divergence.table.contains(char::REPLACEMENT_CHARACTER) {
            return Ok(true);
        }
        // Another connection would wait for this one's locks.
        if let Some(target) = self
            .state
            .lease_target()
            .filter(|_| self.state.pins.has_table_locks)
        {
            let schema = if keyspace == self.state.database_name() {
                &*target.schema
            } else {
                keyspace.as_str()
            };
            for query in divergence.table_queries(schema) {
                if self.own_row(query.into_bytes()).await?.is_none() {
                    return Ok(false);
                }
            }
            return Ok(true);
        }
        // The statement would commit too, and the check has to see the transaction's rows.
        if self.state.is_in_transaction() {
            self.executor().commit_silently().await?;
        }
        let executor = self.executor();
        Inspector::new(executor.own_account(), &keyspace)?
            .would_diverge(divergence)
            .await
    }

    async fn own_row(&mut self, sql: Vec<u8>) -> Result<Option<Row>, Failure> {
        let target = self.state.lease_target();
        let mut result = self
            .executor()
            .result_of(&ServerStatement { target, sql })
            .await?;
        Ok(result.rows.pop())
    }

    /// None: the session has settings that a workflow cannot take over. The server is asked, because the router does
    /// not track all of them, and does not know their defaults.
    pub(super) async fn alter_settings(&mut self) -> Result<Option<AlterSettings>, Failure> {
        let mut settings = AlterSettings::default();
        let items = AlterSettings::NAMES
            .map(|it| format!("CAST(NULLIF(@@{it}, {}) AS BINARY)", settings.value(it)));
        let has_own_clock = "NULLIF(ABS(TIMESTAMPDIFF(MINUTE, NOW(), SYSDATE())), 0)";
        let sql = format!("SELECT {}, {has_own_clock} LIMIT 1", items.join(", "));
        let row = self.own_row(sql.into_bytes()).await?.unwrap_or_default();
        let mut pairs = AlterSettings::NAMES
            .into_iter()
            .chain(["timestamp"])
            .zip(row);
        let are_usable = pairs.all(|(name, value)| {
            value.is_none_or(|it| settings.set(name, &String::from_utf8_lossy(&it)).is_some())
        });
        Ok(are_usable.then_some(settings))
    }

    /// Whether the name means a temporary table in this session. It is in the client's character set.
    pub(super) async fn is_temporary(
        &mut self,
        keyspace: &str,
        table: &[u8],
    ) -> Result<bool, Failure> {
        let has_shards = self
            .worker
            .topology
            .load()
            .keyspace(keyspace)
            .is_some_and(is_sharded);
        if has_shards || !self.state.pins.state {
            let mut known = self.state.pins.temporary_tables.iter();
            return Ok(known.any(|it| it.keyspace == keyspace && it.name == table));
        }
        let sql = [b"SHOW CREATE TABLE ", &qualified(keyspace, table)[..]].concat();
        let row = if_table_exists(self.own_row(sql).await)?.flatten();
        let mut definition = row.and_then(|mut it| it.pop()?).unwrap_or_default();
        // Results may be in UTF-16.
        definition.retain(|it| *it != 0);
        Ok(definition.starts_with(b"CREATE TEMPORARY"))
    }
}
