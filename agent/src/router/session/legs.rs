//! A session at several replica sets: one connection and one transaction at each. The first of them is the session's own state. The others
//! follow it, and their transactions end with its own; see `commit`.

use std::rc::Rc;

use vt_proto::ids::ReplicaSetName;
use vt_wire::error_code::{self, ErrorCode};
use vt_wire::packet::{HEADER_LENGTH, put_packet};
use vt_wire::response::ErrPacket;
use vt_wire::scanner::{Answer, Summary};
use vt_wire::{Capabilities, ServerStatus};

use super::analysis::analyse;
use super::{End, Session, lookups};
use crate::router::error::RouterError;
use crate::router::executor::sink::{Goal, Sink};
use crate::router::executor::{
    Failure, PreparedUse, Request, Savepoint, Target, Worker, settle, single,
};
use crate::router::metrics::QueryKind;
use crate::router::renamed::packets;
use crate::router::shards::{Names, Origins};
use crate::router::state::{Broken, State, Xa};
use vt_planner::Traits;
use vt_planner::sharding::Leftovers;

pub(super) const COM_QUERY: u8 = 3;
const NO_SUCH_SAVEPOINT: ErrorCode = 1305;

/// The parts of a session beside its own state.
#[derive(Default)]
pub(super) struct Legs {
    pub(super) others: Vec<Leg>,
    /// SET TRANSACTION, as it was sent for the transaction that is open: the others are to begin alike.
    opening: Option<Vec<u8>>,
    /// Names in errors of this command that its client knows otherwise.
    pub(super) names: Option<Rc<Names>>,
    /// Of the columns that this command answers with.
    pub(super) origins: Option<Origins>,
    /// The transaction that is open is the router's own, for one statement.
    pub(super) has_own: bool,
    /// The leg that answered last, if it was one of these: there is known what a statement asks about the one before it.
    pub(super) last: Option<usize>,
    /// Where the last statement was sent by its plan.
    pub(super) aimed: Option<Target>,
    /// Where the open transaction has written, with `transaction_mode = 'single'`.
    pub(super) writer: Option<ReplicaSetName>,
    /// What is sent now concerns the table of a consistent lookup.
    pub(super) is_ahead: bool,
    pub(super) leftovers: Option<Box<Leftovers>>,
}

pub(super) struct Leg {
    pub replica_set: Rc<ReplicaSetName>,
    /// It is for consistent lookups, beside whatever else is open at its replica set.
    pub is_ahead: bool,
    pub state: State,
}

impl Legs {
    pub(super) fn is_empty(&self) -> bool {
        self.others.is_empty()
    }
}

impl Session {
    /// The leg that carries a request out. None: the session's own state.
    pub(super) fn leg_for(&mut self, request: &Request) -> Option<usize> {
        let last = self.legs.last.take();
        if request.traits.contains(Traits::NEXT_TRANSACTION) {
            self.legs.opening = text_of(&request.wire, self.state.capabilities);
        }
        let main = &self.state;
        let Some(target) = &request.target else {
            let asks_back = request.traits.intersects(Traits::ASKS_BACK);
            return last.filter(|_| asks_back);
        };
        if self.goes_ahead() {
            return Some(self.leg_at(target));
        }
        let is_it = |leg: &Leg| leg.replica_set == target.replica_set && !leg.is_ahead;
        let known = self.legs.others.iter().position(is_it);
        let is_open = |index: &usize| self.legs.others[*index].state.is_in_transaction();
        if known.as_ref().is_some_and(is_open) {
            return known;
        }
        let lease = main.lease.as_ref().filter(|_| main.is_bound())?;
        // A transaction with a name is one of one server, and what only its connection knows, another does not.
        let is_elsewhere = lease.place.replica_set != *target.replica_set
            && main.pins.xa == Xa::None
            && !(main.pins.state && request.traits.intersects(Traits::READS_USER_VARIABLE));
        if !is_elsewhere {
            return None;
        }
        Some(self.leg_at(target))
    }

    /// A transaction with a name is one of one server, lookups included.
    fn goes_ahead(&self) -> bool {
        self.legs.is_ahead && self.state.is_in_transaction() && self.state.pins.xa == Xa::None
    }

    /// The leg at that replica set, made if there is none.
    pub(super) fn leg_at(&mut self, target: &Target) -> usize {
        let is_ahead = self.goes_ahead();
        let others = &mut self.legs.others;
        let known = others
            .iter()
            .position(|leg| leg.replica_set == target.replica_set && leg.is_ahead == is_ahead);
        known.unwrap_or_else(|| {
            others.push(Leg {
                replica_set: Rc::clone(&target.replica_set),
                is_ahead,
                state: self.state.leg(),
            });
            others.len() - 1
        })
    }

