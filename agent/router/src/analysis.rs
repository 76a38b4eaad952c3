//! What the router needs to know about a statement before it sends it: its kind, its keyspaces, and the rights that it
//! needs.

pub mod cache;
pub mod prepare;
pub mod reports;
mod snapshot;

use vt_planner::vitess::Target;
use vt_sql::{
    Access, Assignment, ClientCharset, Completion, Kind, LexOptions, Plan, Scope, Show, Statement,
    Traits, Transaction, classify, statements, unquote,
};

use self::prepare::Source;
use self::snapshot::reads_snapshot;
use crate::error::RouterError;
use crate::observe::metrics::QueryKind;
use crate::pool::settings::{CLOCK, Untracked};
use crate::rights;
use crate::state::{TransactionEnd, Visibility};
use crate::users::Needs;

/// The analysis of a query text, which may hold several statements.
#[derive(Debug)]
pub struct Analysis {
    /// The plan of the only statement, or of the first.
    pub plan: Plan,
    pub is_read_only: bool,
    /// Whether it may change rows in the open transaction, not counting stored functions. False for a locking read.
    pub may_write: bool,
    /// Whether it reads a table without locks, which opens the snapshot of a transaction.
    pub reads_snapshot: bool,
    /// The privileges that the user needs.
    pub needs: Needs,
    pub traits: Traits,
    pub untracked: Untracked,
    pub visibility: Visibility,
    /// Whether it changes `collation_connection` implicitly, as SET NAMES does.
    pub hides_collation: bool,
    /// Whether it has a `SET timestamp`.
    pub sets_clock: bool,
    pub schemas: Vec<String>,
    pub ends_transaction: Option<TransactionEnd>,
    /// Whether the text contains LOAD DATA LOCAL.
    pub uploads: bool,
    /// Whether it is a PREPARE whose SQL is in a user variable.
    pub prepares_variable: bool,
    /// Whether the sharding planner must route it, even if none of its keyspaces is sharded.
    pub is_planned: bool,
    /// The first statement, needed when the router answers it itself.
    pub first: Statement,
}

/// Analyses `sql`. Fails if the router refuses the text.
pub fn analyse(sql: &[u8], options: &LexOptions) -> Result<Analysis, RouterError> {
    analyse_classified(classify(sql, options), sql, options)
}

/// Like `analyse`, when the first statement has already been classified.
pub fn analyse_classified(
    first: Statement,
    sql: &[u8],
    options: &LexOptions,
) -> Result<Analysis, RouterError> {
    let plan = plan_of(&first)?;
    let prepared = prepares(&first, sql, options)?;
    let mut analysis = Analysis {
        plan,
        is_read_only: first.is_read_only() && plan == Plan::Forward(Access::Read),
        may_write: may_write(&first),
        reads_snapshot: reads_snapshot(&first, sql, options),
        needs: rights::needs(&first, sql).with(prepared.needs),
        traits: first.traits,
        untracked: untracked(&first),
        visibility: visibility(&first, sql),
        hides_collation: hides_collation(&first),
        sets_clock: false,
        schemas: prepared.schemas,
        ends_transaction: end_of(plan),
        uploads: uploads(&first),
        prepares_variable: prepared.variable,
        is_planned: first.traits.contains(Traits::NEXT_VALUES) && first.rest.is_none(),
        first,
    };
    add_schemas(&mut analysis.schemas, &analysis.first, sql);
    let mut is_clock_fixed = fixes_clock(&analysis.first, sql);
    if analysis.first.rest.is_some() {
        check_alone(plan)?;
        check_reading(&analysis.first, sql, options)?;
        for statement in statements(sql, options).skip(1) {
            check_reading(&statement, sql, options)?;
            let plan = plan_of(&statement)?;
            check_alone(plan)?;
            analysis.is_read_only &=
                statement.is_read_only() && plan == Plan::Forward(Access::Read);
            analysis.needs = analysis.needs.with(rights::needs(&statement, sql));
            analysis.may_write |= may_write(&statement);
            analysis.traits |= statement.traits;
            analysis.untracked = analysis.untracked.max(untracked(&statement));
            is_clock_fixed = fixes_clock(&statement, sql).or(is_clock_fixed);
            analysis.visibility = analysis.visibility.max(visibility(&statement, sql));
            analysis.hides_collation |= hides_collation(&statement);
            analysis.uploads |= uploads(&statement);
            // If the text contains a COMMIT anywhere, its outcome is unknown when the connection is lost.
            analysis.ends_transaction = match (analysis.ends_transaction, end_of(plan)) {
                (Some(TransactionEnd::Commit), _) | (_, Some(TransactionEnd::Commit)) => {
                    Some(TransactionEnd::Commit)
                }
                _ => None,
            };
            add_schemas(&mut analysis.schemas, &statement, sql);
            let prepared = prepares(&statement, sql, options)?;
            analysis.needs = analysis.needs.with(prepared.needs);
            analysis.schemas.extend(prepared.schemas);
            analysis.prepares_variable |= prepared.variable;
        }
    }
    analysis.sets_clock = is_clock_fixed.is_some();
    if is_clock_fixed == Some(true) {
        analysis.untracked = analysis.untracked.max(Untracked::Clock);
    }
    if matches!(analysis.first.kind, Kind::Show(Show::Status)) && analysis.first.rest.is_none() {
        analysis.traits |= Traits::STATUS;
    }
    keep_different(&mut analysis.schemas);
    Ok(analysis)
}

