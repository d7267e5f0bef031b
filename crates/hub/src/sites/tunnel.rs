//! Both ends of a reverse tunnel. The site sends an HTTPS upgrade request to the hub. The hub then
//! sends HTTP/2 requests over that connection, and the site (managed Kubernetes cluster) forwards
//! them to its API server.
//!
//! Invariants: the site's Kubernetes credentials never leave the site, so the hub is limited to the
//! RBAC permissions of the tunnel client. A site has at most one tunnel, and a second client cannot
//! take it over.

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
/// Timeout for opening a tunnel, and the keep-alive interval and timeout.
const TUNNEL_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_REQUEST_BYTES: usize = 1 << 20;

/// The managed Kubernetes clusters that may open a reverse tunnel to the hub, by site name.
#[derive(Default)]
pub(super) struct Tunnels(Mutex<HashMap<String, Expected>>);

struct Expected {
    /// SHA-256 of the expected `Authorization` header. Comparing hashes prevents timing attacks.
    hash: [u8; 32],
    waiting: Option<oneshot::Sender<OnUpgrade>>,
}

impl Tunnels {
    /// Waits for the site (managed Kubernetes cluster) to open a tunnel. Dropping the returned
    /// client closes the tunnel.
    ///
    /// # Errors
    ///
    /// Fails if the site does not connect in time or the HTTP/2 handshake fails.
    pub async fn accept(&self, site: &str, token: &str) -> Result<Client> {
        let (waiting, incoming) = oneshot::channel();
        let expected = Expected {
            hash: Sha256::digest(format!("Bearer {token}")).into(),
            waiting: Some(waiting),
        };
        self.lock().insert(site.to_owned(), expected);
        let opened = async {
            anyhow::Ok(
                hyper::client::conn::http2::handshake(TokioExecutor::new(), incoming.await?.await?)
                    .await?,
            )
        };
        let (sender, connection) = timeout(TUNNEL_TIMEOUT, opened).await.ok().context(
            "the site has not opened a tunnel to the hub; see the log of backlot-dial at the site",
        )??;
        // Dropping the set aborts the connection task, even if the site never closes its end.
        let mut driver = tokio::task::JoinSet::new();
        driver.spawn(connection);
        let service = tower::service_fn(move |mut request: Request<Body>| {
            let mut sender = sender.clone();
            let _keep_alive = &driver;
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
        .route("/sites/{site}", get(handle_upgrade))
        .fallback(async || refuse(StatusCode::NOT_FOUND))
        .with_state(tunnels)
}

async fn handle_upgrade(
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

/// Keeps a tunnel open to the hub that the files in `folder` configure, reconnecting on failure.
pub async fn maintain(local: Client, folder: &Path) -> ! {
    loop {
        let attempt = async {
            let (hub, site) = load_config(folder)?;
            dial(&hub, &site, &local).await
        };
        if let Err(error) = attempt.await {
            tracing::warn!(
                error = describe(&*error),
                "the tunnel to the hub failed and will be retried; databases are not affected"
            );
        }
        sleep(Duration::from_millis(rand::random_range(1000..4000))).await;
    }
}

fn load_config(folder: &Path) -> Result<(Client, String)> {
    let entry = |key: &str| {
        let text = std::fs::read_to_string(folder.join(key));
        text.map(|it| it.trim().to_owned()).with_context(|| {
            format!("the Secret that configures the tunnel to the hub has no {key} entry")
        })
    };
    let mut config = Config::new(entry("url")?.parse()?);
    ensure!(
        config.cluster_url.scheme_str() == Some("https"),
        "the hub's url in the tunnel Secret must begin with https://"
    );
    let ca_bundle = entry("ca.crt")?;
    let ca_bundle =
        CertificateDer::pem_slice_iter(ca_bundle.as_bytes()).map(|it| it.map(|it| it.to_vec()));
    config.root_cert = Some(ca_bundle.collect::<Result<_, _>>()?);
    config.tls_server_name = entry("serverName").ok();
    config.auth_info.token = Some(entry("token")?.into());
    Ok((config.try_into()?, entry("site")?))
}

/// Opens a tunnel and serves it until it closes. `hub` authenticates with the site's token, and
/// `local` is a client for the site's API server.
///
/// # Errors
///
/// Fails if the hub is unreachable or rejects the tunnel, or if the connection breaks.
pub async fn dial(hub: &Client, site: &str, local: &Client) -> Result<()> {
    let request = Request::get(format!("/sites/{site}"))
        .header(CONNECTION, "upgrade")
        .header(UPGRADE, PROTOCOL);
    let response = timeout(TUNNEL_TIMEOUT, hub.send(request.body(Body::empty())?))
        .await
        .context("the connection to the hub timed out")??;
    match response.status() {
        StatusCode::SWITCHING_PROTOCOLS => tracing::info!("tunnel established"),
        StatusCode::UNAUTHORIZED => bail!(
            "the hub has no site {site} with this token; check the \
            site name and the token in the tunnel Secret"
        ),
        StatusCode::CONFLICT => {
            bail!(
                "the hub has another tunnel for site {site}; if this persists, check whether two \
                 clusters use this site name"
            )
        }
        other => bail!("the hub responded with {other} to the request to open a tunnel"),
    }
    let tunnel = hyper::upgrade::on(response).await?;
    let local = local.clone();
    let mut server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
    server
        .timer(TokioTimer::new())
        .keep_alive_interval(TUNNEL_TIMEOUT)
        .keep_alive_timeout(TUNNEL_TIMEOUT);
    Ok(server
        .serve_connection(
            tunnel,
            hyper::service::service_fn(move |it| forward(local.clone(), it)),
        )
        .await?)
}

async fn forward(
    local: Client,
    request: Request<Incoming>,
) -> Result<http::Response<Body>, BoxError> {
    let (head, body) = request.into_parts();
    let mut forwarded = Request::builder().method(head.method).uri(
        head.uri
            .path_and_query()
            .ok_or("the tunneled request has no URL path")?
            .as_str(),
    );
    for (name, value) in head
        .headers
        .iter()
        .filter(|(name, _)| [ACCEPT, CONTENT_TYPE].contains(name))
    {
        forwarded = forwarded.header(name, value);
    }
    let body = Limited::new(body, MAX_REQUEST_BYTES)
        .collect()
        .await?
        .to_bytes();
    Ok(local.send(forwarded.body(body.into())?).await?)
}