    /// Gives a leg what it needs of the session for a request. The caller takes the prepared statement back.
    pub(super) fn equip(&mut self, index: usize, request: &Request) {
        let leg = &mut self.legs.others[index].state;
        leg.follow(&self.state);
        let prepared = request.prepared.map(PreparedUse::id);
        leg.statements
            .extend(prepared.and_then(|id| self.state.statements.remove_entry(&id)));
    }

    /// The texts that begin the open transaction at one more replica set.
    pub(super) fn beginning(&self) -> Vec<Vec<u8>> {
        if !self.state.is_in_transaction() {
            return Vec::new();
        }
        if self.goes_ahead() {
            return lookups::BEGINNING.map(<[u8]>::to_vec).into();
        }
        let begin: &[u8] = match self
            .state
            .status
            .contains(ServerStatus::IN_TRANSACTION_READONLY)
        {
            true => b"START TRANSACTION READ ONLY",
            false => b"START TRANSACTION",
        };
        self.legs
            .opening
            .iter()
            .cloned()
            .chain(self.start.statements(begin))
            .collect()
    }

    /// Carries a request out at another replica set, within the session's transaction.
    pub(super) async fn run_on_leg(
        &mut self,
        index: usize,
        request: &mut Request,
        goal: Goal<'_>,
    ) -> Result<Summary, Failure> {
        self.equip(index, request);
        let beginning = self.beginning();
        let mut sink = goal.sink(&mut self.client);
        let leg = &mut self.legs.others[index];
        let joined = join(&self.worker, &mut leg.state, request, &beginning).await;
        let result = match joined {
            Ok(()) => single::run(&self.worker, &mut leg.state, &mut sink, request).await,
            Err(failure) => Err(failure),
        };
        let prepared = std::mem::take(&mut self.legs.others[index].state.statements);
        self.state.statements.extend(prepared);
        self.legs.last = Some(index);
        // What the session's own connection counted is not what came last.
        self.state.answered += 1;
        result
    }

    /// A transaction is whole: where one part of it is gone, the others go as well.
    pub(super) async fn after_one(&mut self, result: &Result<Summary, Failure>) {
        let mut legs = self.legs.others.iter_mut();
        if let Some(broken) = legs.find_map(|leg| leg.state.broken.take()) {
            settle::release(&self.worker, &mut self.state);
            self.state.end_transaction(broken);
        }
        if self.state.broken.is_some() {
            self.release_legs();
            return;
        }
        let error = result.as_ref().ok().and_then(|summary| summary.error);
        if error == Some(error_code::LOCK_DEADLOCK) {
            // One server has rolled back its part. Where it is this one, there is nothing left to roll back.
            let mut answer = Vec::new();
            let _ = control(&self.worker, &mut self.state, b"ROLLBACK", &mut answer).await;
            self.release_legs();
        }
    }

    /// Ends what is open at other replica sets, and lets go of their connections.
    pub(super) fn release_legs(&mut self) {
        for mut leg in self.legs.others.drain(..) {
            settle::release(&self.worker, &mut leg.state);
        }
        self.legs.last = None;
        self.legs.leftovers = None;
    }

    /// Between two commands: whoever has nothing open, and nothing that may be asked for, is needed no more.
    pub(super) fn tidy_legs(&mut self) {
        self.legs.names = None;
        self.legs.origins = None;
        if !self.state.is_in_transaction() && !self.state.pins.next_transaction {
            self.legs.opening = None;
            self.legs.leftovers = None;
        }
        if self.legs.is_empty() {
            return;
        }
        let last = self.legs.last;
        let all = std::mem::take(&mut self.legs.others);
        for (index, mut leg) in all.into_iter().enumerate() {
            if leg.state.is_in_transaction() || last == Some(index) {
                if last == Some(index) {
                    self.legs.last = Some(self.legs.others.len());
                }
                self.legs.others.push(leg);
            } else {
                settle::release(&self.worker, &mut leg.state);
            }
        }
        if self.legs.is_empty() {
            self.legs.last = None;
        }
    }

    /// Savepoints are set, released and gone back to everywhere.
    pub(super) async fn savepoint_on_legs(
        &mut self,
        mut request: Request,
        what: Savepoint,
        sequence: u8,
    ) -> Result<(), End> {
        let text = text_of(&request.wire, self.state.capabilities).unwrap_or_default();
        request.target = self.state.lease_target();
        let mut answer = Vec::new();
        let result = self
            .run(
                &mut request,
                QueryKind::transaction,
                Goal::Kept(&mut answer),
            )
            .await;
        let summary = match result {
            Ok(summary) => summary,
            Err(failure) => return self.answer_failure(failure, sequence).await,
        };
        if summary.error.is_none()
            && let Err(error) = self.mark_legs(&text, what).await
        {
            return self.reply_error(&error, sequence).await;
        }
        Ok(self.write(&answer).await?)
    }

