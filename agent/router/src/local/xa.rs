//! Keeps a user's XA statements apart from the transactions of other users, and from the branches of atomic commits.
//! A transaction manager would roll back a prepared transaction that it does not know.

use std::rc::Rc;

use vt_proto::atomic_commit::FORMAT;
use vt_sql::{Kind, LexOptions, Statement, Traits};
use vt_wire::PayloadReader;
use vt_wire::packet::put_packet;

use crate::backend::own_account::{OwnAccount, if_table_exists, rows_of};
use crate::backend::renamed::packets;
use crate::backend::{Failure, Request, Target, Worker, internal, settle};
use crate::error::{CommitError, RouterError};
use crate::execute::Executor;
use crate::observe::metrics::QueryKind;
use crate::rights::xa::{Key, OwnerRow, select_owners};
use crate::state::{Database, Role, State, Xa};

/// An XA statement that is the only statement of its query.
pub struct XaStatement {
    traits: Traits,
    key: Option<Key>,
}

impl XaStatement {
    pub fn of(statement: &Statement, sql: &[u8], options: &LexOptions) -> Option<Box<Self>> {
        (statement.kind == Kind::Xa).then(|| {
            Box::new(Self {
                traits: statement.traits,
                key: Key::of_statement(sql, options),
            })
        })
    }

    /// Checks or runs the XA statement. Returns the response, or `None` if it can be forwarded to its server as usual.
    pub async fn run(
        self,
        executor: &mut Executor<'_>,
        request: &mut Request,
        kind: QueryKind,
        sequence: u8,
    ) -> Result<Option<Vec<u8>>, Failure> {
        let (worker, state) = (executor.worker, &*executor.state);
        // A session without a keyspace uses the replica set of its connection.
        let target = request.target.clone().or(state.lease_target());
        let prepared = PreparedTransactions {
            worker,
            state,
            target,
        };
        if !self.traits.intersects(Traits::OF_XA) {
            return prepared.list_prepared(request, sequence).await.map(Some);
        }
        // Within an XA transaction, MySQL does not let a session end another one, so no check is needed.
        if is_open(state) {
            return Ok(None);
        }
        let ends = self.traits.contains(Traits::XA_OVER) && !state.is_administrator();
        let is_allowed = match self.key {
            Some(key) if self.traits.contains(Traits::XA) => {
                return start(executor, &key, request, kind).await.map(Some);
            }
            // Refuse an XID that the router cannot parse: with no owner recorded, any writer could end the transaction.
            None if self.traits.contains(Traits::XA) && !state.is_administrator() => {
                let sql = request.sql(state.common.capabilities).unwrap_or_default();
                executor.check_syntax(sql).await?;
                return Err(RouterError::from(CommitError::UnreadableXid).into());
            }
            _ if !ends => true,
            Some(key) => prepared.of_others(vec![key]).await?.is_empty(),
            // Only check the syntax, never run it: MySQL might accept an XID that the router cannot read.
            None => {
                let sql = request.sql(state.common.capabilities).unwrap_or_default();
                executor.check_syntax(sql).await?;
                false
            }
        };
        is_allowed
            .then_some(None)
            .ok_or_else(|| RouterError::from(CommitError::UnknownXid).into())
    }
}

fn is_open(state: &State) -> bool {
    state.pins.xa == Xa::Open && state.is_in_transaction()
}

/// Runs XA START, and records the user as the transaction's owner before returning the response.
async fn start(
    executor: &mut Executor<'_>,
    key: &Key,
    request: &mut Request,
    kind: QueryKind,
) -> Result<Vec<u8>, Failure> {
    let (_, answer) = executor.run_kept(request, kind).await?;
    let (worker, state) = (executor.worker, &mut *executor.state);
    if is_open(state)
        && let Err(failure) = record_owner(worker, state, key).await
    {
        executor.transaction.roll_back_with_error(worker, state);
        return Err(failure);
    }
    Ok(answer)
}

/// The four fields of an XA RECOVER row. `None` if the packet is not such a row.
fn fields(payload: &[u8]) -> Option<[&[u8]; 4]> {
    let mut reader = PayloadReader::new(payload);
    let mut next = || reader.lenenc_bytes().ok();
    let fields = [next()?, next()?, next()?, next()?];
    let is_number = !fields[0].is_empty() && fields[0].iter().all(u8::is_ascii_digit);
    is_number.then_some(fields)
}

