//! Builds the HTTP responses of the agent's API. An error response is JSON with a one-sentence
//! message.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::Frame;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Response, StatusCode};
use serde::Serialize;
use tokio::sync::mpsc;

/// A response body.
pub enum Body {
    /// A fully buffered body.
    Whole(VecDeque<Bytes>),
    /// A stream of data frames and trailers.
    Frames(mpsc::Receiver<Frame<Bytes>>),
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        match self.get_mut() {
            Self::Whole(pieces) => {
                Poll::Ready(pieces.pop_front().map(|piece| Ok(Frame::data(piece))))
            }
            Self::Frames(frames) => frames.poll_recv(context).map(|frame| frame.map(Ok)),
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Whole(pieces) if pieces.is_empty())
    }

    fn size_hint(&self) -> hyper::body::SizeHint {
        match self {
            Self::Whole(pieces) => hyper::body::SizeHint::with_exact(
                pieces.iter().map(|piece| piece.len() as u64).sum(),
            ),
            Self::Frames(_) => hyper::body::SizeHint::default(),
        }
    }
}

/// Builds a JSON response.
pub fn json(status: StatusCode, value: &impl Serialize) -> Response<Body> {
    respond(
        status,
        "application/json",
        serde_json::to_vec(value).unwrap_or_default(),
    )
}

/// Builds a JSON error response.
pub fn error(status: StatusCode, message: &str) -> Response<Body> {
    json(status, &serde_json::json!({ "error": message }))
}

/// Builds the response that rejects an operator replica that is no longer the leader. `seen` is the
/// highest operator epoch that this agent has received.
pub fn old_epoch(message: &str, seen: u64) -> Response<Body> {
    json(
        StatusCode::CONFLICT,
        &serde_json::json!({ "error": message, "seenEpoch": seen }),
    )
}

/// Builds a plain text response.
pub fn text(status: StatusCode, message: &str) -> Response<Body> {
    respond(
        status,
        "text/plain; charset=utf-8",
        format!("{}\n", message.trim_end()).into_bytes(),
    )
}

fn respond(status: StatusCode, kind: &'static str, bytes: Vec<u8>) -> Response<Body> {
    let mut response = Response::new(Body::Whole(VecDeque::from([Bytes::from(bytes)])));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}
