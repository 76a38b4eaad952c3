//! Ensures that a table name which MySQL resolves is also found in the vschema, despite differences in case or
//! character set. Otherwise the table would be treated as existing only in the first shard.

use vt_interpreter::Servers;
use vt_planner::ddl::Changes;
use vt_planner::sharding::Refusal;
use vt_sql::ddl::{NameCase, decode};
use vt_sql::{ClientCharset, Kind, Lexer};
use vt_vschema::TableKind;

use super::Executor;
use crate::backend::Failure;
use crate::catalog::StatementCatalog;
use crate::catalog::spelling::{NAME_CASE_QUERY, name_case_of};
use crate::state::State;

/// Refuses non-ASCII names in other character sets than UTF-8: the planner compares bytes with UTF-8 definitions.
pub fn check_name_charset(state: &State, sql: &[u8]) -> Result<(), Refusal> {
    // ASCII text is safe, except in a character set such as swe7, where some ASCII bytes are other letters.
    if sql.is_ascii() && state.common.lex.charset != ClientCharset::Other {
        return Ok(());
    }
    let charset = state.charset();
    if charset.starts_with("utf8") || charset == "binary" {
        return Ok(());
    }
    let mut is_alias = false;
    for token in Lexer::new(sql, &state.common.lex).filter(|it| !it.kind.is_trivia()) {
        let text = token.span.of(sql);
        if token.kind.is_name() && !is_alias && !decode(text, &charset).is_ascii() {
            return Err(Refusal::Construct(format!(
                "the non-ASCII name {:.64} in character set {charset}; connect with utf8mb4",
                decode(text, &charset)
            )));
        }
        is_alias = text.eq_ignore_ascii_case(b"as");
    }
    Ok(())
}

impl Executor<'_> {
    /// Whether the keyspace's servers ignore the case of table names. Asks one of them if that is not cached.
    pub(super) async fn name_case(
        &mut self,
        catalog: &mut StatementCatalog,
        keyspace: &str,
    ) -> Result<NameCase, Failure> {
        if let Some(case) = catalog.vschema(keyspace).and_then(|it| it.name_case) {
            return Ok(case);
        }
        let shard = self.any_shard(catalog, keyspace)?;
        let case = name_case_of(
            &self
                .query_catalog(&shard, NAME_CASE_QUERY.to_owned())
                .await?,
        );
        self.worker.catalog.learn_name_case(catalog, keyspace, case);
        Ok(case)
    }

    /// Resolves table name case for DDL, table maintenance and SHOW TABLE STATUS, which the planner does not see.
    pub(super) async fn resolve_names(
        &mut self,
        catalog: &mut StatementCatalog,
        kind: &Kind,
        sql: &[u8],
    ) -> Result<(), Failure> {
        let Some(home) = catalog.home() else {
            return Ok(());
        };
        let lower = |name: &[u8]| {
            NameCase::Insensitive
                .key(&String::from_utf8_lossy(name))
                .into_bytes()
        };
        // MySQL may return these table names in lower case: in maintenance results, or as parents of foreign keys.
        let mut listed = home
            .vschema
            .tables()
            .filter(|it| *kind == Kind::Ddl || matches!(it.1.kind, TableKind::Reference { .. }));
        let is_needed = listed.any(|it| lower(it.0) != it.0)
            || *kind == Kind::Ddl && {
                let changes = Changes::read(sql, &self.state.common.lex);
                let words = Lexer::new(sql, &self.state.common.lex).filter(|it| it.kind.is_name());
                let mut words = words.map(|it| it.span.name_of(sql).into_owned());
                !changes.renames.is_empty()
                    || words.any(|it| {
                        home.vschema.is_in_doubt(&it)
                            && (changes.tables.contains(&it)
                                || home.vschema.table(&lower(&it)).is_some())
                    })
            };
        drop(listed);
        if is_needed {
            let keyspace = home.keyspace.to_owned();
            self.name_case(catalog, &keyspace).await?;
        }
        Ok(())
    }

    /// Checks for names that differ from a routing rule only in case. Rules match exactly, so these would bypass it.
    pub(super) async fn check_rule_spellings(
        &mut self,
        catalog: &mut StatementCatalog,
        sql: &[u8],
    ) -> Result<(), Failure> {
        let ready = self.worker.catalog.rules.of(self.worker.topology.load());
        let state = &self.state;
        for name in
            ready
                .rules
                .misspelled(sql, &state.common.lex, state.modes(), state.database_name())
        {
            let keyspace = name.keyspace.as_deref().unwrap_or_default();
            if catalog.has(keyspace)
                && self.name_case(catalog, keyspace).await? == NameCase::Insensitive
            {
                let what = format!(
                    "another spelling of {name}, which has a routing rule; write {}",
                    name.table
                );
                return Err(Refusal::Construct(what).into());
            }
        }
        Ok(())
    }
}
