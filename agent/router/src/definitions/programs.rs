//! Reads the triggers, routines, events and views of a keyspace, and refuses changes after which one would give wrong results.

use std::collections::BTreeSet;

use vt_planner::ddl::{Changes, Program, Programs};
use vt_planner::sharding::{Keys, Shard};
use vt_proto::key_history::keyspace_of;
use vt_sql::ddl::{DdlStatement, Divergence, settings_of_expressions, settings_of_program};
use vt_sql::{LexOptions, cursor::Cursor};
use vt_vschema::CompiledKeyspace;
use vt_wire::error_code::{NOT_SUPPORTED_YET, sql_state};

use super::facts::text;
use super::former_keys::{may_end_keys, note_keys};
use super::parents::open_parents;
use super::{Inspector, refusal};
use crate::backend::Failure;
use crate::error::RouterError;

/// Fails for the first problem that `before` did not have. Older ones must not block the change that removes them.
fn refuse_new(before: &[String], after: Vec<String>) -> Result<(), Failure> {
    let new = after.into_iter().find(|it| !before.contains(it));
    new.map_or(Ok(()), |it| Err(refusal(it)))
}

/// The names that stand before a dot, which may be those of keyspaces.
pub(super) fn qualifiers(program: &Program) -> BTreeSet<String> {
    let (body, options) = (&program.body, LexOptions::default());
    let items = Vec::from_iter(Cursor::new(body, 0, &options));
    let before = items
        .array_windows()
        .filter(|[name, dot]| name.kind.is_name() && dot.symbol == b'.');
    before
        .map(|[name, _]| String::from_utf8_lossy(&name.span.name_of(body)).into_owned())
        .collect()
}

fn unreplicated(program: &Program, setting: &str) -> Failure {
    let message = format!(
        "vitrail: {} {} sets {setting}, which is not replicated, so the replicas would compute other values for an index or a \
         generated column than the primary; set it in the configuration of all tablets instead",
        program.kind, program.name
    );
    RouterError::of_server(NOT_SUPPORTED_YET, sql_state(NOT_SUPPORTED_YET), message).into()
}

