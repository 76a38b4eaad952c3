//! The console's HTTP handling: its two static files, the cookie, and protection against cross-site requests.

use std::{net::IpAddr, sync::Arc};

use axum::{
    Router,
    body::Bytes,
    extract::{ConnectInfo, DefaultBodyLimit, State},
    http::{HeaderValue, Method, StatusCode, header, request::Parts, uri::Authority},
    middleware::map_response,
    response::{Html, IntoResponse as _, Redirect, Response},
    routing::get,
};
use vt_proto::wire::{PageRequest, PageResponse};
use vt_tls::{listen::Peer, ticket::LASTS_S};

use super::{Console, view::Visitor};

const FORM_BYTES_MAX: usize = 16 << 10;
const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; img-src 'self'; form-action 'self'; \
    frame-ancestors 'none'; base-uri 'none'";

impl Console {
    pub fn router(self: Arc<Self>) -> Router {
        let file = |kind: &'static str, text: &'static str| {
            get(move || async move { ([(header::CONTENT_TYPE, kind)], text) })
        };
        Router::new()
            .route(
                "/console.css",
                file("text/css", include_str!("console.css")),
            )
            .route(
                "/console.js",
                file("text/javascript", include_str!("console.js")),
            )
            .route(super::discovery::AGENTS, get(super::discovery::agents))
            .route(
                super::discovery::COORDINATORS,
                get(super::discovery::coordinators),
            )
            .route("/favicon.ico", get(StatusCode::NO_CONTENT))
            .fallback(serve)
            .layer(DefaultBodyLimit::max(FORM_BYTES_MAX))
            .layer(map_response(guarded))
            .with_state(self)
    }
}

async fn guarded(mut response: Response) -> Response {
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::CACHE_CONTROL, "no-store"),
    ] {
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Whether the requested host is `localhost` or a loopback address, which no other site can impersonate.
fn is_loopback(host: &str) -> bool {
    host.parse::<Authority>().is_ok_and(|it| {
        it.host() == "localhost"
            || it
                .host()
                .trim_matches(['[', ']'])
                .parse::<IpAddr>()
                .is_ok_and(|ip| ip.is_loopback())
    })
}

async fn serve(
    State(console): State<Arc<Console>>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    head: Parts,
    body: Bytes,
) -> Response {
    let said = |name: &str| {
        head.headers
            .get(name)
            .and_then(|it| it.to_str().ok())
            .unwrap_or_default()
    };
    let (path, is_post) = (head.uri.path(), head.method == Method::POST);
    if is_post && said("sec-fetch-site") != "same-origin" {
        return (
            StatusCode::FORBIDDEN,
            "Only the console's own pages may send forms. Scripts use vtctl.\n",
        )
            .into_response();
    }
    if console.api.monitor.tls.is_none() && path != "/" && !is_loopback(said("host")) {
        return (
            StatusCode::FORBIDDEN,
            "Open the console of a cluster without certificates as localhost.\n",
        )
            .into_response();
    }
    let (cookie, secure) = if console.api.http_listen.ip().is_loopback() {
        ("vitrail=", "")
    } else {
        ("__Host-vitrail=", "; Secure")
    };
    let with_cookie = |ticket: &str, seconds: i64| {
        let value =
            format!("{cookie}{ticket}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Lax{secure}");
        ([(header::SET_COOKIE, value)], Redirect::to("/")).into_response()
    };
    let fields = if is_post {
        &body[..]
    } else {
        head.uri.query().unwrap_or_default().as_bytes()
    };
    let request = PageRequest {
        path: path.to_owned(),
        fields: form_urlencoded::parse(fields).into_owned().collect(),
        is_post,
        ticket: said("cookie")
            .split(';')
            .find_map(|it| it.trim().strip_prefix(cookie))
            .unwrap_or_default()
            .to_owned(),
        address: peer.address.to_string(),
    };
    match (path, request.fields.get("ticket")) {
        ("/sign-in", Some(ticket)) if matches!(console.visitor(ticket), Visitor::Holder(_)) => {
            return with_cookie(ticket, LASTS_S);
        }
        ("/sign-out", _) if is_post => return with_cookie("", 0),
        _ => {}
    }
    respond(console.answer(request).await)
}

fn respond(answer: Result<PageResponse, tonic::Status>) -> Response {
    match answer {
        Ok(page) if !page.location.is_empty() => Redirect::to(&page.location).into_response(),
        Ok(page) => {
            let status = u16::try_from(page.status)
                .ok()
                .and_then(|it| StatusCode::from_u16(it).ok());
            (status.unwrap_or_default(), Html(page.html)).into_response()
        }
        Err(error) => (
            StatusCode::SERVICE_UNAVAILABLE,
            format!("{}.\n", error.message()),
        )
            .into_response(),
    }
}
