//! DDL, SHOW TABLE STATUS and table maintenance in a sharded keyspace: each shard runs the statement for its own
//! tables.

mod in_shards;
mod keys;
mod lookups;
mod tables;
mod temporary;
mod trial;
mod yielding;

use std::rc::Rc;

use vt_interpreter::Changes;
use vt_planner::ddl::Definition;
use vt_planner::sharding::Refusal;
use vt_sql::{Kind, Lexer, Show, Traits};
use vt_vschema::{OWN_LOOKUP_SUFFIX, TableKind};
use vt_wire::error_code::{ErrorCode, UNKNOWN_ERROR};
use vt_wire::result_set::TextResult;

use self::tables::TableDdl;
use self::yielding::Patience;
pub use self::yielding::run_yielding;
use super::metadata::MetadataQuery;
use super::sequences::COUNTER_TABLE;
use super::variables::has_variable_in_trigger;
use super::{Executor, Reply, ServerStatement, sums};
use crate::analysis::{Analysis, analyse};
use crate::backend::internal::server_error;
use crate::backend::renamed::renamed;
use crate::backend::{Failure, Worker};
use crate::catalog::{Home, Names, StatementCatalog};
use crate::definitions::announce_ddl;
use crate::error::RouterError;
use crate::state::State;

/// A DDL statement, rewritten for each shard.
#[derive(Debug)]
pub struct Ddl {
    keyspace: String,
    pub(super) statements: Vec<ServerStatement>,
    /// The error codes which mean that a shard has already applied the DDL.
    done: Vec<ErrorCode>,
    /// Whether the statement returns rows, which are summed over the shards.
    pub(super) has_rows: bool,
    commits: bool,
    /// The names of the keyspace's reference tables.
    copied: Vec<Vec<u8>>,
    names: Rc<Names>,
    /// `None` if the DDL changes no table, or the session targets specific shards.
    tables: Option<TableDdl>,
    /// Set if a shard gives up its wait for a lock after a second, and tries again.
    patience: Option<Patience>,
}

/// The response of the first shard that had not yet applied the DDL.
struct Defined {
    answer: Vec<u8>,
    /// The answering shard's warnings, and all shards' affected rows. `None` if the DDL failed and changed nothing.
    changes: Option<Changes>,
}

/// Turns a client's statement into a [`Ddl`], without I/O.
#[derive(Clone, Copy)]
pub(super) struct DdlPlanner<'a> {
    pub worker: &'a Worker,
    pub state: &'a State,
}

/// Runs a [`Ddl`] in its shards, with the checks before it and the updates after it.
pub(super) struct DdlRun<'e, 'a> {
    pub executor: &'e mut Executor<'a>,
    pub ddl: &'e Ddl,
}

impl DdlPlanner<'_> {
    /// Rewrites SHOW TABLE STATUS for each shard. `None` for any other statement.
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
        let names = Lexer::new(sql, &self.state.common.lex).filter(|it| it.kind.is_name());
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
            return Err(RouterError::construct(what));
        }
        let mut statements = Vec::new();
        for (index, shard) in home.shards.iter().enumerate() {
            let target = Some(self.worker.catalog.target(shard)?);
            if let Some(query) = MetadataQuery::of(self.state, catalog, analysis, sql, index)? {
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
            tables: None,
            patience: None,
            copied: copied(&home),
            names: Rc::clone(home.names),
        }))
    }

    /// Parses DDL for a sharded keyspace, and rewrites it for each shard.
    pub(super) fn define(
        &self,
        catalog: &StatementCatalog,
        traits: Traits,
        sql: &[u8],
    ) -> Result<Ddl, RouterError> {
        let several = || {
            let what = "DDL that names tables of several keyspaces; to move a table, create it in its new keyspace and copy \
                        its rows with INSERT ... SELECT";
            RouterError::construct(what)
        };
        let home = catalog.home().ok_or_else(several)?;
        let read = Definition::read(sql, &self.state.common.lex, home.keyspace, home.vschema);
        let definition = read.map_err(RouterError::OverShards)?;
        // Refuse unqualified tables: each shard would look for them in its own schema, not the session's database.
        if definition.has_unqualified_table && home.keyspace != self.state.database_name() {
            return Err(match self.state.common.database {
                Some(_) => several(),
                None => RouterError::NoDatabase,
            });
        }
        if catalog.chosen.is_some() && (definition.is_temporary || definition.source.is_some()) {
            let what = "temporary tables and CREATE TABLE ... SELECT in a session that targets several shards; USE one shard, or the keyspace";
            return Err(RouterError::construct(what));
        }
        let is_temporary = self.is_of_temporary_tables(&home, &definition)?;
        let is_single = is_temporary || definition.is_for_first_shard();
        let shards = &home.shards[..if is_single { 1 } else { home.shards.len() }];
        if shards.iter().any(|it| it.set != shards[0].set)
            && (traits.contains(Traits::READS_USER_VARIABLE)
                || has_variable_in_trigger(sql, &self.state.common.lex))
        {
            let what =
                "user variables in DDL, because only one replica set has them; use literal values";
            return Err(RouterError::construct(what));
        }
        if !is_temporary {
            self.check_sources(&definition)?;
        }
        let is_checked = catalog.chosen.is_none() && !definition.has_rows;
        let statements = shards.iter().map(|shard| {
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
            tables: is_checked.then(|| TableDdl::of(&home, &definition, sql, is_temporary)),
            patience: None,
            copied: copied(&home),
            commits: traits.intersects(Traits::IMPLICIT_COMMIT),
            names: Rc::clone(home.names),
        })
    }
}

