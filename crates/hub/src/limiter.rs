//! Limits concurrent requests and watches, so that one user cannot starve the others.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use http::StatusCode;

use crate::failure::Failure;

const MAX_PER_USER: usize = 32;
/// Maximum concurrent requests of all users. Lower than a port's connection limit, which leaves
/// room for the API server's health probes.
const MAX_TOTAL: usize = 768;

#[derive(Default)]
pub(crate) struct RequestLimiter(Mutex<HashMap<String, Weak<()>>>);

/// A permit for one request. Dropping it releases the permit.
pub(crate) type RequestPermit = Arc<()>;

impl RequestLimiter {
    /// Acquires a permit for one request by `user`. Fails with 429 if the per-user or total limit
    /// of concurrent requests is reached.
    ///
    /// # Errors
    ///
    /// Returns 429 if the per-user or total limit is reached.
    pub fn take(&self, user: &str) -> Result<RequestPermit, Failure> {
        let mut by_user = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        by_user.retain(|_, it| it.strong_count() > 0);
        let total: usize = by_user.values().map(Weak::strong_count).sum();
        let permit = by_user
            .get(user)
            .and_then(Weak::upgrade)
            .unwrap_or_default();
        if total >= MAX_TOTAL || Arc::strong_count(&permit) > MAX_PER_USER {
            let message = format!(
                "too many requests and watches are open; the limit per user is {MAX_PER_USER}"
            );
            return Err(Failure::new(StatusCode::TOO_MANY_REQUESTS, message));
        }
        by_user.insert(user.to_owned(), Arc::downgrade(&permit));
        Ok(permit)
    }
}