impl Inspector<'_> {
    /// The programs that a statement can use. Events may be missing.
    pub async fn programs(&self) -> Result<Programs, Failure> {
        self.programs_at(self.any_shard(), false).await
    }

    pub(super) async fn read_exact(
        &self,
        program: &mut Program,
        shard: &Shard,
    ) -> Result<(), Failure> {
        if let Some(part) = program.exact_query(shard) {
            program.read_exact(self.account.catalog_rows(&part).await?);
        }
        Ok(())
    }

    /// `adds_one`: the caller will add a program, which needs the foreign keys even if there is no other.
    pub(super) async fn programs_at(
        &self,
        shard: &Shard,
        adds_one: bool,
    ) -> Result<Programs, Failure> {
        let rows = self
            .catalog_at(shard, Programs::query(&shard.schema))
            .await?;
        let mut programs = Programs {
            all: rows.into_iter().filter_map(Program::of_row).collect(),
            foreign_keys: Vec::new(),
        };
        for program in &mut programs.all {
            self.read_exact(program, shard).await?;
        }
        if adds_one || programs.all.iter().any(|it| it.kind != "view") {
            let rows = self
                .catalog_at(shard, Keys::query_of_schema(&shard.schema))
                .await?;
            programs.foreign_keys = Keys::of_catalog(rows).foreign;
        }
        Ok(programs)
    }

    /// The checks of DDL in any keyspace that concern the statements of stored programs.
    pub async fn check_for_programs(&self, sql: &[u8], lex: &LexOptions) -> Result<(), Failure> {
        let statement = DdlStatement::parse(sql, lex);
        match Program::of(&statement) {
            Some(program) if program.kind == "trigger" => {
                self.check_program(&program, &self.programs().await?).await
            }
            Some(program) => self.check_program(&program, &Programs::default()).await,
            None => {
                self.check_new_expressions(&statement).await?;
                let changes = Changes::read(sql, lex);
                self.check_new_cascades(&statement, &changes).await?;
                open_parents(self, &changes).await;
                if may_end_keys(sql) {
                    note_keys(self, &changes).await?;
                }
                Ok(())
            }
        }
    }

    /// Fails if a program sets a variable on which a new generated column or index depends.
    async fn check_new_expressions(&self, statement: &DdlStatement<'_>) -> Result<(), Failure> {
        let needed = settings_of_expressions(statement);
        if needed.is_empty() {
            return Ok(());
        }
        // A program of any keyspace on the server can write to the table.
        let sql = format!(
            "SELECT DISTINCT home FROM (SELECT routine_schema, routine_definition FROM information_schema.routines \
             UNION ALL SELECT trigger_schema, action_statement FROM information_schema.triggers \
             UNION ALL SELECT event_schema, event_definition FROM information_schema.events) AS programs (home, body) \
             WHERE REGEXP_LIKE(body, '{}', 'i')",
            needed.join("|")
        );
        let (own, mut programs) = (self.keyspace().name, Vec::new());
        for schema in self
            .catalog_at(&self.first, sql)
            .await?
            .into_iter()
            .flatten()
            .map(text)
        {
            if let Ok(home) = Inspector::new(self.account, keyspace_of(&schema)) {
                let is_own = home.keyspace().name == own;
                programs.extend(
                    home.programs_at(&home.first, false)
                        .await?
                        .all
                        .into_iter()
                        .filter(|it| is_own || qualifiers(it).contains(own)),
                );
            }
        }
        for program in programs {
            let mut settings = settings_of_program(&program.body).into_iter();
            if let Some(name) = settings.find(|it| needed.contains(it)) {
                return Err(unreplicated(&program, name));
            }
        }
        Ok(())
    }

    /// Fails if a new program sets a variable on which an index or a generated column depends.
    async fn check_settings_of(&self, program: &Program) -> Result<(), Failure> {
        for name in settings_of_program(&program.body) {
            let is_harmful = match Divergence::of_write(None, |it| it == name).first() {
                Some(divergence) => {
                    let mut is_harmful = self.would_diverge(divergence).await?;
                    for other in qualifiers(program)
                        .iter()
                        .flat_map(|it| Inspector::new(self.account, it))
                    {
                        is_harmful |= other.would_diverge(divergence).await?;
                    }
                    is_harmful
                }
                // Stopwords are set only to build an index.
                None => true,
            };
            if is_harmful {
                return Err(unreplicated(program, name));
            }
        }
        Ok(())
    }

    /// Checks a program's DELETEs and settings, and the named locks that a trigger takes, also in the other `programs`.
    pub(super) async fn check_program(
        &self,
        program: &Program,
        programs: &Programs,
    ) -> Result<(), Failure> {
        self.check_deletions_of(program, &[]).await?;
        self.check_settings_of(program).await?;
        if program.kind != "trigger" {
            return Ok(());
        }
        let called = programs.reach(program).routines;
        let called = programs.all.iter().filter(|it| called.contains(&it.name));
        let (bodies, options) = (called.chain([program]), LexOptions::default());
        let words = bodies
            .flat_map(|it| Cursor::new(&it.body, 0, &options).map(|word| word.span.of(&it.body)));
        let words = Vec::from_iter(words);
        let calls = |name: &str| {
            words
                .array_windows()
                .any(|[word, next]| word.eq_ignore_ascii_case(name.as_bytes()) && next == b"(")
        };
        if calls("GET_LOCK") && !calls("RELEASE_LOCK") && !calls("RELEASE_ALL_LOCKS") {
            return Err(RouterError::construct(
                "a trigger that takes a named lock, itself or in a routine, and keeps it, because sessions share connections; release it there",
            )
            .into());
        }
        Ok(())
    }

    pub(super) async fn check_programs_after_ddl(
        &self,
        changes: &Changes,
        vschema: &CompiledKeyspace,
    ) -> Result<(), Failure> {
        let keys = changes.foreign_keys();
        if changes.program.is_none() && keys.is_empty() && changes.renames.is_empty() {
            return Ok(());
        }
        let mut programs = self
            .programs_at(&self.first, changes.program.is_some())
            .await?;
        let (mut before, mut renamed) = (programs.problems(vschema), vschema.clone());
        programs.foreign_keys.extend(keys);
        if let Some(program) = &changes.program {
            before.retain(|it| !it.starts_with(&format!("{} {} ", program.kind, program.name)));
            programs.put(program.clone());
        }
        programs.rename_tables(&changes.renames);
        for (from, to) in changes
            .renames
            .iter()
            .filter(|it| vschema.table(&it.1).is_none())
        {
            vschema
                .table(from)
                .into_iter()
                .for_each(|it| renamed.set_table(to, it.clone()));
        }
        refuse_new(&before, programs.problems(&renamed))
    }

    pub(super) async fn check_programs(
        &self,
        before: &CompiledKeyspace,
        after: &CompiledKeyspace,
    ) -> Result<(), Failure> {
        let programs = self.programs_at(&self.first, false).await?;
        refuse_new(&programs.problems(before), programs.problems(after))
    }
}
