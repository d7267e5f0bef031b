//! The web page: HTML from the server, one style sheet, no script.
//!
//! Invariant: every request is somebody's whom the cluster knows now (`session`). Rollouts are read and written with that
//! person's own token; sites are asked with the hub's account, and only after `access` has allowed it.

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

const DEADLINE: Duration = Duration::from_mins(1);
const HEADERS: [(&str, &str); 4] = [
    (
        "content-security-policy",
        "default-src 'none'; style-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// The server. `anonymous` leads to the hub's cluster, and has no credentials.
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
        .fallback(async || Failure::new(StatusCode::NOT_FOUND, "there is no such page"))
        .layer(from_fn(guard))
        .layer(DefaultBodyLimit::max(64 << 10))
        .with_state(Arc::new(Sessions::new(Arc::clone(hub), anonymous)))
}

async fn guard(request: Request, next: Next) -> Response {
    let mut response = if request.method().is_safe() || is_same_origin(request.headers()) {
        let late = |_| {
            Failure::new(
                StatusCode::GATEWAY_TIMEOUT,
                "no answer within a minute; look whether it was done",
            )
        };
        tokio::time::timeout(DEADLINE, next.run(request))
            .await
            .map_err(late)
            .into_response()
    } else {
        Failure::new(
            StatusCode::FORBIDDEN,
            "this form was not sent from this page",
        )
        .into_response()
    };
    if let Some(failure) = response.extensions_mut().remove::<Failure>() {
        response = (failure.code, layout::failure(&failure)).into_response();
    }
    (HEADERS, response).into_response()
}

/// Against forms of other sites (CSRF): browsers set these headers, and no page can.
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
