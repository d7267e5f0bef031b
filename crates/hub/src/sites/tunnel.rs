//! Both ends of a site's dialling in. The site asks for an upgrade of an HTTPS request; then the roles change, and the hub
//! sends requests over that connection by HTTP/2, which the site passes to its API server.
//!
//! Invariant: the site's credentials never leave it, so the hub may do what the site's RBAC lets the dialler do. A site has
//! one tunnel, and a second caller does not take it over.

use std::collections::HashMap;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use axum::Router;
use axum::extract::{self, State};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use backlot_kubeio::errors::describe;
use http::header::{ACCEPT, AUTHORIZATION, CONNECTION, CONTENT_TYPE, UPGRADE};
use http::{Request, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use kube::client::Body;
use kube::{Client, Config};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use sha2::{Digest as _, Sha256};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tower::BoxError;

const PROTOCOL: &str = "backlot-tunnel/1";
/// How long either end waits for the other.
const PATIENCE: Duration = Duration::from_secs(10);
const LONGEST_REQUEST_BYTES: usize = 1 << 20;

/// The sites that may dial in.
#[derive(Default)]
pub(super) struct Tunnels(Mutex<HashMap<String, Expected>>);

struct Expected {
    /// Of the header `Authorization`. Comparing hashes tells nothing by its time.
    hash: [u8; 32],
    waiting: Option<oneshot::Sender<OnUpgrade>>,
}

impl Tunnels {
    /// Waits for a site to dial in. The tunnel lasts as long as the client.
    pub async fn accept(&self, site: &str, token: &str) -> Result<Client> {
        let (waiting, call) = oneshot::channel();
        let expected = Expected {
            hash: Sha256::digest(format!("Bearer {token}")).into(),
            waiting: Some(waiting),
        };
        self.lock().insert(site.to_owned(), expected);
        let opened = async {
            anyhow::Ok(
                hyper::client::conn::http2::handshake(TokioExecutor::new(), call.await?.await?)
                    .await?,
            )
        };
        let (sender, connection) = timeout(PATIENCE, opened)
            .await
            .ok()
            .context("it does not dial in; see the log of backlot-dial there")??;
        // Aborted when it is dropped, also if the site never closes its end.
        let mut driver = tokio::task::JoinSet::new();
        driver.spawn(connection);
        let service = tower::service_fn(move |mut request: Request<Body>| {
            let mut sender = sender.clone();
            let _lasts = &driver;
            async move {
                *request.uri_mut() = format!("https://site{}", request.uri()).parse()?;
                Ok::<_, BoxError>(sender.send_request(request).await?)
            }
        });
        Ok(Client::new(service, "default"))
    }

    pub fn forget(&self, site: &str) {
        self.lock().remove(site);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, Expected>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) fn app(tunnels: Arc<Tunnels>) -> Router {
    Router::new()
        .route("/sites/{site}", get(answer))
        .fallback(async || refuse(StatusCode::NOT_FOUND))
        .with_state(tunnels)
}

async fn answer(
    State(tunnels): State<Arc<Tunnels>>,
    extract::Path(site): extract::Path<String>,
    request: extract::Request,
) -> Response {
    let hash = request
        .headers()
        .get(AUTHORIZATION)
        .map(|it| Sha256::digest(it).into());
    let mut all = tunnels.lock();
    let Some(expected) = all.get_mut(&site).filter(|it| Some(it.hash) == hash) else {
        return refuse(StatusCode::UNAUTHORIZED);
    };
    if request
        .headers()
        .get(UPGRADE)
        .is_none_or(|it| it != PROTOCOL)
    {
        return refuse(StatusCode::UPGRADE_REQUIRED);
    }
    match expected
        .waiting
        .take()
        .map(|it| it.send(hyper::upgrade::on(request)))
    {
        Some(Ok(())) => (
            StatusCode::SWITCHING_PROTOCOLS,
            [(CONNECTION, "upgrade"), (UPGRADE, PROTOCOL)],
        )
            .into_response(),
        _ => refuse(StatusCode::CONFLICT),
    }
}

fn refuse(code: StatusCode) -> Response {
    (code, [(CONNECTION, "close")]).into_response()
}

/// Keeps a tunnel open to the hub that the files in `folder` name.
pub async fn keep_dialling(own: Client, folder: &Path) -> ! {
    loop {
        let attempt = async {
            let (hub, site) = read(folder)?;
            dial(&hub, &site, &own).await
        };
        if let Err(error) = attempt.await {
            tracing::warn!(
                error = describe(&*error),
                "no tunnel to the hub; databases go on"
            );
        }
        sleep(Duration::from_millis(rand::random_range(1000..4000))).await;
    }
}

fn read(folder: &Path) -> Result<(Client, String)> {
    let entry = |key: &str| {
        let text = std::fs::read_to_string(folder.join(key));
        text.map(|it| it.trim().to_owned())
            .with_context(|| format!("the Secret has no {key}"))
    };
    let mut config = Config::new(entry("url")?.parse()?);
    ensure!(
        config.cluster_url.scheme_str() == Some("https"),
        "the Secret's url must begin with https://"
    );
    let authorities = entry("ca.crt")?;
    let authorities =
        CertificateDer::pem_slice_iter(authorities.as_bytes()).map(|it| it.map(|it| it.to_vec()));
    config.root_cert = Some(authorities.collect::<Result<_, _>>()?);
    config.tls_server_name = entry("serverName").ok();
    config.auth_info.token = Some(entry("token")?.into());
    Ok((config.try_into()?, entry("site")?))
}

/// One tunnel, to its end. `hub` sends the site's token; `own` is the site's API server.
pub async fn dial(hub: &Client, site: &str, own: &Client) -> Result<()> {
    let request = Request::get(format!("/sites/{site}"))
        .header(CONNECTION, "upgrade")
        .header(UPGRADE, PROTOCOL);
    let response = timeout(PATIENCE, hub.send(request.body(Body::empty())?))
        .await
        .context("the hub does not answer")??;
    match response.status() {
        StatusCode::SWITCHING_PROTOCOLS => tracing::info!("dialled in"),
        StatusCode::UNAUTHORIZED => bail!("the hub has no site {site} with this token"),
        StatusCode::CONFLICT => {
            bail!("the hub has another tunnel of {site}; if that lasts, two clusters use this name")
        }
        other => bail!("the hub answers {other}"),
    }
    let tunnel = hyper::upgrade::on(response).await?;
    let own = own.clone();
    let mut server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
    server
        .timer(TokioTimer::new())
        .keep_alive_interval(PATIENCE)
        .keep_alive_timeout(PATIENCE);
    Ok(server
        .serve_connection(
            tunnel,
            hyper::service::service_fn(move |it| pass_on(own.clone(), it)),
        )
        .await?)
}

async fn pass_on(
    own: Client,
    request: Request<Incoming>,
) -> Result<http::Response<Body>, BoxError> {
    let (head, body) = request.into_parts();
    let mut passed = Request::builder()
        .method(head.method)
        .uri(head.uri.path_and_query().ok_or("no path")?.as_str());
    for (name, value) in head
        .headers
        .iter()
        .filter(|(name, _)| [ACCEPT, CONTENT_TYPE].contains(name))
    {
        passed = passed.header(name, value);
    }
    let body = Limited::new(body, LONGEST_REQUEST_BYTES)
        .collect()
        .await?
        .to_bytes();
    Ok(own.send(passed.body(body.into())?).await?)
}
