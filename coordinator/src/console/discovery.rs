//! Prometheus' service discovery. It is served beside the console, as both get their data from the leader.
//!
//! A member that cannot get the list of targets returns an error, so that Prometheus keeps its last list.

use std::{sync::Arc, time::Duration};

use axum::{
    extract::State,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use tonic::Status;
use vt_proto::wire::{PageRequest, PageResponse};

use super::Console;
use crate::{api::error, monitor::targets};

pub const AGENTS: &str = "/sd/agents";
pub const COORDINATORS: &str = "/sd/coordinators";
/// The minimum interval at which requests trigger a poll for the addresses of newly started agents.
const ASKED_AGO_MAX: Duration = Duration::from_secs(2);

fn respond(list: Result<String, String>) -> Response {
    match list {
        Ok(list) => ([(header::CONTENT_TYPE, "application/json")], list).into_response(),
        Err(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")).into_response(),
    }
}

pub async fn coordinators(State(console): State<Arc<Console>>) -> Response {
    let status = console.api.node.status().borrow().clone();
    let list = targets::coordinators(&status, console.api.http_listen);
    respond(
        list.map(|it| it.to_string())
            .ok_or_else(|| "this coordinator is in no group".to_owned()),
    )
}

pub async fn agents(State(console): State<Arc<Console>>) -> Response {
    let request = PageRequest {
        path: AGENTS.to_owned(),
        ..PageRequest::default()
    };
    respond(match console.answer(request).await {
        Ok(page) if page.status == 200 => Ok(page.html),
        Ok(page) => Err(format!(
            "the leading coordinator has answered with status {}",
            page.status
        )),
        Err(status) => Err(status.message().to_owned()),
    })
}

impl Console {
    pub(super) async fn list_agents(&self) -> Result<PageResponse, Status> {
        let (survey, monitor) = (&self.api.survey, self.api.monitor.clone());
        if survey.routers.count() == 0 {
            return Err(Status::unavailable(
                "no leading coordinator hears the agents",
            ));
        }
        survey.ask_hosts_unless_fresh(&monitor, ASKED_AGO_MAX).await;
        let list = self.api.node.read(true, move |core, status| {
            let (state, now) = (core.state(), status.now);
            let is_early = state
                .tablets
                .keys()
                .any(|it| core.health().is_yet_to_come(it, now));
            (!is_early).then(|| monitor.targets().agents(state, now.unix_ms))
        });
        let list = list.await.map_err(error::of_read)?;
        let list = list.ok_or_else(|| {
            Status::unavailable("the agents are still connecting to a new leader")
        })?;
        Ok(PageResponse {
            status: 200,
            html: list.to_string(),
            location: String::new(),
        })
    }
}