/// Runs DDL that the router has generated, as if a client had sent it.
pub async fn run_own_ddl(executor: &mut Executor<'_>, sql: &[u8]) -> Result<(), Failure> {
    let analysis = analyse(sql, &executor.state.common.lex)?;
    let catalog = executor
        .worker
        .catalog_for(executor.state, &analysis.schemas, true);
    let catalog = catalog.ok_or(Refusal::Confused)?;
    let ddl = &executor
        .ddl_planner()
        .define(&catalog, analysis.traits, sql)?;
    match (DdlRun { executor, ddl }).run(1).await? {
        Reply::Packets(answer) => Err(server_error(&answer, UNKNOWN_ERROR).into()),
        _ => Ok(()),
    }
}

impl DdlRun<'_, '_> {
    /// Runs DDL in all shards. One that has already applied it is no error, so resending finishes an interrupted run.
    pub(super) async fn run(&mut self, sequence: u8) -> Result<Reply, Failure> {
        let ddl = self.ddl;
        if let Some(first) = ddl.statements.first().filter(|_| ddl.commits) {
            self.executor.commit_before(&first.sql).await?;
        }
        let result = match &ddl.tables {
            _ if ddl.has_rows => self.sum_in_turn().await.map(|it| (it, None)),
            Some(tables) => self.change_tables(tables).await,
            None => self
                .define_in((0..ddl.statements.len()).collect())
                .await
                .map(|it| (it.answer, None)),
        };
        if !ddl.has_rows {
            self.executor.worker.catalog.forget(&ddl.keyspace);
        }
        // DDL on temporary tables does not commit, and other routers need not be told of it.
        if ddl.commits && !ddl.has_rows {
            let Executor { worker, shared, .. } = self.executor;
            Box::pin(announce_ddl(worker, shared, vec![ddl.keyspace.clone()])).await;
        }
        Ok(match result? {
            (_, Some(changes)) => Reply::Changed(changes, sequence),
            (answer, None) => Reply::Packets(
                renamed(&answer, &ddl.names.renames, false).map_err(RouterError::from)?,
            ),
        })
    }

    async fn sum_in_turn(&mut self) -> Result<Vec<u8>, Failure> {
        let (ddl, mut sum) = (self.ddl, TextResult::default());
        for text in &ddl.statements {
            let mut result = self.executor.result_of(text).await?;
            result.rows.retain(|it| {
                !it.first()
                    .and_then(Option::as_deref)
                    .is_some_and(is_routers_table)
            });
            for field in result.rows.iter_mut().flatten().flatten() {
                if let Some(renamed) = ddl.names.renames.apply(field) {
                    *field = renamed;
                }
            }
            // Detect reference tables, whose figures must not be summed: every shard has all their rows.
            let is_copy = |row: &Vec<Option<Vec<u8>>>| {
                let name = row.first().and_then(|it| it.as_deref()).unwrap_or_default();
                let table = name.rsplit(|it| *it == b'.').next().unwrap_or_default();
                ddl.copied.iter().any(|it| it == table)
            };
            sums::add(&mut sum, result, is_copy);
        }
        let (state, mut answer) = (&self.executor.state, Vec::new());
        sum.put(&mut answer, 1, state.status, state.common.capabilities);
        Ok(answer)
    }
}

/// Whether routers keep this table for themselves.
pub(super) fn is_routers_table(name: &[u8]) -> bool {
    name == COUNTER_TABLE || name.ends_with(OWN_LOOKUP_SUFFIX.as_bytes())
}

/// Builds a warning that the router itself raises.
pub fn warning(text: &str) -> Changes {
    let row = [
        "Warning",
        &UNKNOWN_ERROR.to_string(),
        &format!("vitrail: {text}"),
    ];
    Changes::of_warnings(vec![row.map(|it| Some(it.into())).to_vec()])
}

fn copied(home: &Home<'_>) -> Vec<Vec<u8>> {
    let references = home
        .vschema
        .tables()
        .filter(|(_, it)| matches!(it.kind, TableKind::Reference { .. }));
    // Include each name also in the letter case in which the servers list it.
    let case = home.vschema.name_case.unwrap_or_default();
    let listed = |name| case.key(&String::from_utf8_lossy(name)).into_bytes();
    references
        .flat_map(|(name, _)| [name.to_vec(), listed(name)])
        .collect()
}
