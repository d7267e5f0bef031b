//! The pages for signing in and out.

use std::sync::Arc;

use axum::Form;
use axum::extract::rejection::FormRejection;
use axum::extract::{Query, State};
use axum::response::{IntoResponse as _, Redirect, Response};
use http::HeaderMap;
use maud::html;
use serde::Deserialize;

use crate::auth::{Authenticator, MAX_TOKEN_BYTES};
use crate::caller::Console;
use crate::failure::Failure;
use crate::html::fields::FormValues;
use crate::html::layout::{self, Page};

pub(crate) async fn open(
    State(console): State<Arc<Console>>,
    Query(query): Query<FormValues>,
) -> Result<Response, Failure> {
    match &console.authenticator {
        Authenticator::Tokens(_) => Ok(form(None).into_response()),
        Authenticator::Loopback(it) => it.sign_in(query.get("key")),
    }
}

/// Unknown fields are discarded, because the memory budget does not cover anonymous requests.
#[derive(Deserialize)]
pub(crate) struct Credentials {
    #[serde(default)]
    token: String,
}

pub(crate) async fn submit(
    State(console): State<Arc<Console>>,
    submitted: Result<Form<Credentials>, FormRejection>,
) -> Result<Response, Failure> {
    let Authenticator::Tokens(tokens) = &console.authenticator else {
        return Err(Failure::not_found());
    };
    let show_error = |it: Failure| (it.code, form(Some(&it.message))).into_response();
    let credentials = match submitted {
        Ok(Form(credentials)) => credentials,
        Err(rejection) => {
            let message = format!("Enter a token of less than {MAX_TOKEN_BYTES} characters.");
            return Ok(show_error(Failure::new(rejection.status(), message)));
        }
    };
    Ok(tokens
        .sign_in(&credentials.token)
        .await
        .unwrap_or_else(show_error))
}

pub(crate) async fn sign_out(State(console): State<Arc<Console>>, headers: HeaderMap) -> Redirect {
    if let Authenticator::Tokens(tokens) = &console.authenticator {
        tokens.sign_out(&headers);
    }
    Redirect::to("/sign-in")
}

fn form(problem: Option<&str>) -> Page {
    let content = html! {
        (layout::alerts(problem))
        form.narrow method="post" action="/sign-in" {
            .field {
                label for="token" { "Token" }
                input #token name="token" type="password" required autofocus autocomplete="off" aria-describedby="hint";
                small #hint {
                    "A token for this Kubernetes cluster: your OIDC ID token, or the output of "
                    code { "kubectl create token ACCOUNT" } "."
                }
            }
            button.primary { "Sign in" }
        }
    };
    layout::page("Sign in", &html! {}, &content)
}
