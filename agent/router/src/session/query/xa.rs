//! Keeps a user's XA statements apart from the transactions of other users, and from the branches of atomic commits.
//! A transaction manager would roll back a prepared transaction that it does not know.

use std::rc::Rc;

use vt_proto::atomic_commit::FORMAT;
use vt_sql::{Kind, LexOptions, Statement, Traits, statements};
use vt_wire::Reader;
use vt_wire::packet::put_packet;

use crate::analysis::Analysis;
use crate::backend::own_account::{OwnAccount, if_table_exists, rows_of};
use crate::backend::renamed::packets;
use crate::backend::sink::Goal;
use crate::backend::{Failure, Request, Target, internal, settle};
use crate::error::{CommitError, RouterError};
use crate::observe::metrics::QueryKind;
use crate::rights::xa::{Key, OwnerRow, has_reserved_format, select_owners};
use crate::session::{End, Session};
use crate::state::{Database, Role, Xa};

/// An XA statement that is alone in its text.
pub(super) struct XaStatement {
    traits: Traits,
    key: Option<Key>,
}

impl XaStatement {
    pub(super) fn of(statement: &Statement, sql: &[u8], options: &LexOptions) -> Option<Box<Self>> {
        (statement.kind == Kind::Xa).then(|| {
            Box::new(Self {
                traits: statement.traits,
                key: Key::of_statement(sql, options),
            })
        })
    }
}

/// `None`: the packet is no row of XA RECOVER.
fn fields(payload: &[u8]) -> Option<[&[u8]; 4]> {
    let mut reader = Reader::new(payload);
    let mut next = || reader.lenenc_bytes().ok();
    let fields = [next()?, next()?, next()?, next()?];
    let is_number = !fields[0].is_empty() && fields[0].iter().all(u8::is_ascii_digit);
    is_number.then_some(fields)
}

impl Session {
    pub(super) fn admit_xa(&self, analysis: &Analysis, sql: &[u8]) -> Result<(), RouterError> {
        let lex = &self.state.lex;
        if has_reserved_format(sql, lex) {
            return Err(CommitError::ReservedFormat.into());
        }
        // A text with an upload is sent as a whole, so the owner could not be checked.
        let ends = |it: Statement| it.kind == Kind::Xa && it.traits.contains(Traits::XA_OVER);
        if analysis.uploads && !self.is_administrator() && statements(sql, lex).any(ends) {
            return Err(CommitError::XaBesideUpload.into());
        }
        match matches!(self.state.role(), Role::Replica | Role::Rdonly) {
            true => Err(RouterError::XaOnReplica),
            false => Ok(()),
        }
    }

    pub(super) async fn run_xa(
        &mut self,
        statement: Box<XaStatement>,
        mut request: Request,
        sequence: u8,
        kind: QueryKind,
    ) -> Result<(), End> {
        // A session without a keyspace means the replica set of its connection.
        let target = request.target.clone().or(self.state.lease_target());
        if !statement.traits.intersects(Traits::OF_XA) {
            request.target = target;
            return self.recover_xa(request, sequence).await;
        }
        let was_open = self.state.pins.xa == Xa::Open && self.state.is_in_transaction();
        // Within an XA transaction, MySQL lets a session end no other.
        if statement.traits.contains(Traits::XA_OVER)
            && !was_open
            && let Err(failure) = self
                .check_owner(statement.key.clone(), &request, target)
                .await
        {
            return self.answer_failure(failure, sequence).await;
        }
        let starts = statement.traits.contains(Traits::XA) && !was_open;
        let Some(key) = statement.key.filter(|_| starts) else {
            return self.carry_out(request, sequence, kind).await;
        };
        match self.start_xa(&key, &mut request, kind).await {
            Ok(answer) => Ok(self.write(&answer).await?),
            Err(failure) => self.answer_failure(failure, sequence).await,
        }
    }

    /// Holds the server's answer back until the transaction has its owner.
    async fn start_xa(
        &mut self,
        key: &Key,
        request: &mut Request,
        kind: QueryKind,
    ) -> Result<Vec<u8>, Failure> {
        let mut answer = Vec::new();
        self.executor()
            .run(request, kind, Goal::Kept(&mut answer))
            .await?;
        let is_open = self.state.pins.xa == Xa::Open && self.state.is_in_transaction();
        if is_open && let Err(failure) = self.record_owner(key).await {
            self.transaction
                .roll_back_with_error(&self.worker, &mut self.state);
            return Err(failure);
        }
        Ok(answer)
    }

