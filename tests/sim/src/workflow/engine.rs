//! A model of the copy engine. It runs one statement at a time, so that writes and faults can come between any two.

use std::collections::{BTreeSet, VecDeque};

use vt_proto::{
    wire::{WorkflowReport, WorkflowStep as Step},
    workflow::{Phase, Workflow},
};
use vt_workflow::{Side, Start, resume};

use super::Sabotage;
use super::server::{KEYS, Key, Row, Rows, Server, State, shard_of};

const CHUNK_KEYS: Key = 3;
const LOCK_TIME_MAX_MS: u64 = 400;

#[derive(Clone, Debug)]
enum Statement {
    /// Chooses the next statements in a new session.
    Connect,
    /// Chooses the next statements within the current session.
    Work,
    Create(String, Option<Rows>),
    Drop(String),
    Save(State),
    /// Begins a transaction that deletes changed rows from the copies. `true`: it also copies the next chunk.
    ReadLog(bool),
    /// Reads the sharding keys. The rows may change before they are inserted.
    ChooseShards,
    Insert,
    Commit,
    Lock {
        since_ms: u64,
    },
    Rename,
    Unlock,
    NoteSwitch,
    Cleaned,
    WaitForOrder,
}

/// What the engine's open transaction has written.
#[derive(Debug, Default)]
struct Transaction {
    state: State,
    copies: Vec<Rows>,
    keys: BTreeSet<Key>,
    shards: Vec<(Key, usize)>,
    has_duplicate: bool,
}

#[derive(Debug)]
pub struct Engine {
    pub report: WorkflowReport,
    /// The last statement has committed copied rows.
    pub has_committed: bool,
    statements: VecDeque<Statement>,
    transaction: Transaction,
    attempted: u64,
    sabotage: Option<Sabotage>,
}

impl Engine {
    pub fn new(sabotage: Option<Sabotage>) -> Self {
        Self {
            report: WorkflowReport::default(),
            has_committed: false,
            statements: VecDeque::new(),
            transaction: Transaction::default(),
            attempted: 0,
            sabotage,
        }
    }

    /// Runs the next statement. Returns whether it was the RENAME TABLE that switches the tables.
    pub fn step(&mut self, server: &mut Server, order: &Workflow, now_ms: u64) -> bool {
        let statement = self.statements.pop_front().unwrap_or(Statement::Connect);
        let is_switch = matches!(statement, Statement::Rename);
        self.has_committed = false;
        match statement {
            Statement::Connect => self.connect(server, order),
            Statement::Work => self.work(server, order, now_ms),
            Statement::Create(schema, table) => drop(server.schemas.entry(schema).or_insert(table)),
            Statement::Drop(schema) => {
                server.state.take_if(|_| schema == server.places.control());
                server.schemas.remove(&schema);
            }
            Statement::Save(state) => server.state = Some(state),
            Statement::ReadLog(with_chunk) => self.read_log(server, with_chunk),
            Statement::ChooseShards => {
                let ((mut sources, targets), own) = (server.direction(), &mut self.transaction);
                if self.sabotage == Some(Sabotage::ReadsFirstShardOnly) {
                    sources.truncate(1);
                }
                let shard = |key: &Key| {
                    Some((*key, shard_of(&server.find(&sources, *key)?, targets.len())))
                };
                own.shards = own.keys.iter().filter_map(shard).collect();
            }
            Statement::Insert => self.insert(server),
            Statement::Commit => self.commit(server),
            Statement::Lock { since_ms } => self.lock(server, since_ms, now_ms),
            Statement::Rename => server.rename(),
            Statement::Unlock => server.is_locked = false,
            Statement::NoteSwitch => {
                let switched = server.side() == Side::New;
                server
                    .state
                    .iter_mut()
                    .for_each(|it| it.noted.switched = switched);
                self.report.switched = Some(switched);
            }
            Statement::Cleaned => self.report.set_step(Step::Cleaned),
            Statement::WaitForOrder if order.order == self.report.order => {
                self.statements.push_back(statement)
            }
            Statement::WaitForOrder => {}
        }
        is_switch
    }

    fn take_order(&mut self, order: &Workflow) {
        if order.order != self.report.order {
            (self.report.id, self.report.order) = (order.id, order.order);
            self.report.switch_failure.clear();
        }
    }

    fn connect(&mut self, server: &Server, order: &Workflow) {
        self.take_order(order);
        let (places, state) = (&server.places, server.state.clone());
        let (mut switched, mut start) =
            resume(order, state.as_ref().map(|it| it.noted), server.side());
        if self.sabotage == Some(Sabotage::CleansByRecord) && order.phase == Phase::Cleaning {
            (switched, start) = (order.switched, Start::Clean);
        }
        if start != Start::NoteSwitch {
            self.report.switched = Some(switched);
        }
        let unused = if switched {
            &places.old_homes
        } else {
            &places.new_homes
        };
        let unused = unused.iter().filter(|_| places.is_sharding()).cloned();
        let drops = [places.parked_old(), places.parked_new(), unused.collect()].concat();
        let drops = drops
            .into_iter()
            .filter(|_| state.is_some())
            .map(Statement::Drop);
        let queue = &mut self.statements;
        match start {
            Start::NoteSwitch => queue.push_back(Statement::NoteSwitch),
            Start::WaitForOrder => queue.push_back(Statement::WaitForOrder),
            Start::Copy => queue.push_back(Statement::Work),
            Start::Clean => {
                self.report.set_step(Step::Cleaning);
                queue.extend(state.clone().map(|mut it| {
                    (it.noted.is_cleaning, it.noted.switched) = (true, switched);
                    Statement::Save(it)
                }));
                queue.extend(drops);
                let drops_control = self.sabotage != Some(Sabotage::KeepsControlSchema);
                queue.extend(drops_control.then(|| Statement::Drop(places.control())));
                queue.extend([Statement::Cleaned, Statement::WaitForOrder]);
            }
            Start::Prepare => {
                self.report.set_step(Step::Preparing);
                queue.extend(drops);
                queue.extend([
                    Statement::Create(places.control(), None),
                    Statement::Save(State::default()),
                ]);
                let side = if places.is_sharding() {
                    Side::OldBesideShards
                } else {
                    Side::Old
                };
                let copies = places.new_schemas(side).into_iter();
                queue.extend(copies.map(|it| Statement::Create(it, Some(Rows::new()))));
                let parked = [places.parked_old(), places.parked_new()].concat();
                queue.extend(parked.into_iter().map(|it| Statement::Create(it, None)));
                let mut prepared = State {
                    position: server.position(server.acknowledged()),
                    ..State::default()
                };
                prepared.noted.is_prepared = true;
                queue.push_back(Statement::Save(prepared));
            }
        }
    }

