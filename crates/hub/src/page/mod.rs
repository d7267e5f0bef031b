//! The web UI: server-rendered HTML with one style sheet and no JavaScript.
//!
//! Invariants: the hub cluster authenticates every request (see `session`). Rollouts are read and
//! written with the user's token. Requests to sites use the hub's credentials, and are sent only
//! after `access` has authorized them.

mod database;
mod editor;
mod fields;
mod fleet;
mod layout;
mod rollouts;
mod session;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use http::header::{CONTENT_TYPE, HOST, ORIGIN};
use http::{HeaderMap, StatusCode};
use kube::Client;

use crate::context::Hub;
use crate::failure::Failure;
use session::Sessions;

const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);
const HEADERS: [(&str, &str); 4] = [
    (
        "content-security-policy",
        "default-src 'none'; style-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// Builds the router of the web UI. `anonymous` is a client for the hub cluster without
/// credentials.
pub fn app(hub: &Arc<Hub>, anonymous: Client) -> Router {
    Router::new()
        .route("/", get(fleet::databases))
        .route("/usage", get(fleet::usage))
        .route("/databases/{site}/{namespace}/{name}", get(database::show))
        .route(
            "/databases/{site}/{namespace}/{name}/approve",
            post(database::approve),
        )
        .route(
            "/databases/{site}/{namespace}/{name}/edit",
            get(editor::open).post(editor::submit),
        )
        .route("/new", get(editor::choose))
        .route("/new-rollout", get(rollouts::form).post(rollouts::create))
        .route("/rollouts", get(rollouts::list))
        .route(
            "/rollouts/{name}",
            get(rollouts::show).post(rollouts::order),
        )
        .route("/sign-in", get(session::form).post(session::sign_in))
        .route("/sign-out", post(session::sign_out))
        .route(
            "/style.css",
            get(([(CONTENT_TYPE, "text/css")], include_str!("style.css"))),
        )
        .fallback(async || Failure::new(StatusCode::NOT_FOUND, "page not found"))
        .layer(from_fn(guard))
        .layer(DefaultBodyLimit::max(64 << 10))
        .with_state(Arc::new(Sessions::new(Arc::clone(hub), anonymous)))
}

async fn guard(request: Request, next: Next) -> Response {
    let mut response = if request.method().is_safe() || is_same_origin(request.headers()) {
        let timed_out = |_| {
            Failure::new(
                StatusCode::GATEWAY_TIMEOUT,
                "the request timed out after one minute; check whether it took effect before retrying",
            )
        };
        tokio::time::timeout(REQUEST_TIMEOUT, next.run(request))
            .await
            .map_err(timed_out)
            .into_response()
    } else {
        Failure::new(
            StatusCode::FORBIDDEN,
            "cross-origin form submissions are not allowed",
        )
        .into_response()
    };
    if let Some(failure) = response.extensions_mut().remove::<Failure>() {
        response = (failure.code, layout::failure(&failure)).into_response();
    }
    (HEADERS, response).into_response()
}

/// Protects against CSRF by checking headers that browsers set and web pages cannot forge.
fn is_same_origin(headers: &HeaderMap) -> bool {
    match (
        headers.get("sec-fetch-site"),
        headers.get(ORIGIN).zip(headers.get(HOST)),
    ) {
        (Some(site), _) => site == "same-origin",
        (None, Some((origin, host))) => {
            origin.as_bytes().strip_prefix(b"https://") == Some(host.as_bytes())
        }
        (None, None) => false,
    }
}