impl Analysis {
    /// Whether the router answers the statement itself, without a server.
    #[must_use]
    pub fn is_local(&self) -> bool {
        is_local(self.plan)
    }

    /// Whether it asks about the previous statement, as SHOW WARNINGS does, and uses no table.
    #[must_use]
    pub fn only_asks_back(&self) -> bool {
        self.traits.intersects(Traits::ASKS_BACK) && self.needs == Needs::NONE
    }

    /// Whether the text must be rewritten so that the server reports the variables it sets. `chooses`: the client has
    /// set its own list of tracked variables, and is pinned to its connection for that.
    #[must_use]
    pub fn asks_for_reports(&self, chooses: bool) -> bool {
        self.untracked >= Untracked::Clock || (self.hides_collation && !chooses)
    }

    #[must_use]
    pub fn kind(&self) -> QueryKind {
        match self.plan {
            Plan::Transaction(_) => QueryKind::transaction,
            _ if self.is_read_only => QueryKind::read,
            _ => QueryKind::write,
        }
    }
}

/// Each statement with its SQL text, including any `/*! .. */` markers around it, which its span leaves out.
pub fn statements_with_text<'a>(
    sql: &'a [u8],
    options: &'a LexOptions,
) -> impl Iterator<Item = (Statement, &'a [u8])> {
    let mut start = 0;
    statements(sql, options).map(move |statement| {
        let end = statement.rest.unwrap_or(sql.len());
        (statement, &sql[std::mem::replace(&mut start, end)..end])
    })
}

/// Whether a statement of this kind is routed by its tables. Other kinds run on any shard, or on none.
#[must_use]
pub fn is_query(kind: &Kind) -> bool {
    matches!(
        kind,
        Kind::Select | Kind::Insert | Kind::Replace | Kind::Update | Kind::Delete
    )
}

/// The privileges and schemas that the SQL inside a PREPARE needs, as if it were run directly.
#[derive(Default)]
struct Prepares {
    needs: Needs,
    schemas: Vec<String>,
    /// The SQL is in a user variable, so it is not known yet.
    variable: bool,
}

fn prepares(
    statement: &Statement,
    sql: &[u8],
    options: &LexOptions,
) -> Result<Prepares, RouterError> {
    let mut prepares = Prepares::default();
    match prepare::source(statement, sql, options) {
        None => {}
        Some(Source::Variable(_)) => prepares.variable = true,
        Some(Source::Text(text)) => {
            let inner = classify(&text, options);
            plan_of(&inner)?;
            prepares.needs = rights::needs(&inner, &text);
            add_schemas(&mut prepares.schemas, &inner, &text);
        }
    }
    Ok(prepares)
}

