//! The `inspect` subcommand: serves only probes and the image's manifest. Runs without a
//! supervisor, engine or volume.

use std::cell::RefCell;
use std::process::ExitCode;
use std::rc::Rc;

use backlot_standard::layout;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::signal::unix::{SignalKind, signal};

use crate::args::Settings;
use crate::log::{self, Level};
use crate::runtime::api::limiter::ConnectionLimiter;
use crate::runtime::api::respond::{self, Body};
use crate::runtime::api::tls::{self, Identity, Peer};
use crate::runtime::api::{routes, server};
use crate::runtime::{MemberName, RuntimeError};

/// Serves requests until SIGTERM.
pub fn run(settings: &Settings) -> ExitCode {
    let executor = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let served = match executor {
        Ok(executor) => tokio::task::LocalSet::new().block_on(&executor, serve(settings)),
        Err(error) => Err(RuntimeError::Start {
            what: "the agent cannot start the async executor".to_owned(),
            error,
        }),
    };
    match served {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            log::event(
                Level::Error,
                "the image inspection failed",
                &[("error", &error)],
            );
            ExitCode::FAILURE
        }
    }
}

async fn serve(settings: &Settings) -> Result<(), RuntimeError> {
    let failed = |error| RuntimeError::Start {
        what: format!("cannot listen on {}", settings.listen),
        error,
    };
    let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
    let identity = RefCell::new(Identity::load(
        &settings.paths.at(layout::IDENTITY_DIR),
        None,
    )?);
    let listener = server::listen(settings.listen).map_err(failed)?;
    let cluster_uid = MemberName::from_env().cluster_uid;
    let limiter = ConnectionLimiter::default();
    let paths = Rc::new(settings.paths.clone());
    log::event(
        Level::Info,
        "serving the manifest of the database image to the operator",
        &[("listen", &settings.listen)],
    );
    loop {
        let accepted = tokio::select! {
            accepted = server::accept(&listener) => accepted,
            _ = terminate.recv() => return Ok(()),
        };
        let Some((stream, address)) = accepted else {
            continue;
        };
        tls::refresh(&identity);
        let config = identity.borrow().config.clone();
        let (paths, cluster_uid) = (paths.clone(), cluster_uid.clone());
        limiter.enter(address, |slot| async move {
            let Some((stream, peer)) = server::handshake(stream, config, &cluster_uid).await else {
                return;
            };
            let answer = service_fn(move |request: Request<Incoming>| {
                let response = answer(&paths, &peer, &request);
                async move { Ok::<Response<Body>, std::convert::Infallible>(response) }
            });
            let _ = server::connection()
                .serve_connection(TokioIo::new(stream), answer)
                .await;
            drop(slot);
        });
    }
}

fn answer(paths: &crate::paths::Paths, peer: &Peer, request: &Request<Incoming>) -> Response<Body> {
    match (request.method(), request.uri().path()) {
        (&Method::GET, "/livez" | "/readyz") => {
            respond::text(StatusCode::OK, "serving the manifest")
        }
        (&Method::GET, "/v1/manifest") if *peer == Peer::Operator => routes::manifest(paths),
        (&Method::GET, "/v1/manifest") => respond::error(
            StatusCode::FORBIDDEN,
            "this path requires the operator's certificate",
        ),
        _ => respond::error(StatusCode::NOT_FOUND, "path not found"),
    }
}
