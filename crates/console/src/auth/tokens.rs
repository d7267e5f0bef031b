//! Authentication with Kubernetes tokens. A user presents a token that the cluster accepts, either
//! in the sign-in form or through an OIDC proxy.
//!
//! Invariants: the token is validated on every request, so a session ends when its token expires.
//! The cookie contains only a random ID.

use std::collections::{HashMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::response::{IntoResponse as _, Redirect, Response};
use http::header::{AUTHORIZATION, SET_COOKIE};
use http::{HeaderMap, HeaderValue, StatusCode};
use k8s_openapi::api::authentication::v1::SelfSubjectReview;
use kube::api::PostParams;
use kube::client::Body;
use kube::{Api, Client};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::cookie;
use crate::backend::{User, tenant};
use crate::failure::Failure;

const COOKIE_NAME: &str = "__Host-backlot";
const LIFETIME: Duration = Duration::from_hours(12);
const MAX_SESSIONS: usize = 1024;
const MAX_SESSIONS_PER_USER: usize = 8;
/// Maximum concurrent token validations. Prevents unauthenticated clients from flooding the API
/// server through the console.
const MAX_CONCURRENT_REVIEWS: usize = 8;
/// Bounds the memory of the anonymous requests that wait for their validation.
pub(crate) const MAX_TOKEN_BYTES: usize = 16 << 10;

/// The sessions of users who signed in with a token.
pub struct Tokens {
    anonymous: Client,
    /// Open sessions, oldest first.
    open: Mutex<VecDeque<Session>>,
    reviews: Semaphore,
}

struct Session {
    id: u128,
    user: String,
    tenant: String,
    authorization: HeaderValue,
    since: Instant,
}

/// Asks the API server whose credentials `client` has.
///
/// # Errors
///
/// Fails with 401 if the credentials are invalid or missing, or if the request fails.
pub async fn review(client: Client) -> Result<User, Failure> {
    let api = Api::all(client.clone());
    let info = match api
        .create(&PostParams::default(), &SelfSubjectReview::default())
        .await
    {
        Err(kube::Error::Api(status)) if [401, 403].contains(&status.code) => None,
        review => review?.status.and_then(|it| it.user_info),
    };
    let info = info.filter(|it| {
        it.groups
            .iter()
            .flatten()
            .any(|it| it == "system:authenticated")
    });
    let info = info.ok_or_else(unknown_token)?;
    Ok(User { info, client })
}

impl Tokens {
    pub(super) fn new(anonymous: Client) -> Self {
        Self {
            anonymous,
            open: Mutex::default(),
            reviews: Semaphore::new(MAX_CONCURRENT_REVIEWS),
        }
    }

    /// Returns the user of a request, and whether the token came from a session.
    pub(super) async fn identify(&self, headers: &HeaderMap) -> Result<(User, bool), Response> {
        if let Some(sent) = headers.get(AUTHORIZATION) {
            let user = self.authenticate(sent.clone()).await;
            return Ok((user.map_err(Failure::into_response)?, false));
        }
        let id = cookie::id(headers, COOKIE_NAME);
        let to_form = || Redirect::to("/sign-in").into_response();
        let stored = self
            .open()
            .iter()
            .find(|it| Some(it.id) == id)
            .map(|it| it.authorization.clone());
        match self.authenticate(stored.ok_or_else(to_form)?).await {
            Ok(user) => Ok((user, true)),
            Err(failure) if failure.code == StatusCode::UNAUTHORIZED => Err(to_form()),
            Err(failure) => Err(failure.into_response()),
        }
    }

    async fn authenticate(&self, mut authorization: HeaderValue) -> Result<User, Failure> {
        if authorization.len() > MAX_TOKEN_BYTES || !authorization.as_bytes().is_ascii() {
            let message = format!("A token must be ASCII text of at most {MAX_TOKEN_BYTES} bytes.");
            return Err(Failure::bad_request(message));
        }
        authorization.set_sensitive(true);
        let anonymous = self.anonymous.clone();
        let service = tower::service_fn(move |mut request: http::Request<Body>| {
            request
                .headers_mut()
                .insert(AUTHORIZATION, authorization.clone());
            let anonymous = anonymous.clone();
            async move { anonymous.send(request).await }
        });
        let _review_permit = self.reviews.acquire().await;
        review(Client::new(service, "default")).await
    }

    /// Opens a session, and redirects to the start page.
    pub(crate) async fn sign_in(&self, token: &str) -> Result<Response, Failure> {
        let authorization = HeaderValue::try_from(format!("Bearer {}", token.trim()))
            .map_err(|_| unknown_token())?;
        let user = self.authenticate(authorization.clone()).await?;
        let id = rand::random();
        let mut open = self.open();
        if let Some(position) = session_to_evict(&open, user.name()) {
            open.remove(position);
        }
        open.push_back(Session {
            id,
            user: user.name().to_owned(),
            tenant: tenant(user.name()).to_owned(),
            authorization,
            since: Instant::now(),
        });
        let cookie = format!("{COOKIE_NAME}={id}; Path=/; Secure; HttpOnly; SameSite=Lax");
        Ok(([(SET_COOKIE, cookie)], Redirect::to("/")).into_response())
    }

    pub(crate) fn sign_out(&self, headers: &HeaderMap) {
        let id = cookie::id(headers, COOKIE_NAME);
        self.open().retain(|it| Some(it.id) != id);
    }

    fn open(&self) -> MutexGuard<'_, VecDeque<Session>> {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        open.retain(|it| it.since.elapsed() < LIFETIME);
        open
    }
}

/// Returns the position of the session that must end before `user` opens another: the user's
/// oldest, or the oldest of the tenant that has the most.
fn session_to_evict(open: &VecDeque<Session>, user: &str) -> Option<usize> {
    if open.iter().filter(|it| it.user == user).count() >= MAX_SESSIONS_PER_USER {
        return open.iter().position(|it| it.user == user);
    }
    if open.len() < MAX_SESSIONS {
        return None;
    }
    let mut counts = HashMap::<&str, usize>::new();
    for session in open {
        *counts.entry(&session.tenant).or_default() += 1;
    }
    let most = counts.values().max()?;
    open.iter().position(|it| counts[&*it.tenant] == *most)
}

fn unknown_token() -> Failure {
    Failure::new(
        StatusCode::UNAUTHORIZED,
        "The cluster rejected this token. It may have expired.",
    )
}
