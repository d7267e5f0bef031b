//! Authentication for the web UI. A user presents a token that the hub cluster accepts, either in
//! the sign-in form or through an OIDC proxy.
//!
//! Invariants: the token is validated on every request, so a session ends when its token expires.
//! The cookie contains only a random ID.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::Form;
use axum::extract::{FromRequestParts, State};
use axum::response::{IntoResponse as _, Redirect, Response};
use backlot_api::fleet::Address;
use backlot_core::model::names::is_dns_label;
use http::header::{AUTHORIZATION, COOKIE, SET_COOKIE};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, StatusCode};
use k8s_openapi::api::authentication::v1::SelfSubjectReview;
use kube::api::PostParams;
use kube::client::Body;
use kube::{Api, Client};
use maud::{Markup, html};
use serde::Deserialize;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::layout::{self, Page};
use crate::access::Access;
use crate::context::Hub;
use crate::failure::Failure;

const COOKIE_NAME: &str = "__Host-backlot";
const LIFETIME: Duration = Duration::from_hours(12);
const MAX_SESSIONS: usize = 1024;
const MAX_SESSIONS_PER_USER: usize = 8;
/// Maximum concurrent token validations. Prevents unauthenticated clients from flooding the API
/// server through the hub.
const MAX_CONCURRENT_REVIEWS: usize = 8;

pub(super) struct Sessions {
    hub: Arc<Hub>,
    anonymous: Client,
    /// Open sessions, oldest first.
    open: Mutex<VecDeque<Session>>,
    reviews: Semaphore,
}

struct Session {
    id: u128,
    user: String,
    authorization: HeaderValue,
    since: Instant,
}

/// An authenticated user.
pub(super) struct Caller {
    pub hub: Arc<Hub>,
    pub access: Access,
    /// Client for the hub cluster with the user's token.
    pub client: Client,
    has_session: bool,
}

impl Caller {
    /// Returns a client for the Database's site if the user may perform `verb` on the Database.
    ///
    /// # Errors
    ///
    /// Fails if the address is invalid, authorization fails, or the site is not connected.
    pub async fn authorized_client(
        &self,
        verb: &'static str,
        at: &Address,
    ) -> Result<Client, Failure> {
        // Validate the names, because they become part of a URL path at the site.
        if let Some(name) = [&at.site, &at.namespace, &at.name]
            .into_iter()
            .find(|it| !is_dns_label(it))
        {
            return Err(Failure::bad_request(format!(
                "`{name}` is not a valid name: use a-z, 0-9 and -"
            )));
        }
        self.access.require(verb, at).await?;
        self.hub.view.client(&at.site)
    }

    pub fn page(&self, title: &str, content: &Markup) -> Page {
        let account = html! {
            form.account method="post" action="/sign-out" {
                span { (self.access.name()) }
                @if self.has_session { button { "Sign out" } }
            }
        };
        layout::page(title, &account, content)
    }
}

impl FromRequestParts<Arc<Sessions>> for Caller {
    type Rejection = Response;

    async fn from_request_parts(
        parts: &mut Parts,
        sessions: &Arc<Sessions>,
    ) -> Result<Self, Response> {
        if let Some(sent) = parts.headers.get(AUTHORIZATION) {
            return sessions
                .authenticate(sent.clone())
                .await
                .map_err(Failure::into_response);
        }
        let id = session_id(&parts.headers);
        let to_form = || Redirect::to("/sign-in").into_response();
        let stored = sessions
            .open()
            .iter()
            .find(|it| Some(it.id) == id)
            .map(|it| it.authorization.clone());
        match sessions.authenticate(stored.ok_or_else(to_form)?).await {
            Ok(caller) => Ok(Self {
                has_session: true,
                ..caller
            }),
            Err(failure) if failure.code == StatusCode::UNAUTHORIZED => Err(to_form()),
            Err(failure) => Err(failure.into_response()),
        }
    }
}

impl Sessions {
    pub fn new(hub: Arc<Hub>, anonymous: Client) -> Self {
        Self {
            hub,
            anonymous,
            open: Mutex::default(),
            reviews: Semaphore::new(MAX_CONCURRENT_REVIEWS),
        }
    }