/// The prepared transactions of one replica set, as one session may see them.
struct PreparedTransactions<'a> {
    worker: &'a Worker,
    state: &'a State,
    target: Option<Target>,
}

impl PreparedTransactions<'_> {
    /// Returns those of `keys` whose transactions this user may neither list nor end.
    async fn of_others(&self, mut keys: Vec<Key>) -> Result<Vec<Key>, Failure> {
        if keys.is_empty() || self.state.is_administrator() {
            return Ok(Vec::new());
        }
        let Some(user) = self.state.known_user() else {
            return Ok(keys);
        };
        let sql = select_owners(&keys);
        let rows = self.owners(&sql, "READ-UNCOMMITTED").await?;
        let committed = if rows.iter().all(|it| it.allows(user)) {
            Vec::new()
        } else {
            self.owners(&sql, "READ-COMMITTED").await?
        };
        keys.retain(|it| !it.is_open_to(user, &rows, &committed));
        Ok(keys)
    }

    async fn owners(&self, sql: &str, isolation: &str) -> Result<Vec<OwnerRow>, Failure> {
        let mut state = OwnAccount::of(self.worker, self.state).session();
        let common = &mut state.common;
        common.settings = Rc::new([("transaction_isolation".into(), isolation.into())].into());
        common.database = self.state.database().cloned();
        if let Some(Database::Keyspace { role, .. } | Database::Shard { role, .. }) =
            &mut common.database
        {
            *role = Role::Primary;
        }
        let mut request = internal::request(sql.as_bytes(), &state)?;
        request.target.clone_from(&self.target);
        let answer = internal::run_once(self.worker.side(), &mut state, &mut request).await;
        let Some((_, answer)) = if_table_exists(answer)? else {
            return Ok(Vec::new());
        };
        let text = |field: Option<&Option<Vec<u8>>>| {
            String::from_utf8_lossy(field.and_then(Option::as_deref).unwrap_or_default())
                .into_owned()
        };
        Ok(Vec::from_iter(rows_of(&answer)?.iter().map(|it| {
            OwnerRow {
                id: text(it.first()),
                participants: text(it.get(1)),
            }
        })))
    }

    /// Answers XA RECOVER with the routers' account, because users' accounts cannot list prepared transactions.
    async fn list_prepared(
        &self,
        request: &mut Request,
        mut sequence: u8,
    ) -> Result<Vec<u8>, Failure> {
        let mut state = self.state.fork();
        (state.user, state.common.account) = (String::new(), None);
        // The router parses numbers from the rows, and these character sets do not encode digits as ASCII.
        let is_wide = |it: &Vec<u8>| {
            let name = it.to_ascii_lowercase();
            ["ucs2", "utf16", "utf32"]
                .iter()
                .any(|it| name.starts_with(it.as_bytes()))
        };
        let settings = Rc::make_mut(&mut state.common.settings);
        if let Some(results) = settings
            .get_mut(&b"character_set_results"[..])
            .filter(|it| is_wide(it))
        {
            *results = "utf8mb4".into();
        }
        request.target.clone_from(&self.target);
        let (_, answer) = internal::run_once(self.worker.side(), &mut state, request).await?;
        let keys = packets(&answer).filter_map(|(_, payload)| Key::of_row(fields(payload)?));
        let hidden = self.of_others(keys.collect()).await?;
        let (format, mut out) = (FORMAT.to_string(), Vec::new());
        let is_hidden = |row: [&[u8]; 4]| {
            row[0] == format.as_bytes() || Key::of_row(row).is_none_or(|it| hidden.contains(&it))
        };
        for (_, payload) in packets(&answer) {
            if !fields(payload).is_some_and(is_hidden) {
                sequence = put_packet(&mut out, sequence, payload);
            }
        }
        Ok(out)
    }
}

async fn record_owner(worker: &Worker, state: &mut State, key: &Key) -> Result<(), Failure> {
    let insert = key.insert_owner(&state.user, state.database_name(), rand::random());
    match internal::run_here(worker, state, insert.as_bytes()).await {
        // A read-only transaction cannot insert an owner row, and has no writes to protect.
        Err(error) if error.code() == settle::READ_ONLY_TRANSACTION => Ok(()),
        done => if_table_exists(done.map_err(Failure::from)).map(drop),
    }
}
