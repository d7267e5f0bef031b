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