pub fn plan_of(statement: &Statement) -> Result<Plan, RouterError> {
    match Plan::unsharded(statement) {
        Plan::Refuse(reason) => Err(RouterError::Unsupported(reason)),
        plan => Ok(plan),
    }
}

fn check_alone(plan: Plan) -> Result<(), RouterError> {
    if is_local(plan) {
        Err(RouterError::NotAmongSeveral)
    } else {
        Ok(())
    }
}

/// Refuses a SET that changes how later statements of the text are lexed: MySQL parses them after it has run.
fn check_reading(
    statement: &Statement,
    sql: &[u8],
    options: &LexOptions,
) -> Result<(), RouterError> {
    let Kind::Set(assignments) = &statement.kind else {
        return Ok(());
    };
    let keeps = |it: &Assignment| keeps_reading(it, sql, options);
    if statement.rest.is_none() || assignments.iter().all(keeps) {
        Ok(())
    } else {
        Err(RouterError::ReadingChanges)
    }
}

/// Whether this assignment certainly does not change how SQL is lexed.
fn keeps_reading(assignment: &Assignment, sql: &[u8], options: &LexOptions) -> bool {
    let value = assignment.value.of(sql);
    match (assignment.scope, &assignment.name[..]) {
        (Scope::Names | Scope::CharacterSet, _) | (Scope::Session, b"character_set_client") => {
            let name = value.split(u8::is_ascii_whitespace).next();
            let charset = ClientCharset::from_name(&unquote(name.unwrap_or_default()));
            charset == options.charset
        }
        (Scope::Session, b"sql_mode") => {
            let mode = unquote(value);
            let is_plain = |byte: &u8| byte.is_ascii_alphabetic() || b"_, ".contains(byte);
            mode.iter().all(is_plain)
                && !mode.eq_ignore_ascii_case(b"default")
                && options.with_sql_mode(&mode) == *options
        }
        _ => true,
    }
}

/// Whether the router itself answers a statement with this `Plan`, without asking a MySQL server.
fn is_local(plan: Plan) -> bool {
    matches!(
        plan,
        Plan::Use
            | Plan::ExpectKeyspace
            | Plan::SetOfRouter
            | Plan::ShowKeyspaces
            | Plan::ShowProcesslist { .. }
            | Plan::ShowQueries
            | Plan::ShowSessions
            | Plan::ShowGrants
            | Plan::Vexplain { .. }
            | Plan::Kill(_)
    )
}

/// How a statement with this plan ends a transaction, if it does.
pub fn end_of(plan: Plan) -> Option<TransactionEnd> {
    match plan {
        Plan::Transaction(Transaction::Rollback(Completion { chain: true, .. })) => {
            Some(TransactionEnd::RollbackAndChain)
        }
        Plan::Transaction(Transaction::Commit(_)) => Some(TransactionEnd::Commit),
        Plan::Transaction(Transaction::Rollback(_)) => Some(TransactionEnd::Rollback),
        _ => None,
    }
}

fn may_write(statement: &Statement) -> bool {
    let hidden = Traits::WRITING_INSIDE | Traits::OPEN_VERSION_COMMENT | Traits::UNCLEAR;
    let writes = matches!(
        statement.kind,
        Kind::Insert
            | Kind::Replace
            | Kind::Update
            | Kind::Delete
            | Kind::LoadData { .. }
            | Kind::Ddl
            | Kind::Call
            | Kind::Execute { .. }
            | Kind::Other
    );
    writes || statement.traits.intersects(hidden)
}

fn uploads(statement: &Statement) -> bool {
    statement.kind == Kind::LoadData { local: true }
}

fn untracked(statement: &Statement) -> Untracked {
    let all = session_assignments(statement).map(|it| Untracked::by(&it.name));
    all.max().unwrap_or_default()
}

