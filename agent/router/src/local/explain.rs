//! Plain VEXPLAIN: shows how the router would route a statement now, and why. It queries no server.

use vt_wire::result_set::Column;

use super::LocalReply;
use crate::analysis::{Analysis, analyse};
use crate::backend::reads::{awaited, may_go_to_primary, role_for};
use crate::backend::route::{Resolution, resolve};
use crate::backend::{Request, Worker};
use crate::state::{Role, State};

type Facts = Vec<(&'static str, String)>;

pub(super) fn explain(worker: &Worker, state: &mut State, sql: &[u8]) -> LocalReply {
    let facts = match analyse(sql, &state.common.lex) {
        Ok(analysis) => facts(worker, state, analysis),
        Err(error) => vec![("plan", format!("refuse: {error}"))],
    };
    let rows = facts
        .into_iter()
        .map(|(name, value)| vec![Some(name.into()), Some(value.into_bytes())])
        .collect();
    let columns = vec![Column::text(b"Property"), Column::text(b"Value")];
    LocalReply::rows(columns, rows)
}

fn facts(worker: &Worker, state: &mut State, analysis: Analysis) -> Facts {
    let mut facts = vec![("plan", analysis.plan.to_string())];
    if analysis.is_local() {
        facts.push(("answered by", "this router".to_owned()));
        return facts;
    }
    let catalog = worker.catalog_for(state, &analysis.schemas, analysis.is_planned);
    let mut request = Request::new(Vec::new(), vt_wire::scanner::Answer::Results);
    request.is_read_only = analysis.is_read_only;
    request.traits = analysis.traits;
    request.visibility = analysis.visibility;
    request.schemas = analysis.schemas;
    request.ends_transaction = analysis.ends_transaction;
    let declared = state.role();
    let role = role_for(state, &request, declared, false);
    facts.push(("target", target(declared, role)));
    let mut written = None;
    match resolve(worker, state, &request, false) {
        // For a sharded statement, do not show the session's own server: the planner chooses the shards.
        Resolution::Ready(_) if catalog.is_some() => {
            let advice =
                "use VEXPLAIN PLAN for their SQL, or VEXPLAIN QUERIES for their rows and times";
            facts.push(("shards", advice.to_owned()));
        }
        Resolution::Ready(place) => {
            written = awaited(state, &request, &place);
            facts.push(("replica set", place.replica_set.to_string()));
            let endpoint = place.endpoint();
            facts.push(("server", format!("{}:{}", endpoint.host, endpoint.port)));
            if let Some(schema) = &place.schema {
                facts.push(("schema there", schema.to_string()));
            }
            if place.is_slowed {
                let why = "its turn: writes are throttled before a switchover";
                facts.push(("waits for", why.to_owned()));
            }
        }
        Resolution::Wait { replica_set, .. } => {
            facts.push(("replica set", replica_set));
            facts.push(("waits for", format!("an available {}", role.name())));
        }
        Resolution::Refuse(error) => facts.push(("refused", error.to_string())),
    }
    let wait = state.common.variables.read_wait(&worker.reads);
    if let Some(written) = written
        && !wait.is_zero()
    {
        let then = if may_go_to_primary(state, &request) {
            "the primary answers"
        } else {
            "error 9011"
        };
        let (written, limit_ms) = (written.text(), wait.as_millis());
        facts.push((
            "waits for",
            format!("{written} for {limit_ms} ms, then {then}"),
        ));
    }
    facts.push(("connection", kept(state)));
    if !request.traits.is_empty() {
        facts.push(("traits", request.traits.to_string()));
    }
    facts
}

fn target(declared: Role, role: Role) -> String {
    if declared == role {
        role.name().to_owned()
    } else {
        format!("{} (of {})", role.name(), declared.name())
    }
}

/// Why the session's next statement needs the connection of the last one.
fn kept(state: &State) -> String {
    let reasons: Vec<_> = state.kept_for().reasons().collect();
    match reasons[..] {
        [] => "any pooled connection".to_owned(),
        _ => format!("kept for {}", reasons.join(", ")),
    }
}
