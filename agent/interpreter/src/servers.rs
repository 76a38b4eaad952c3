//! What the interpreter needs from the MySQL servers of a cluster, within one client's session.

use std::ops::RangeInclusive;

use vt_planner::sharding::{
    Answers, Catalog, Column, Details, Estimate, Fetch, Keys, Leftovers, MovingRows, Part, Plan,
    Refusal, ResultColumn, Sequence, Shard,
};
use vt_sql::{LexOptions, syntax::Modes};

/// The error codes for a wait that timed out on a separate READ UNCOMMITTED connection: for a metadata lock (1205), or
/// for a free connection in the pool (9006).
pub(crate) const ERRORS_OF_WAITING: [u16; 2] = [1205, 9006];

/// The values of a row in the text protocol.
pub type Row = Vec<Option<Vec<u8>>>;

/// A function such as [`vt_planner::sharding::route`].
pub type Planner = fn(&[u8], &LexOptions, Modes, &dyn Catalog, &Answers) -> Result<Plan, Refusal>;

/// The result of a query.
#[derive(Debug, Default)]
pub struct Rows {
    pub columns: Vec<ResultColumn>,
    pub rows: Vec<Row>,
    pub warnings: u16,
}

/// The result of a write, or the sum of several.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Changes {
    pub affected_rows: u64,
    pub last_insert_id: u64,
    /// The first id from a sequence whose row was actually inserted.
    pub first_number: Option<u64>,
    /// The rows that an UPDATE matched and changed. Drivers read them from the text of the OK packet.
    pub updated: Option<(u64, u64)>,
    pub warnings: u16,
    /// The rows of SHOW WARNINGS.
    pub conditions: Vec<Row>,
}

/// An answer that holds for later statements too.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeptAnswer {
    Types(Vec<Option<Column>>),
    ResultColumns(Vec<ResultColumn>),
    /// With the SQL that they were made for.
    Estimates(Vec<u8>, Vec<Estimate>),
}

/// Whether statements run in the separate transaction for lookup vindex rows, which commits before the client's.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Lookups {
    #[default]
    Outside,
    Inside,
    /// Statements use neither transaction, but separate READ UNCOMMITTED connections, released when this mode ends. The
    /// session holds locks meanwhile, so these wait only briefly for a pooled connection or a metadata lock.
    Uncommitted,
}

/// Runs SQL on the servers. A server's error is an `Err`; a `part` of `None` means any server that can run the SQL.
#[expect(async_fn_in_trait, reason = "a session never leaves its thread")]
pub trait Servers {
    /// The keyspaces of one statement. A router fixes them when planning begins, because routing may change at any time.
    type Scope;
    type Error: From<Refusal>;

    /// MySQL's number for an error, if it has one.
    fn error_code(error: &Self::Error) -> Option<u16>;

    /// The text of an error, if it has one.
    fn error_text(error: &Self::Error) -> Option<String>;

    /// The session's settings for lexing and parsing SQL.
    fn dialect(&self) -> (LexOptions, Modes);

    fn catalog<'a>(&'a self, scope: &'a Self::Scope) -> &'a dyn Catalog;

    /// Runs the planner once. A caller that serves other clients too may do that on another thread.
    async fn run_planner(
        &mut self,
        scope: &mut Self::Scope,
        planner: Planner,
        sql: &[u8],
        answers: &mut Answers,
    ) -> Result<Plan, Self::Error> {
        let (options, modes) = self.dialect();
        Ok(planner(sql, &options, modes, self.catalog(scope), answers)?)
    }
    /// Any shard of the keyspace, for reading table definitions, which are the same in all shards.
    fn any_shard(&self, scope: &Self::Scope, keyspace: &str) -> Result<Shard, Self::Error>;

    /// Runs a query of `information_schema` on the server of a shard.
    async fn query_catalog(&mut self, shard: &Shard, sql: String) -> Result<Vec<Row>, Self::Error>;

    /// Runs a query of `information_schema` with the router's own account, outside the session's transaction.
    async fn query_as_router(&mut self, part: &Part) -> Result<Vec<Row>, Self::Error>;

    /// Queries a keyspace's tables outside the session's transaction, with an account that can read just that keyspace.
    async fn query_as_keyspace(
        &mut self,
        keyspace: &str,
        part: &Part,
    ) -> Result<Vec<Row>, Self::Error>;

    /// Finds out which table a name means, if that depends on whether the servers ignore case. By default they do not.
    async fn resolve_table(
        &mut self,
        _scope: &mut Self::Scope,
        _table: (&str, &[u8]),
    ) -> Result<(), Self::Error> {
        Ok(())
    }

    /// Other tables whose cached columns have expired, and are worth reading together with those of `table`.
    fn expired_tables(&self, _scope: &Self::Scope, _table: (&str, &[u8])) -> Vec<Vec<u8>> {
        Vec::new()
    }

    fn add_columns(&mut self, scope: &mut Self::Scope, table: (&str, &[u8]), columns: Vec<Column>);

    fn add_keys(&mut self, scope: &mut Self::Scope, table: (&str, &[u8]), keys: Keys);

    fn add_details(&mut self, scope: &mut Self::Scope, table: (&str, &[u8]), details: Details);

    /// What `keep_answer` has stored under this key, if the tables' definitions and the session's settings are the same.
    fn kept_answer(&self, _scope: &Self::Scope, _key: &[u8]) -> Option<KeptAnswer> {
        None
    }

    fn keep_answer(&mut self, _scope: &Self::Scope, _key: Vec<u8>, _answer: KeptAnswer) {}

