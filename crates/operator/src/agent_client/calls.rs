//! Tracks slow calls to one member, so that an unresponsive member does not block a worker. A
//! reconcile continues without the response, and a later reconcile picks it up.

use std::collections::HashMap;
use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use crate::agent_client::connection::CallError;

/// How long a reconcile waits for a response from a member's agent before it continues without one.
const RESPONSE_WAIT: Duration = Duration::from_millis(100);
/// How long a late response is cached for a repetition of the same request.
const LATE_RESPONSE_TTL: Duration = Duration::from_secs(10);

type Response = Result<Value, CallError>;

/// A call to a member's agent that took longer than [`RESPONSE_WAIT`] and was left to finish in the
/// background.
enum LateCall {
    InFlight,
    Completed { at: Instant, response: Response },
}

/// Calls to a member's agent that exceeded [`RESPONSE_WAIT`], by request key.
type Late = HashMap<String, LateCall>;

/// The calls to one member that exceeded [`RESPONSE_WAIT`].
#[derive(Clone, Default)]
pub(crate) struct Calls(Arc<Mutex<Late>>);

impl Calls {
    fn lock(&self) -> MutexGuard<'_, Late> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Discards expired responses, and returns the remaining calls.
    fn unexpired(&self) -> MutexGuard<'_, Late> {
        let mut late = self.lock();
        late.retain(|_, call| match call {
            LateCall::InFlight => true,
            LateCall::Completed { at, .. } => at.elapsed() < LATE_RESPONSE_TTL,
        });
        late.shrink_to_fit();
        late
    }

    /// Returns the cached response for `request_key`, or runs `call`.
    ///
    /// A slow call returns [`CallError::Late`] and continues in the background. No other request is
    /// sent until it completes. Then `notify` is called, and the response is cached for
    /// [`LATE_RESPONSE_TTL`]. With `is_single_use`, it is returned only once.
    pub(crate) async fn send(
        &self,
        request_key: String,
        is_single_use: bool,
        call: impl Future<Output = Response> + Send + 'static,
        notify: impl FnOnce() + Send + 'static,
    ) -> Response {
        {
            let mut late = self.unexpired();
            if let Some(LateCall::Completed { response, .. }) = late.get(&request_key) {
                let response = response.clone();
                if is_single_use {
                    late.remove(&request_key);
                }
                return response;
            }
            if late.values().any(|call| matches!(call, LateCall::InFlight)) {
                return Err(CallError::Late);
            }
        }
        let mut call = Box::pin(call);
        if let Ok(response) = timeout(RESPONSE_WAIT, &mut call).await {
            return response;
        }
        self.lock().insert(request_key.clone(), LateCall::InFlight);
        let calls = self.clone();
        tokio::spawn(async move {
            let response = call.await;
            let at = Instant::now();
            calls
                .lock()
                .insert(request_key, LateCall::Completed { at, response });
            notify();
            // An idle member receives no further call that would free the response.
            sleep(LATE_RESPONSE_TTL).await;
            drop(calls.unexpired());
        });
        Err(CallError::Late)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_late_response_does_not_block_and_is_returned_on_retry() {
        let (calls, notify) = (Calls::default(), Arc::new(AtomicUsize::new(0)));
        let send = async |request_key: &str, is_single_use, seconds| {
            let (began, notifications) = (Instant::now(), Arc::clone(&notify));
            let response = request_key.to_uppercase();
            let call = async move {
                sleep(Duration::from_secs(seconds)).await;
                Ok(Value::from(response))
            };
            let on_response = move || {
                notifications.fetch_add(1, Ordering::Relaxed);
            };
            let response = calls
                .send(request_key.to_owned(), is_single_use, call, on_response)
                .await;
            assert!(began.elapsed() <= RESPONSE_WAIT);
            response.ok()
        };
        assert_eq!(send("a", false, 0).await, Some("A".into()));
        for is_single_use in [false, true] {
            assert_eq!(send("a", is_single_use, 5).await, None);
            assert_eq!(
                send("b", is_single_use, 0).await,
                None,
                "a call is still in flight"
            );
            sleep(Duration::from_secs(5)).await;
            assert_eq!(send("a", is_single_use, 5).await, Some("A".into()));
            assert_eq!(send("b", is_single_use, 0).await, Some("B".into()));
            let again = send("a", is_single_use, 5).await;
            assert_eq!(again.is_none(), is_single_use);
            sleep(LATE_RESPONSE_TTL).await;
        }
        assert_eq!(notify.load(Ordering::Relaxed), 3);
    }
}