/// Whether `SET timestamp` fixes the session's clock, or releases it. `None` for other statements.
fn fixes_clock(statement: &Statement, sql: &[u8]) -> Option<bool> {
    let clock = session_assignments(statement).rfind(|it| it.name == CLOCK)?;
    let value = clock.value.of(sql);
    Some(!value.iter().all(|it| b"0.".contains(it)) && !value.eq_ignore_ascii_case(b"DEFAULT"))
}

fn session_assignments(statement: &Statement) -> impl DoubleEndedIterator<Item = &Assignment> {
    let all = match &statement.kind {
        Kind::Set(assignments) => &assignments[..],
        _ => &[],
    };
    all.iter().filter(|it| it.scope == Scope::Session)
}

fn visibility(statement: &Statement, sql: &[u8]) -> Visibility {
    let may_read = |value: &[u8]| {
        let is_query = |word: &[u8]| {
            [&b"SELECT"[..], b"TABLE"]
                .iter()
                .any(|it| word.eq_ignore_ascii_case(it))
        };
        value
            .split(|byte| !byte.is_ascii_alphanumeric())
            .any(is_query)
    };
    // A stored function may read tables, and a temporary table may be created from other tables.
    let reads_besides = Traits::STORED_FUNCTION | Traits::TEMPORARY_TABLE;
    match &statement.kind {
        _ if statement.traits.intersects(reads_besides) => Visibility::All,
        // AND CHAIN starts the next transaction immediately.
        Kind::Commit(completion) | Kind::Rollback(completion) if completion.chain => {
            Visibility::All
        }
        Kind::Set(assignments) if assignments.iter().any(|it| may_read(it.value.of(sql))) => {
            Visibility::All
        }
        Kind::Set(_) | Kind::SetTransaction { .. } | Kind::Commit(_) | Kind::Rollback(_) => {
            Visibility::Nothing
        }
        Kind::Insert
        | Kind::Replace
        | Kind::Update
        | Kind::Delete
        | Kind::LoadData { .. }
        | Kind::Ddl => Visibility::WithTemporaryTables,
        _ => Visibility::All,
    }
}

fn hides_collation(statement: &Statement) -> bool {
    matches!(&statement.kind, Kind::Set(assignments) if reports::hides_collation(assignments))
}

/// Adds the statement's schema names. Duplicates are removed only when the vector is full, which bounds its size.
fn add_schemas(schemas: &mut Vec<String>, statement: &Statement, sql: &[u8]) {
    for span in &statement.schemas {
        let name = span.name_of(sql);
        if schemas.last().is_some_and(|last| last.as_bytes() == &*name) {
            continue;
        }
        if schemas.len() == schemas.capacity() {
            keep_different(schemas);
            schemas.reserve(schemas.len() + 1);
        }
        schemas.push(match Target::of_shards(&name) {
            Some(target) => target.keyspace,
            None => String::from_utf8_lossy(&name).into_owned(),
        });
    }
}

fn keep_different(schemas: &mut Vec<String>) {
    schemas.sort_unstable();
    schemas.dedup();
}

#[cfg(test)]
mod tests {
    use super::*;

    fn analysed(sql: &str) -> Analysis {
        analyse(sql.as_bytes(), &LexOptions::default()).unwrap()
    }

    #[test]
    fn selects_are_read_only_but_writes_locking_reads_and_begin_are_not() {
        assert!(analysed("SELECT 1").is_read_only);
        assert!(analysed("SELECT 1; SELECT 2").is_read_only);
        for sql in [
            "INSERT INTO t VALUES (1)",
            "SELECT 1 FOR UPDATE",
            "SELECT 1; DELETE FROM t",
            "BEGIN",
        ] {
            assert!(!analysed(sql).is_read_only, "{sql}");
        }
    }

