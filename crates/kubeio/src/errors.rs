//! Readable messages for errors that may contain a response of the API server.

use std::error::Error;

use kube::core::Status;

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&it| it.source())
}

/// The response of the API server that caused an error, if there is one.
pub fn api_status<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a Status> {
    causes(error).find_map(|cause| Some(&**cause.downcast_ref::<Box<Status>>()?))
}

/// An error and its causes in one line, without the debug dump that `kube::Error` displays.
pub fn describe(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let status = api_status(error);
    let plain = |text: String| match status {
        Some(status) => {
            let dump = kube::Error::Api(status.clone().boxed()).to_string();
            text.replace(&dump, &status.message)
        }
        None => text,
    };
    text = plain(text);
    for cause in causes(error)
        .skip(1)
        .take_while(|it| !it.is::<Box<Status>>())
    {
        let cause = plain(cause.to_string());
        // Many errors already include their cause.
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

/// Returns the status code and message with which a server passes a failed API request on to its
/// own client: the API server's code for a client error, and 502 otherwise.
pub fn relay(error: kube::Error) -> (http::StatusCode, String) {
    let bad_gateway = http::StatusCode::BAD_GATEWAY;
    if let kube::Error::Api(status) = error {
        let code = http::StatusCode::from_u16(status.code).ok();
        let code = code.filter(http::StatusCode::is_client_error);
        return (code.unwrap_or(bad_gateway), status.message);
    }
    let cause = causes(&error).last().map(ToString::to_string);
    let cause = cause.unwrap_or_default();
    let message = format!("the request to the API server failed: {cause}");
    (bad_gateway, message)
}

/// Returns a replacement body with status 403 Forbidden if the response `body` is a denial by an
/// admission webhook.
///
/// A webhook chooses its own status code. Callers would read 404 as "already deleted" and 409 as
/// "already exists". The API server's prefix of the message is the only mark of such a denial.
pub(crate) fn webhook_denial_as_forbidden(code: http::StatusCode, body: &[u8]) -> Option<Vec<u8>> {
    if !code.is_client_error() {
        return None;
    }
    let status: Status = serde_json::from_slice(body).ok()?;
    if !status.message.starts_with("admission webhook ") {
        return None;
    }
    serde_json::to_vec(&Status::failure(&status.message, "Forbidden").with_code(403)).ok()
}
