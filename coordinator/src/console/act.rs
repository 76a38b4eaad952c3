//! Carries out a form: each is one call of the admin API.

use std::sync::Arc;

use tonic::{Request, Status};
use vt_proto::{
    backups::MINUTE_MS,
    query_rule::{Action, QueryRule},
    wire::{
        self, PageRequest, admin_server::Admin as _, backups_server::Backups as _,
        on_call_server::OnCall as _,
    },
};
use vt_tls::listen::Peer;

use super::{
    parts::encoded,
    view::{Visitor, field},
};
use crate::api::{admin::Admin, backups::Backups, guard::on_behalf, oncall::OnCall};

pub const REASON_BYTES_MAX: usize = 500;

/// The visitor as a caller of the admin API.
pub fn peer(visitor: &Visitor, form: &PageRequest) -> Result<Peer, Status> {
    let identity = match visitor {
        Visitor::Unknown => return Err(Status::unauthenticated("sign in first")),
        Visitor::Local => None,
        Visitor::Holder(holder) => Some(holder.clone()),
    };
    let address = form
        .address
        .parse()
        .map_err(|_| Status::invalid_argument("the browser's address is missing"))?;
    Ok(Peer { address, identity })
}

/// Runs the action of a form. Returns the URL of the page that shows the outcome.
pub async fn carry_out(
    api: &OnCall,
    visitor: &Visitor,
    form: &PageRequest,
) -> Result<String, Status> {
    let peer = peer(visitor, form)?;
    let (reason, of) = (field(form, "reason"), encoded(field(form, "of")));
    if reason.is_empty() || reason.len() > REASON_BYTES_MAX {
        return Err(Status::invalid_argument(format!(
            "Give a reason of at most {REASON_BYTES_MAX} bytes"
        )));
    }
    let action = form.path.strip_prefix("/do/").unwrap_or_default();
    let (method, page) = match action {
        "switchover" => ("Admin/Switchover", format!("/replica-set/{of}")),
        "durability" => ("Admin/SetDurability", format!("/replica-set/{of}")),
        "hold" | "release" => ("OnCall/SetHold", format!("/replica-set/{of}")),
        "drain" | "undrain" => ("Admin/SetDrained", format!("/tablet/{of}")),
        "backup" => ("Backups/CreateBackup", format!("/backups?q={of}")),
        "drop-user" => ("Admin/DropUser", "/users".to_owned()),
        "end-session" => ("OnCall/KillSession", "/sessions".to_owned()),
        "block" | "limit" | "unblock" => ("OnCall/ChangeQueryRules", "/queries".to_owned()),
        _ => return Err(Status::not_found("there is no such form")),
    };
    on_behalf(
        peer,
        &format!("vitrail.v1.{method}"),
        reason,
        call(api, action, form),
    )
    .await?;
    let separator = if page.contains('?') { '&' } else { '?' };
    Ok(format!("{page}{separator}done={action}"))
}

/// What a form has achieved. Some only begin something, whose outcome their page then shows.
pub fn outcome(action: &str) -> Option<&'static str> {
    Some(match action {
        "switchover" => "The switchover was requested. This page shows whether it has succeeded.",
        "backup" => "The backup was requested. This page shows when it is complete.",
        "durability" | "drain" | "undrain" => "The change was saved, and the tablets are told.",
        "hold" | "release" | "block" | "limit" | "unblock" => "The change was saved.",
        "drop-user" => "The user was dropped.",
        "end-session" => "The session or its statement was ended.",
        _ => return None,
    })
}

async fn call(api: &OnCall, action: &str, form: &PageRequest) -> Result<(), Status> {
    let text = |name| field(form, name).to_owned();
    let number = || {
        text("number")
            .parse::<u32>()
            .map_err(|_| Status::invalid_argument("Give a whole number"))
    };
    let (of, request_id) = (text("of"), text("request_id"));
    // No form sends a request to an agent, so this `Admin` needs no streams.
    let admin = Admin::new(api.node.clone(), Arc::default(), Arc::default());
    match action {
        "switchover" => {
            let request = wire::SwitchoverRequest {
                replica_set: of,
                candidate: text("to"),
                request_id,
            };
            admin.switchover(Request::new(request)).await.map(drop)
        }
        "durability" => {
            let request = wire::SetDurabilityRequest {
                replica_set: of,
                acks: Some(number()?),
                cross_cell: None,
                request_id,
            };
            admin.set_durability(Request::new(request)).await.map(drop)
        }
        "hold" | "release" => {
            let minutes = if action == "hold" { number()? } else { 0 };
            let request = wire::SetHoldRequest {
                replica_set: of,
                duration_ms: u64::from(minutes) * MINUTE_MS,
                reason: text("reason"),
                request_id,
            };
            api.set_hold(Request::new(request)).await.map(drop)
        }
        "drain" | "undrain" => {
            let request = wire::SetDrainedRequest {
                exclusive: false,
                tablets: vec![of],
                drained: action == "drain",
                request_id,
            };
            admin.set_drained(Request::new(request)).await.map(drop)
        }
        "backup" => {
            let request = wire::CreateBackupRequest {
                target: of,
                request_id,
                ..Default::default()
            };
            let backups = Backups::new(api.node.clone(), api.monitor.stores.clone());
            backups.create_backup(Request::new(request)).await.map(drop)
        }
        "end-session" => end_session(api, form).await,
        "block" | "limit" | "unblock" => change_rule(api, action, form).await,
        "drop-user" if text("name") == of => {
            let request = wire::DropUserRequest {
                name: of,
                request_id,
            };
            admin.drop_user(Request::new(request)).await.map(drop)
        }
        _ => Err(Status::invalid_argument(format!("Type {of} to confirm"))),
    }
}

async fn end_session(api: &OnCall, form: &PageRequest) -> Result<(), Status> {
    let numbers = field(form, "of").split_once('-');
    let (link, id) = numbers
        .and_then(|(link, id)| link.parse().ok().zip(id.parse().ok()))
        .ok_or_else(|| Status::invalid_argument("The form names no session"))?;
    let request = wire::KillSessionRequest {
        link,
        id,
        statement_only: field(form, "what") == "statement",
    };
    api.kill_session(Request::new(request)).await.map(drop)
}

async fn change_rule(api: &OnCall, action: &str, form: &PageRequest) -> Result<(), Status> {
    let number = |name| {
        let number = field(form, name).parse::<u64>().ok().filter(|it| *it > 0);
        number.ok_or_else(|| Status::invalid_argument("Give a whole number above 0"))
    };
    let mut request = wire::ChangeQueryRulesRequest {
        request_id: field(form, "request_id").to_owned(),
        ..Default::default()
    };
    if action == "unblock" {
        request.remove.push(number("of")?);
    } else {
        let rule = match action {
            "block" => QueryRule::new(Action::Block, 1),
            _ => QueryRule::new(Action::Concurrency, number("concurrency")?),
        };
        request.set.push(wire::QueryRule {
            statement: field(form, "of").to_owned(),
            reason: field(form, "reason").to_owned(),
            ..rule.into()
        });
        request.duration_ms = number("number")?.saturating_mul(MINUTE_MS);
    }
    api.change_query_rules(Request::new(request))
        .await
        .map(drop)
}