    async fn authenticate(&self, mut authorization: HeaderValue) -> Result<Caller, Failure> {
        authorization.set_sensitive(true);
        let anonymous = self.anonymous.clone();
        let service = tower::service_fn(move |mut request: http::Request<Body>| {
            request
                .headers_mut()
                .insert(AUTHORIZATION, authorization.clone());
            let anonymous = anonymous.clone();
            async move { anonymous.send(request).await }
        });
        let client = Client::new(service, "default");
        let _review_permit = self.reviews.acquire().await;
        let user = match Api::all(client.clone())
            .create(&PostParams::default(), &SelfSubjectReview::default())
            .await
        {
            Err(kube::Error::Api(status)) if [401, 403].contains(&status.code) => None,
            review => review?.status.and_then(|it| it.user_info),
        };
        let user = user.filter(|it| {
            it.groups
                .iter()
                .flatten()
                .any(|group| group == "system:authenticated")
        });
        let access = Access::new(&self.hub, user.ok_or_else(unknown_token)?)?;
        Ok(Caller {
            hub: Arc::clone(&self.hub),
            access,
            client,
            has_session: false,
        })
    }

    async fn create_session(&self, token: &str) -> Result<u128, Failure> {
        let authorization = HeaderValue::try_from(format!("Bearer {}", token.trim()))
            .map_err(|_| unknown_token())?;
        let user = self
            .authenticate(authorization.clone())
            .await?
            .access
            .name()
            .to_owned();
        let id = rand::random();
        let mut open = self.open();
        let user_sessions: Vec<_> = (0..open.len())
            .filter(|at| open[*at].user == user)
            .collect();
        if user_sessions.len() >= MAX_SESSIONS_PER_USER || open.len() >= MAX_SESSIONS {
            open.remove(user_sessions.first().copied().unwrap_or(0));
        }
        open.push_back(Session {
            id,
            user,
            authorization,
            since: Instant::now(),
        });
        Ok(id)
    }

    fn open(&self) -> MutexGuard<'_, VecDeque<Session>> {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        open.retain(|it| it.since.elapsed() < LIFETIME);
        open
    }
}

fn unknown_token() -> Failure {
    Failure::new(
        StatusCode::UNAUTHORIZED,
        "The cluster rejected this token. It may have expired.",
    )
}

fn session_id(headers: &HeaderMap) -> Option<u128> {
    let mut cookies = headers
        .get_all(COOKIE)
        .iter()
        .filter_map(|it| it.to_str().ok())
        .flat_map(|it| it.split(';'));
    cookies.find_map(|it| {
        it.trim()
            .strip_prefix(COOKIE_NAME)?
            .strip_prefix('=')?
            .parse()
            .ok()
    })
}

pub(super) async fn form() -> Page {
    form_with(None)
}

fn form_with(problem: Option<&str>) -> Page {
    let content = html! {
        (layout::alerts(problem))
        form.narrow method="post" action="/sign-in" {
            .field {
                label for="token" { "Token" }
                input #token name="token" type="password" required autofocus autocomplete="off" aria-describedby="hint";
                small #hint { "A token for the hub cluster: your OIDC ID token, or the output of " code { "kubectl create token ACCOUNT" } "." }
            }
            button.primary { "Sign in" }
        }
    };
    layout::page("Sign in", &html! {}, &content)
}

#[derive(Deserialize)]
pub(super) struct SignIn {
    token: String,
}

pub(super) async fn sign_in(
    State(sessions): State<Arc<Sessions>>,
    Form(form): Form<SignIn>,
) -> Response {
    match sessions.create_session(&form.token).await {
        Ok(id) => (
            [(
                SET_COOKIE,
                format!("{COOKIE_NAME}={id}; Path=/; Secure; HttpOnly; SameSite=Lax"),
            )],
            Redirect::to("/"),
        )
            .into_response(),
        Err(failure) => (failure.code, form_with(Some(&failure.message))).into_response(),
    }
}

pub(super) async fn sign_out(
    State(sessions): State<Arc<Sessions>>,
    headers: HeaderMap,
) -> Redirect {
    let id = session_id(&headers);
    sessions.open().retain(|it| Some(it.id) != id);
    Redirect::to("/sign-in")
}