    async fn record_owner(&mut self, key: &Key) -> Result<(), Failure> {
        let set = self.state.lease.as_ref().map(|it| &it.place.replica_set);
        let snapshot = self.worker.topology.load();
        // Agents of release 0.3 would take the session for a hanging atomic commit, and end it.
        let is_ready = set
            .and_then(|it| snapshot.replica_set(it))
            .is_some_and(|it| it.has_keyspace_accounts);
        drop(snapshot);
        if !is_ready {
            return Ok(());
        }
        let state = &mut self.state;
        let insert = key.insert_owner(&state.user, state.database_name(), rand::random());
        match internal::run_here(&self.worker, state, insert.as_bytes()).await {
            // It cannot insert, and has nothing to lose.
            Err(error) if error.code() == settle::READ_ONLY_TRANSACTION => Ok(()),
            done => if_table_exists(done.map_err(Failure::from)).map(drop),
        }
    }

    async fn check_owner(
        &mut self,
        key: Option<Key>,
        request: &Request,
        target: Option<Target>,
    ) -> Result<(), Failure> {
        let is_allowed = match key {
            Some(key) => self.of_others(vec![key], target).await?.is_empty(),
            None if self.is_administrator() => true,
            // A server only parses the statement, for its syntax error. It might read an XID that the router cannot.
            None => {
                let sql = request.sql(self.state.capabilities).unwrap_or_default();
                self.executor().check_syntax(sql).await?;
                false
            }
        };
        match is_allowed {
            true => Ok(()),
            false => Err(RouterError::from(CommitError::UnknownXid).into()),
        }
    }

    /// Those of the transactions that this user may neither list nor end.
    async fn of_others(
        &self,
        mut keys: Vec<Key>,
        target: Option<Target>,
    ) -> Result<Vec<Key>, Failure> {
        if keys.is_empty() || self.is_administrator() {
            return Ok(Vec::new());
        }
        let Some(user) = self.known_user() else {
            return Ok(keys);
        };
        let sql = select_owners(&keys);
        let rows = self.owners(&sql, "READ-UNCOMMITTED", &target).await?;
        let committed = match rows.iter().all(|it| it.allows(user)) {
            true => Vec::new(),
            false => self.owners(&sql, "READ-COMMITTED", &target).await?,
        };
        keys.retain(|it| !it.is_open_to(user, &rows, &committed));
        Ok(keys)
    }

    async fn owners(
        &self,
        sql: &str,
        isolation: &str,
        target: &Option<Target>,
    ) -> Result<Vec<OwnerRow>, Failure> {
        let (worker, process) = (&*self.worker, &self.state.process);
        let mut state = OwnAccount { worker, process }.session();
        state.settings = Rc::new([("transaction_isolation".into(), isolation.into())].into());
        state.database.clone_from(&self.state.database);
        if let Some(Database::Keyspace { role, .. } | Database::Shard { role, .. }) =
            &mut state.database
        {
            *role = Role::Primary;
        }
        let answer = internal::run_at(worker.side(), &mut state, sql.as_bytes(), target.clone());
        let answer = Box::pin(answer).await;
        settle::release(worker.side(), &mut state);
        let Some(answer) = if_table_exists(answer)? else {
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

    /// Users' accounts cannot list prepared transactions, so the router's does.
    async fn recover_xa(&mut self, mut request: Request, sequence: u8) -> Result<(), End> {
        match self.list_prepared(&mut request, sequence).await {
            Ok(answer) => Ok(self.write(&answer).await?),
            Err(failure) => self.answer_failure(failure, sequence).await,
        }
    }

    async fn list_prepared(
        &self,
        request: &mut Request,
        mut sequence: u8,
    ) -> Result<Vec<u8>, Failure> {
        let mut state = self.state.fork();
        (state.user, state.account) = (String::new(), None);
        // The numbers in the rows are read here, and these character sets have other digits than ASCII.
        let is_wide = |it: &Vec<u8>| {
            let name = it.to_ascii_lowercase();
            ["ucs2", "utf16", "utf32"]
                .iter()
                .any(|it| name.starts_with(it.as_bytes()))
        };
        let settings = Rc::make_mut(&mut state.settings);
        if let Some(results) = settings
            .get_mut(&b"character_set_results"[..])
            .filter(|it| is_wide(it))
        {
            *results = "utf8mb4".into();
        }
        let (side, target) = (self.worker.side(), request.target.clone());
        let done = internal::run(side, &mut state, request).await;
        settle::release(side, &mut state);
        let answer = done?;
        let keys = packets(&answer).filter_map(|(_, payload)| Key::of_row(fields(payload)?));
        let hidden = self.of_others(keys.collect(), target).await?;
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