    /// The same savepoint at the other replica sets.
    pub(super) async fn mark_legs(
        &mut self,
        text: &[u8],
        what: Savepoint,
    ) -> Result<(), RouterError> {
        for mut leg in std::mem::take(&mut self.legs.others) {
            if !leg.state.is_in_transaction() {
                settle::release(&self.worker, &mut leg.state);
                continue;
            }
            let mut answer = Vec::new();
            let done = control(&self.worker, &mut leg.state, text, &mut answer).await;
            match (done, what) {
                // It was begun after the savepoint: nothing of it stays.
                (Err(error), Savepoint::RollBack) if error.code() == NO_SUCH_SAVEPOINT => {
                    settle::release(&self.worker, &mut leg.state)
                }
                // What it did before the savepoint is lost, or can no longer be told from what came later.
                (Err(error), _) if error.code() != NO_SUCH_SAVEPOINT => {
                    let replica_set = leg.replica_set.to_string();
                    settle::release(&self.worker, &mut leg.state);
                    settle::release(&self.worker, &mut self.state);
                    self.state.end_transaction(Broken::Replaced { replica_set });
                }
                _ => self.legs.others.push(leg),
            }
        }
        self.legs.last = None;
        let Some(error) = self.state.broken_error() else {
            return Ok(());
        };
        self.release_legs();
        Err(error)
    }
}

/// Begins the session's transaction at one more replica set, if one is open.
pub(super) async fn join(
    worker: &Worker,
    state: &mut State,
    request: &Request,
    beginning: &[Vec<u8>],
) -> Result<(), Failure> {
    if state.is_in_transaction() {
        return Ok(());
    }
    for text in beginning {
        control_at(worker, state, text, request.target.clone(), &mut Vec::new()).await?;
    }
    Ok(())
}

/// Carries out a text of the router's own where the leg is.
pub(super) async fn control(
    worker: &Worker,
    state: &mut State,
    text: &[u8],
    answer: &mut Vec<u8>,
) -> Result<(), RouterError> {
    let here = state.lease_target();
    let result = control_at(worker, state, text, here, answer).await;
    result.map_err(|failure| match failure {
        Failure::Answer(error) | Failure::AnswerAfterPart(error, _) => error,
        Failure::Client(error) => RouterError::BackendRefused {
            endpoint: "the server".to_owned(),
            reason: error.to_string(),
        },
    })
}

pub(super) async fn control_at(
    worker: &Worker,
    state: &mut State,
    text: &[u8],
    target: Option<Target>,
    answer: &mut Vec<u8>,
) -> Result<(), Failure> {
    let mut request = request(text, state)?;
    request.target = target;
    let mut sink = Sink::Kept(answer);
    let summary = single::run(worker, state, &mut sink, &mut request).await?;
    match summary.error {
        None => Ok(()),
        Some(code) => Err(refused(answer, code).into()),
    }
}

/// A server's error, out of the answer that was kept.
pub(super) fn refused(answer: &[u8], code: ErrorCode) -> RouterError {
    // Column definitions and rows may stand before it.
    let (_, payload) = packets(answer).last().unwrap_or_default();
    match ErrPacket::parse(payload) {
        Ok(error) => error.into(),
        Err(_) => RouterError::OfServer {
            code,
            sql_state: *b"HY000",
            message: format!("error {code}"),
        },
    }
}

/// A command of the router's own for a session, as its client would send it.
pub(super) fn request(text: &[u8], state: &State) -> Result<Request, RouterError> {
    let analysis = analyse(text, &state.lex)?;
    let mut payload = vec![COM_QUERY];
    if state.capabilities.contains(Capabilities::QUERY_ATTRIBUTES) {
        // No attributes, in one set.
        payload.extend([0, 1]);
    }
    payload.extend_from_slice(text);
    let mut wire = Vec::with_capacity(payload.len() + HEADER_LENGTH);
    put_packet(&mut wire, 0, &payload);
    let mut request = Request::new(wire, Answer::Results);
    request.is_read_only = analysis.is_read_only;
    request.traits = analysis.traits;
    request.untracked = analysis.untracked;
    request.sight = analysis.sight;
    request.schemas = analysis.schemas;
    request.ends_transaction = analysis.ends_transaction;
    request.savepoint = super::query::savepoint(&analysis.first.kind);
    request.only_ends = analysis.ends_transaction.is_some();
    Ok(request)
}

/// The text of a COM_QUERY that has no attributes.
fn text_of(wire: &[u8], capabilities: Capabilities) -> Option<Vec<u8>> {
    let payload = wire.get(HEADER_LENGTH..)?;
    match vt_wire::command::Command::parse(payload, capabilities).ok()? {
        vt_wire::command::Command::Query(text) => Some(text.to_vec()),
        _ => None,
    }
}