    fn copy(&mut self, with_chunk: bool) {
        let all = [
            Statement::ReadLog(with_chunk),
            Statement::ChooseShards,
            Statement::Insert,
            Statement::Commit,
        ];
        self.statements.extend(all);
    }

    fn work(&mut self, server: &mut Server, order: &Workflow, now_ms: u64) {
        self.take_order(order);
        let Some(state) = server
            .state
            .as_mut()
            .filter(|_| order.phase != Phase::Cleaning && order.error.is_none())
        else {
            return;
        };
        let is_copied = state.copied_to >= KEYS;
        let is_due = order.phase == Phase::Switching && order.switched == state.noted.switched;
        if is_due && std::mem::replace(&mut self.attempted, order.order) != order.order {
            if is_copied && state.diff > 0 {
                self.copy(false);
                return self
                    .statements
                    .push_back(Statement::Lock { since_ms: now_ms });
            }
            "the copy is not complete".clone_into(&mut self.report.switch_failure);
        }
        self.report.set_step(match is_copied {
            false => Step::Copying,
            true if state.diff != order.diff => Step::Comparing,
            true => Step::Following,
        });
        self.report.diff = state.diff;
        if is_copied {
            // A requested comparison of the tables needs no work: the simulation compares them after each commit.
            state.diff = order.diff;
        }
        self.copy(!is_copied);
        self.statements.push_back(Statement::Work);
    }

    fn read_log(&mut self, server: &Server, with_chunk: bool) {
        let (mut state, (sources, targets)) =
            (server.state.clone().unwrap_or_default(), server.direction());
        let end = match self.sabotage {
            Some(Sabotage::ReadsUnacknowledged) => server.log.len(),
            _ => server.acknowledged(),
        };
        let mut keys = server.changed_keys(state.position.0, end);
        let mut copies = Vec::from_iter(targets.iter().filter_map(|it| server.table(it).cloned()));
        for key in &keys {
            let own = server
                .find(&sources, *key)
                .map(|it| shard_of(&it, targets.len()));
            let own = own.filter(|_| self.sabotage == Some(Sabotage::DeletesFromOneShard));
            for (_, copy) in copies
                .iter_mut()
                .enumerate()
                .filter(|it| own.is_none_or(|own| own == it.0))
            {
                copy.remove(key);
            }
        }
        keys.retain(|it| *it < state.copied_to);
        if with_chunk {
            keys.extend(state.copied_to..state.copied_to + CHUNK_KEYS);
            state.copied_to += CHUNK_KEYS;
        }
        state.position = server.position(end);
        self.transaction = Transaction {
            state,
            copies,
            keys,
            ..Transaction::default()
        };
    }

    fn insert(&mut self, server: &Server) {
        let ((sources, _), own) = (server.direction(), &mut self.transaction);
        for (key, shard) in &own.shards {
            let Some(row) = server.find(&sources, *key) else {
                continue;
            };
            let collides = |it: &Row| it.unique == row.unique;
            own.has_duplicate |= own.copies[*shard].values().any(collides);
            own.copies[*shard].insert(*key, row);
        }
    }

    /// Commits, or rolls back after a duplicate key; the next transaction then reads more of the log.
    fn commit(&mut self, server: &mut Server) {
        let own = std::mem::take(&mut self.transaction);
        if own.has_duplicate {
            assert!(
                !server.is_locked,
                "a duplicate is left although nobody writes"
            );
            return;
        }
        for (schema, rows) in server.direction().1.iter().zip(own.copies) {
            *server.table_mut(schema) = rows;
        }
        (server.state, self.has_committed) = (Some(own.state), true);
    }

    fn lock(&mut self, server: &mut Server, since_ms: u64, now_ms: u64) {
        if !server.has_unacknowledged && now_ms >= server.blocked_until_ms {
            server.is_locked = true;
            if self.sabotage != Some(Sabotage::SkipsLastCatchUp) {
                self.copy(false);
            }
            let unlocks = self.sabotage != Some(Sabotage::KeepsLock);
            self.statements.push_back(Statement::Rename);
            self.statements.extend(unlocks.then_some(Statement::Unlock));
            self.statements.push_back(Statement::NoteSwitch);
        } else if now_ms < since_ms + LOCK_TIME_MAX_MS {
            self.statements.push_back(Statement::Lock { since_ms });
        } else {
            "the tables are in use".clone_into(&mut self.report.switch_failure);
            self.statements.push_back(Statement::Work);
        }
    }
}
