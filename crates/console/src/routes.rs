//! The console's routes, static files and security headers.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Path, Request, State};
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HOST, ORIGIN};
use http::{HeaderMap, HeaderValue, StatusCode};

use crate::auth::MAX_TOKEN_BYTES;
use crate::caller::{Console, RequestMemory};
use crate::changes;
use crate::failure::Failure;
use crate::html::layout;
use crate::memory::MemoryBudget;
use crate::pages::{attention, database, databases, links, rollouts, sign_in, usage};

const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);
const HEADERS: [(&str, &str); 3] = [
    (
        "content-security-policy",
        "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; \
         form-action 'self'; frame-ancestors 'none'; base-uri 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
];
const ASSETS: [(&str, &str); 6] = [
    ("style.css", include_str!("../assets/style.css")),
    ("live.js", include_str!("../assets/live.js")),
    ("charts.js", include_str!("../assets/charts.js")),
    (
        "idiomorph.js",
        include_str!("../assets/vendor/idiomorph.js"),
    ),
    ("uplot.css", include_str!("../assets/vendor/uplot.css")),
    ("uplot.js", include_str!("../assets/vendor/uplot.js")),
];

/// Builds the router of a console.
pub fn app(console: Console) -> Router {
    let one_database = Router::new()
        .route("/", get(database::overview::show))
        .route(
            "/connect",
            get(database::connect::show).post(database::connect::reveal),
        )
        .route("/backups", get(database::backups::show))
        .route("/metrics", get(database::metrics::show))
        .route("/metrics.json", get(database::metrics::data))
        .route("/logs", get(database::logs::show))
        .route("/events", get(database::events::show))
        .route(
            "/create",
            get(changes::create::handle).post(changes::create::handle),
        )
        .route("/{change}", get(changes::handle).post(changes::handle));
    let sign_in = get(sign_in::open).post(sign_in::submit);
    let mut router = Router::new()
        .route("/", get(attention::show))
        .route("/databases", get(databases::show))
        .nest("/databases/{site}/{namespace}/{name}", one_database)
        .route("/new", get(changes::create::choose))
        .route(
            "/sign-in",
            sign_in.layer(DefaultBodyLimit::max(MAX_TOKEN_BYTES)),
        )
        .route("/sign-out", post(sign_in::sign_out))
        .route("/assets/{name}", get(asset));
    if console.backend.is_hub() {
        router = router
            .route("/links", get(links::show))
            .route("/usage", get(usage::show))
            .route("/new-rollout", get(rollouts::form).post(rollouts::create))
            .route("/rollouts", get(rollouts::list))
            .route(
                "/rollouts/{name}",
                get(rollouts::show).post(rollouts::command),
            );
    }
    router
        .fallback(async || Failure::not_found())
        .layer(from_fn_with_state(
            Arc::clone(&console.memory),
            limit_memory,
        ))
        .layer(from_fn(guard))
        .layer(DefaultBodyLimit::max(64 << 10))
        .with_state(Arc::new(console))
}

async fn asset(Path(name): Path<String>) -> Result<Response, Failure> {
    let (_, content) = ASSETS
        .iter()
        .find(|it| it.0 == name)
        .ok_or_else(Failure::not_found)?;
    let kind = match name.rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        _ => "text/javascript; charset=utf-8",
    };
    Ok((
        [(CONTENT_TYPE, kind), (CACHE_CONTROL, "max-age=60")],
        *content,
    )
        .into_response())
}

async fn limit_memory(
    State(budget): State<Arc<MemoryBudget>>,
    mut request: Request,
    next: Next,
) -> Result<Response, Failure> {
    let memory = Arc::new(RequestMemory {
        budget,
        reservation: OnceLock::new(),
    });
    request.extensions_mut().insert(Arc::clone(&memory));
    let response = next.run(request).await;
    match memory.reservation.get() {
        Some(reservation) => Arc::clone(reservation).hold_until_sent(response).await,
        None => Ok(response),
    }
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
    let no_store = HeaderValue::from_static("no-store");
    response
        .headers_mut()
        .entry(CACHE_CONTROL)
        .or_insert(no_store);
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