    #[test]
    fn statements_are_classified_by_which_earlier_writes_they_can_see() {
        for (sql, visibility) in [
            ("SET NAMES utf8mb4", Visibility::Nothing),
            ("SET @x = (select max(id) FROM t)", Visibility::All),
            ("SET @x = 1; SELECT @x", Visibility::All),
            ("SET @x = shop.newest()", Visibility::All),
            ("COMMIT", Visibility::Nothing),
            ("COMMIT AND CHAIN", Visibility::All),
            ("CREATE TABLE r (a INT)", Visibility::WithTemporaryTables),
            (
                "CREATE TEMPORARY TABLE r AS SELECT * FROM t",
                Visibility::All,
            ),
            ("UPDATE t SET a = 1", Visibility::WithTemporaryTables),
        ] {
            assert_eq!(analysed(sql).visibility, visibility, "{sql}");
        }
    }

    #[test]
    fn commit_and_rollback_are_detected_as_ending_the_transaction() {
        assert_eq!(
            analysed("COMMIT").ends_transaction,
            Some(TransactionEnd::Commit)
        );
        assert_eq!(
            analysed("ROLLBACK").ends_transaction,
            Some(TransactionEnd::Rollback)
        );
        assert_eq!(
            analysed("ROLLBACK WORK AND CHAIN").ends_transaction,
            Some(TransactionEnd::RollbackAndChain)
        );
        assert_eq!(analysed("ROLLBACK TO a").ends_transaction, None);
        assert_eq!(
            analysed("INSERT INTO t VALUES (1); COMMIT").ends_transaction,
            Some(TransactionEnd::Commit)
        );
        assert_eq!(
            analysed("ROLLBACK; INSERT INTO t VALUES (1)").ends_transaction,
            None
        );
    }

    #[test]
    fn a_keyspace_named_several_times_in_a_statement_is_listed_once() {
        assert_eq!(
            analysed("SELECT * FROM a.t JOIN `a`.u JOIN b.v").schemas,
            ["a", "b"]
        );
        // Deduplication must stay fast with 200,000 names, too many to compare in pairs.
        let many: Vec<String> = (0..200_000)
            .map(|it| format!("k{}.t", it % 100_000))
            .collect();
        let sql = format!("SELECT * FROM {}", many.join(","));
        assert_eq!(analysed(&sql).schemas.len(), 100_000);
    }

    #[test]
    fn use_in_a_multi_statement_query_and_create_database_are_refused() {
        let refused = analyse(b"USE a; SELECT 1", &LexOptions::default());
        assert_eq!(refused.unwrap_err(), RouterError::NotAmongSeveral);
        assert!(analyse(b"CREATE DATABASE a", &LexOptions::default()).is_err());
    }

    #[test]
    fn statements_after_a_set_that_changes_lexing_are_refused() {
        for (sql, is_read_alike) in [
            (
                "SET sql_mode = 'NO_BACKSLASH_ESCAPES'; SELECT '\\'; DELETE FROM t; -- '",
                false,
            ),
            ("SELECT 1; SET sql_mode = 'ansi'; SELECT 1", false),
            ("SET SESSION sql_mode = 4; SELECT 1", false),
            ("SET sql_mode = DEFAULT; SELECT 1", false),
            (
                "SET @@session .sql_mode = CONCAT('A', 'NSI'); SELECT 1",
                false,
            ),
            ("SET @a = 1, NAMES gbk; SELECT 1", false),
            ("SET NAMES latin1; SELECT 1", false),
            ("SET CHAR SET gbk; SELECT 1", false),
            ("SET character_set_client = @a; SELECT 1", false),
            ("SET NAMES utf8mb4 COLLATE utf8mb4_bin; SELECT 1", true),
            (
                "SET NAMES 'utf8mb3'; SET sql_mode = 'STRICT_ALL_TABLES,NO_ZERO_DATE'; SELECT 1",
                true,
            ),
            ("SET time_zone = '+00:00'; SELECT 1", true),
            ("SELECT 1; SET sql_mode = 'ANSI'", true),
            ("SET NAMES gbk", true),
        ] {
            let analysis = analyse(sql.as_bytes(), &LexOptions::default());
            let refused = Err(RouterError::ReadingChanges);
            assert_eq!(analysis.map(|_| ()) != refused, is_read_alike, "{sql}");
        }
    }
}