    /// Takes `count` consecutive numbers from a sequence, and returns the first.
    async fn next_numbers(&mut self, sequence: &Sequence, count: u64) -> Result<u64, Self::Error>;

    /// Whether the statement has had its generated ids for longer than `await_generated` waits.
    fn is_late_with_ids(&self) -> bool {
        false
    }

    /// Waits until each INSERT that has got one of these ids from the sequence has stored it, or is late.
    async fn await_generated(
        &mut self,
        _sequence: &Sequence,
        _ids: RangeInclusive<u64>,
    ) -> Result<(), Self::Error> {
        Ok(())
    }

    /// Raises a sequence above `id`, so that [`Catalog::is_past`] is true for it.
    async fn raise_sequence(
        &mut self,
        scope: &mut Self::Scope,
        sequence: &Sequence,
        id: u64,
    ) -> Result<(), Self::Error>;

    /// Raises a sequence above the highest id that is now in `table`.
    async fn raise_to_rows(
        &mut self,
        sequence: &Sequence,
        table: (&str, &[u8]),
    ) -> Result<(), Self::Error>;

    /// Plans a statement that the planner has generated: finds its keyspaces, and calls [`crate::prepare`].
    async fn prepare_inner(&mut self, sql: &[u8]) -> Result<Plan, Self::Error>;

    /// Runs `sql` on the server and in the schema of `part`.
    async fn query(&mut self, part: Option<&Part>, sql: Vec<u8>) -> Result<Rows, Self::Error>;

    /// Like `query`, for a result of any size. `take` gets each row of `width` values. Returns the number of warnings.
    async fn stream(
        &mut self,
        part: Option<&Part>,
        sql: Vec<u8>,
        _width: usize,
        take: impl FnMut(&Row),
    ) -> Result<u16, Self::Error> {
        let result = self.query(part, sql).await?;
        result.rows.iter().for_each(take);
        Ok(result.warnings)
    }

    /// Like `query`, but returns only the column definitions.
    async fn describe(
        &mut self,
        part: Option<&Part>,
        sql: Vec<u8>,
    ) -> Result<Vec<ResultColumn>, Self::Error> {
        Ok(self.query(part, sql).await?.columns)
    }

    /// Runs a write on the server and in the schema of `part`.
    async fn write(&mut self, part: Option<&Part>, sql: Vec<u8>) -> Result<Changes, Self::Error>;

    /// Runs the first of these writes, or several of the first if it can send them together. Stops at the first error.
    async fn write_some(&mut self, parts: &[&Part]) -> Result<Vec<Changes>, Self::Error> {
        let first = parts.first().ok_or(Refusal::Confused)?;
        let changes = self.write(Some(first), first.text.bytes.clone()).await?;
        Ok(vec![changes])
    }

    /// Runs the queries for rows that other servers need, concurrently if it can. `take` gets each row and query index.
    /// `then` are the parts that will run next, if they are known.
    async fn fetch(
        &mut self,
        fetches: &[Fetch],
        then: &[Part],
        take: impl FnMut(usize, &Row) -> Result<(), Refusal>,
    ) -> Result<(), Self::Error>;

    /// Fails if the server of `part` would alter the values of the fetched rows that are about to be sent to it.
    async fn check_receiver(
        &mut self,
        _part: &Part,
        _fetches: &[Fetch],
    ) -> Result<(), Self::Error> {
        Ok(())
    }

    /// Begins a transaction for the statement, unless one is open. `first` is its first query, if that is known.
    async fn begin(&mut self, first: Option<&Part>) -> Result<(), Self::Error>;

    /// Makes the statement's further reads use one snapshot on each server. This needs a transaction, which the caller
    /// ends after the last row. `first` is the part that runs next.
    async fn begin_snapshot(&mut self, first: Option<&Part>) -> Result<(), Self::Error>;

    /// Runs `write` in the open transaction, and undoes it if it fails. Calls within `write` have a greater `depth`.
    async fn or_nothing(
        &mut self,
        depth: u8,
        write: impl AsyncFnOnce(&mut Self) -> Result<Changes, Self::Error>,
    ) -> Result<Changes, Self::Error>;

    fn is_autocommit(&self) -> bool;

    /// Whether a new vschema would arrive now.
    fn hears_of_vschemas(&self) -> bool {
        true
    }

    /// Whether the client counts the rows that an UPDATE matches as affected, and not only those that it changes.
    fn counts_matched_rows(&self) -> bool {
        false
    }

    /// Chooses the transaction that the next statements use, and returns the previous choice.
    fn set_lookups(&mut self, lookups: Lookups) -> Lookups;

    /// Fails unless each server that has answered [`Lookups::Uncommitted`] is still its replica set's primary. A replaced
    /// one lacks the newest rows. A server on which the transaction has written proves that by its commit.
    async fn confirm_primaries(&mut self) -> Result<(), Self::Error>;

    /// Like `confirm_primaries`, for the servers of the transaction itself, at its commit.
    fn rely_on_locks(&mut self);

    /// Makes the statement fail with [`Refusal::RowsMoved`] if such rows arrive before it ends.
    async fn watch_moves(&mut self, rows: &MovingRows) -> Result<(), Self::Error>;
    /// Makes the transaction tell those who watch these rows, when it commits.
    fn note_moves(&mut self, rows: &MovingRows);
    /// The lookup rows that are to be deleted after the commit.
    fn leftovers(&mut self) -> &mut Leftovers;

    /// Fails if the statement was killed or has run out of time.
    fn check_interrupt(&self) -> Result<(), Self::Error>;
}
