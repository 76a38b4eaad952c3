//! DDL, SHOW TABLE STATUS and table maintenance in a sharded keyspace: each shard runs the statement for its own tables.

use std::rc::Rc;

use vt_planner::catalogue::Definition;
use vt_planner::sharding::Refusal;
use vt_planner::vschema::TableKind;
use vt_planner::{Kind, Lexer, Show, Traits};
use vt_wire::error_code::ErrorCode;
use vt_wire::packet::HEADER_LENGTH;
use vt_wire::response::ErrPacket;
use vt_wire::result_set::TextResult;

use super::{Executor, ServerStatement, sums};
use crate::router::analysis::Analysis;
use crate::router::backend::Failure;
use crate::router::backend::renamed::renamed;
use crate::router::catalog::{Home, Names, StatementCatalog};
use crate::router::error::RouterError;

/// A definition, as each shard takes it.
#[derive(Debug)]
pub struct Ddl {
    keyspace: String,
    pub(super) statements: Vec<ServerStatement>,
    /// Errors that say that a shard has it already.
    done: Vec<ErrorCode>,
    /// The answer is the sum of the shards' rows.
    pub(super) has_rows: bool,
    commits: bool,
    /// The reference tables.
    copied: Vec<Vec<u8>>,
    names: Rc<Names>,
}

