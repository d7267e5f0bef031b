//! Identifies the user of a request.

mod cookie;
mod loopback;
mod tokens;

use axum::response::{IntoResponse as _, Response};
use http::HeaderMap;
use kube::Client;

use crate::backend::User;
use crate::failure::Failure;
pub use loopback::Loopback;
pub(crate) use tokens::MAX_TOKEN_BYTES;
pub use tokens::{Tokens, review};

/// How the console identifies users.
pub enum Authenticator {
    /// Each user presents a Kubernetes token.
    Tokens(Tokens),
    /// The console serves only the user who started it on a workstation.
    Loopback(Loopback),
}

impl Authenticator {
    /// Accepts the tokens of the cluster for which `anonymous` is a client without credentials.
    pub fn tokens(anonymous: Client) -> Self {
        Self::Tokens(Tokens::new(anonymous))
    }

    /// Returns the user of a request, and whether that user has a session to sign out of.
    pub(crate) async fn identify(&self, headers: &HeaderMap) -> Result<(User, bool), Response> {
        match self {
            Self::Tokens(it) => it.identify(headers).await,
            Self::Loopback(it) => {
                Ok((it.identify(headers).map_err(Failure::into_response)?, false))
            }
        }
    }
}
