//! Authentication for a console on a workstation, which acts with the kubeconfig's credentials.
//!
//! Every local process and every web page can reach a loopback port. A browser must therefore first
//! open a URL with a random key, which only the user who started the console knows.

use axum::response::{IntoResponse as _, Redirect, Response};
use http::header::SET_COOKIE;
use http::{HeaderMap, StatusCode};
use subtle::ConstantTimeEq as _;

use super::cookie;
use crate::backend::User;
use crate::failure::Failure;

/// The only user of a local console, and the key with which a browser becomes that user.
pub struct Loopback {
    user: User,
    /// Browsers do not separate cookies by port, so the name contains it.
    cookie_name: String,
    session: u128,
    key: u128,
}

impl Loopback {
    /// Creates the authenticator of a console that listens on `port`.
    pub fn new(user: User, port: u16) -> Self {
        Self {
            user,
            cookie_name: format!("backlot-{port}"),
            session: rand::random(),
            key: rand::random(),
        }
    }

    /// Returns the path and query that sign a browser in. Do not pass it as the argument of a
    /// process, which other users of the machine can read.
    pub fn sign_in_path(&self) -> String {
        format!("/sign-in?key={}", self.key)
    }

    pub(crate) fn sign_in(&self, key: &str) -> Result<Response, Failure> {
        let key: u128 = key.parse().map_err(|_| unknown_browser())?;
        if !bool::from(self.key.ct_eq(&key)) {
            return Err(unknown_browser());
        }
        let (name, session) = (&self.cookie_name, self.session);
        let cookie = format!("{name}={session}; Path=/; HttpOnly; SameSite=Lax");
        Ok(([(SET_COOKIE, cookie)], Redirect::to("/")).into_response())
    }

    pub(super) fn identify(&self, headers: &HeaderMap) -> Result<User, Failure> {
        let session = cookie::id(headers, &self.cookie_name);
        let is_known = session.is_some_and(|it| it.ct_eq(&self.session).into());
        is_known
            .then(|| self.user.clone())
            .ok_or_else(unknown_browser)
    }
}

fn unknown_browser() -> Failure {
    let message = "Open the address that `kubectl backlot ui` printed, including its key.";
    Failure::new(StatusCode::UNAUTHORIZED, message)
}
