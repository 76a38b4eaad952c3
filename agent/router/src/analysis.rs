//! What the router needs to know about a statement before it sends it: its kind, its keyspaces, and the rights that it
//! needs.

pub mod cache;
pub mod prepare;
pub mod reports;

use vt_planner::vitess::Target;
use vt_sql::{
    Access, Assignment, ClientCharset, Completion, Kind, LexOptions, Plan, Scope, Show, Statement,
    Traits, Transaction, classify, statements, unquote,
};

use self::prepare::Source;
use crate::error::RouterError;
use crate::observe::metrics::QueryKind;
use crate::pool::settings::Untracked;
use crate::rights;
use crate::state::{TransactionEnd, Visibility};
use crate::users::Needs;

/// A text of one or several statements.
#[derive(Debug)]
pub struct Analysis {
    /// The plan of the only statement, or of the first.
    pub plan: Plan,
    pub is_read_only: bool,
    /// It may change rows in the open transaction, whatever stored functions it calls. A locking read does not.
    pub may_write: bool,
    /// What the user must be allowed.
    pub needs: Needs,
    pub traits: Traits,
    pub untracked: Untracked,
    pub visibility: Visibility,
    /// It sets the collation of the connection without naming it.
    pub hides_collation: bool,
    pub schemas: Vec<String>,
    pub ends_transaction: Option<TransactionEnd>,
    /// LOAD DATA LOCAL stands in it.
    pub uploads: bool,
    /// PREPARE of a text that stands in a variable.
    pub prepares_variable: bool,
    /// The sharding planner places it, even if none of its keyspaces is sharded.
    pub is_planned: bool,
    /// The first statement, for those that the router answers itself.
    pub first: Statement,
}

/// Analyses `sql`. Fails if the router refuses the text.
pub fn analyse(sql: &[u8], options: &LexOptions) -> Result<Analysis, RouterError> {
    analyse_classified(classify(sql, options), sql, options)
}

/// The same, where the text's first statement is classified already.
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
        needs: rights::needs(&first, sql).with(prepared.needs),
        traits: first.traits,
        untracked: untracked(&first),
        visibility: visibility(&first, sql),
        hides_collation: hides_collation(&first),
        schemas: prepared.schemas,
        ends_transaction: end_of(plan),
        uploads: uploads(&first),
        prepares_variable: prepared.variable,
        is_planned: first.traits.contains(Traits::NEXT_VALUES) && first.rest.is_none(),
        first,
    };
    add_schemas(&mut analysis.schemas, &analysis.first, sql);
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
            analysis.visibility = analysis.visibility.max(visibility(&statement, sql));
            analysis.hides_collation |= hides_collation(&statement);
            analysis.uploads |= uploads(&statement);
            // A commit anywhere in the text makes the outcome of the whole unknown when it is lost.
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
    if matches!(analysis.first.kind, Kind::Show(Show::Status)) && analysis.first.rest.is_none() {
        analysis.traits |= Traits::STATUS;
    }
    keep_different(&mut analysis.schemas);
    Ok(analysis)
}

impl Analysis {
    /// Does the router answer it itself, and never a server?
    #[must_use]
    pub fn is_local(&self) -> bool {
        is_local(self.plan)
    }

    /// Must the text ask for reports of what it sets? `chooses`: the client has said itself of what it wants to be told, and keeps its
    /// connection for it.
    #[must_use]
    pub fn asks_for_reports(&self, chooses: bool) -> bool {
        self.untracked == Untracked::Reports || (self.hides_collation && !chooses)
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

/// Each statement with its part of the text. Its span alone would leave out the marks of a version comment around it.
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

/// Whether it is planned by its tables; what else there is, any shard answers or none.
#[must_use]
pub fn is_query(kind: &Kind) -> bool {
    matches!(
        kind,
        Kind::Select | Kind::Insert | Kind::Replace | Kind::Update | Kind::Delete
    )
}

/// What the text needs that a statement prepares: as if it stood here itself.
#[derive(Default)]
struct Prepares {
    needs: Needs,
    schemas: Vec<String>,
    /// It stands in a variable, and is not known yet.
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
    match is_local(plan) {
        true => Err(RouterError::NotAmongSeveral),
        false => Ok(()),
    }
}

/// A server reads each statement of a text when those before it have run.
fn check_reading(
    statement: &Statement,
    sql: &[u8],
    options: &LexOptions,
) -> Result<(), RouterError> {
    let Kind::Set(assignments) = &statement.kind else {
        return Ok(());
    };
    let keeps = |it: &Assignment| keeps_reading(it, sql, options);
    match statement.rest.is_none() || assignments.iter().all(keeps) {
        true => Ok(()),
        false => Err(RouterError::ReadingChanges),
    }
}

/// Whether texts are certainly read as before when this is set.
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

/// Does the router answer it itself, and never a server?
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
    let Kind::Set(assignments) = &statement.kind else {
        return Untracked::Nothing;
    };
    let of_session = assignments
        .iter()
        .filter(|assignment| assignment.scope == Scope::Session);
    of_session
        .map(|assignment| Untracked::by(&assignment.name))
        .max()
        .unwrap_or_default()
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
    // A function may read tables, and a temporary table be made of others.
    let reads_besides = Traits::STORED_FUNCTION | Traits::TEMPORARY_TABLE;
    match &statement.kind {
        _ if statement.traits.intersects(reads_besides) => Visibility::All,
        // The next transaction begins at once.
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

/// Adds the names, some perhaps twice, and never many more than there are different ones.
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
    fn reads_and_writes() {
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
    fn what_is_seen_of_earlier_writes() {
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
    fn ends_of_transactions() {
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
    fn keyspaces_are_named_once() {
        assert_eq!(
            analysed("SELECT * FROM a.t JOIN `a`.u JOIN b.v").schemas,
            ["a", "b"]
        );
        // Also where a text names so many that each could not be compared with all others.
        let many: Vec<String> = (0..200_000)
            .map(|it| format!("k{}.t", it % 100_000))
            .collect();
        let sql = format!("SELECT * FROM {}", many.join(","));
        assert_eq!(analysed(&sql).schemas.len(), 100_000);
    }

    #[test]
    fn some_must_stand_alone() {
        let refused = analyse(b"USE a; SELECT 1", &LexOptions::default());
        assert_eq!(refused.unwrap_err(), RouterError::NotAmongSeveral);
        assert!(analyse(b"CREATE DATABASE a", &LexOptions::default()).is_err());
    }

    #[test]
    fn nothing_stands_behind_what_changes_the_reading() {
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