impl Executor<'_> {
    /// SHOW TABLE STATUS, as each shard takes it. None: it is another statement.
    pub(super) fn table_status(
        &self,
        catalog: &StatementCatalog,
        analysis: &Analysis,
        sql: &[u8],
    ) -> Result<Option<Ddl>, RouterError> {
        let (Kind::Show(Show::TableLike), Some(home)) = (&analysis.first.kind, catalog.home())
        else {
            return Ok(None);
        };
        let names = Lexer::new(sql, &self.state.lex).filter(|it| it.kind.is_name());
        let names: Vec<_> = names.map(|it| it.span.name_of(sql)).collect();
        let is_status = names
            .get(1)
            .is_some_and(|it| it.eq_ignore_ascii_case(b"table"));
        if !is_status || analysis.schemas.iter().any(|it| it != home.keyspace) {
            return Ok(None);
        }
        let varying = sums::SUMMED.into_iter().chain([
            &b"Avg_row_length"[..],
            b"Auto_increment",
            b"Update_time",
            b"Create_time",
            b"Check_time",
        ]);
        if names
            .iter()
            .any(|name| varying.clone().any(|it| name.eq_ignore_ascii_case(it)))
        {
            let what = "SHOW TABLE STATUS with a condition on sizes or times; filter its rows in the client";
            return Err(RouterError::OverShards(Refusal::Construct(what.to_owned())));
        }
        let mut statements = Vec::new();
        for (index, shard) in home.shards.iter().enumerate() {
            let target = Some(self.worker.catalog.target(shard)?);
            if let Some(query) = self.ask_shard_about(catalog, analysis, sql, index)? {
                let sql = query.part.text.bytes;
                statements.push(ServerStatement { target, sql });
            }
        }
        Ok(Some(Ddl {
            keyspace: home.keyspace.to_owned(),
            statements,
            done: Vec::new(),
            has_rows: true,
            commits: false,
            copied: copied(&home),
            names: Rc::clone(home.names),
        }))
    }

    /// Reads a definition that was sent to a sharded keyspace.
    pub(super) fn define(
        &self,
        catalog: &StatementCatalog,
        traits: Traits,
        sql: &[u8],
    ) -> Result<Ddl, RouterError> {
        let several = || {
            let what = "a definition that names tables of several keyspaces; to move a table, create it in its new keyspace and copy \
                        its rows with INSERT ... SELECT";
            RouterError::OverShards(Refusal::Construct(what.to_owned()))
        };
        let home = catalog.home().ok_or_else(several)?;
        let read = Definition::read(sql, &self.state.lex, home.keyspace, home.vschema);
        let definition = read.map_err(RouterError::OverShards)?;
        // Each shard would look such a table up in its own schema.
        if definition.has_unqualified_table && home.keyspace != self.state.database_name() {
            return Err(match self.state.database {
                Some(_) => several(),
                None => RouterError::NoDatabase,
            });
        }
        let statements = home.shards.iter().map(|shard| {
            Ok(ServerStatement {
                target: Some(self.worker.catalog.target(shard)?),
                sql: definition.text(&shard.schema),
            })
        });
        Ok(Ddl {
            keyspace: home.keyspace.to_owned(),
            statements: statements.collect::<Result<_, RouterError>>()?,
            done: definition.done().to_vec(),
            has_rows: definition.has_rows,
            copied: copied(&home),
            commits: traits.intersects(Traits::IMPLICIT_COMMIT),
            names: Rc::clone(home.names),
        })
    }

    /// Returns the answer for the client. What some shards have already is no error, so that sending it again finishes a broken run.
    pub(super) async fn run_ddl(&mut self, ddl: &Ddl) -> Result<Vec<u8>, Failure> {
        let result = self.define_in_turn(ddl).await;
        if !ddl.has_rows {
            self.worker.catalog.forget(&ddl.keyspace);
        }
        Ok(renamed(&result?, &ddl.names.renames, false).map_err(RouterError::from)?)
    }

    /// The answer for the client: that of the first shard that had something to do.
    async fn define_in_turn(&mut self, ddl: &Ddl) -> Result<Vec<u8>, Failure> {
        if ddl.commits && self.state.is_in_transaction() {
            // As on a server, a definition commits what is open.
            self.commit_silently().await?;
        }
        if ddl.has_rows {
            return self.sum_in_turn(ddl).await;
        }
        let (mut answered, mut known) = (None, None);
        let mut count = 0;
        for text in &ddl.statements {
            let (summary, answer) = self.ask(text).await?;
            match summary.error {
                Some(code) if ddl.done.contains(&code) => known = known.or(Some(answer)),
                Some(_) if count == 0 => return Ok(answer),
                Some(code) => return Err(partly(&answer, code, count, ddl).into()),
                None => {
                    count += 1;
                    answered = answered.or(Some(answer));
                }
            }
        }
        Ok(answered.or(known).unwrap_or_default())
    }

    async fn sum_in_turn(&mut self, ddl: &Ddl) -> Result<Vec<u8>, Failure> {
        let mut sum = TextResult::default();
        for text in &ddl.statements {
            let mut result = self.result_of(text).await?;
            for field in result.rows.iter_mut().flatten().flatten() {
                if let Some(renamed) = ddl.names.renames.apply(field) {
                    *field = renamed;
                }
            }
            // Every shard has all rows of a reference table.
            let is_copy = |row: &Vec<Option<Vec<u8>>>| {
                let name = row.first().and_then(|it| it.as_deref()).unwrap_or_default();
                let table = name.rsplit(|it| *it == b'.').next().unwrap_or_default();
                ddl.copied.iter().any(|it| it == table)
            };
            sums::add(&mut sum, result, is_copy);
        }
        let mut answer = Vec::new();
        sum.put(&mut answer, 1, self.state.status, self.state.capabilities);
        Ok(answer)
    }
}

fn copied(home: &Home<'_>) -> Vec<Vec<u8>> {
    let references = home
        .vschema
        .tables()
        .filter(|(_, it)| matches!(it.kind, TableKind::Reference { .. }));
    references.map(|(name, _)| name.to_vec()).collect()
}

/// Says where it stands, with the server's own error.
fn partly(answer: &[u8], code: ErrorCode, count: usize, ddl: &Ddl) -> RouterError {
    let payload = answer.get(HEADER_LENGTH..).unwrap_or_default();
    let error = ErrPacket::parse(payload);
    let message = error.as_ref().map_or_else(
        |_| format!("error {code}"),
        |error| String::from_utf8_lossy(error.message).into_owned(),
    );
    let renamed = ddl.names.renames.apply(message.as_bytes());
    let message = renamed.map_or(message, |it| String::from_utf8_lossy(&it).into_owned());
    let all = ddl.statements.len();
    RouterError::OfServer {
        code,
        sql_state: error.map_or(*b"HY000", |error| error.sql_state),
        message: format!(
            "{message} (done in {count} of {all} shards; send it again to finish the others)"
        ),
    }
}
