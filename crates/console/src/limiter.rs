//! Limits concurrent requests and watches, so that one tenant cannot starve the others.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use http::StatusCode;

use crate::backend::tenant;
use crate::failure::Failure;

/// Maximum concurrent requests of all users. Lower than a port's connection limit, which leaves
/// room for the API server's health probes.
const MAX_TOTAL: usize = 768;

/// Counts the open requests of each user.
pub struct RequestLimiter {
    max_per_user: usize,
    by_user: Mutex<HashMap<String, Weak<()>>>,
}

/// A permit for one request. Dropping it releases the permit.
pub type RequestPermit = Arc<()>;

impl RequestLimiter {
    /// Creates a limiter that allows each user `max_per_user` requests at a time.
    pub fn new(max_per_user: usize) -> Self {
        Self {
            max_per_user,
            by_user: Mutex::default(),
        }
    }

    /// Acquires a permit for one request by `user`.
    ///
    /// # Errors
    ///
    /// Returns 429 if the user has reached the limit, or if the user's tenant would hold more permits
    /// than remain free.
    pub fn take(&self, user: &str) -> Result<RequestPermit, Failure> {
        let mut by_user = self.by_user.lock().unwrap_or_else(PoisonError::into_inner);
        by_user.retain(|_, it| it.strong_count() > 0);
        let total: usize = by_user.values().map(Weak::strong_count).sum();
        let held_by_tenant: usize = (by_user.iter())
            .filter(|(holder, _)| tenant(holder) == tenant(user))
            .map(|(_, permits)| permits.strong_count())
            .sum();
        let permit = by_user
            .get(user)
            .and_then(Weak::upgrade)
            .unwrap_or_default();
        let free = MAX_TOTAL.saturating_sub(total + 1);
        if held_by_tenant >= free {
            let message = "too many requests and watches are open on this server. Close some, or \
                           retry later. All service accounts of a namespace share one limit";
            return Err(Failure::new(StatusCode::TOO_MANY_REQUESTS, message));
        }
        if Arc::strong_count(&permit) > self.max_per_user {
            let message = format!(
                "too many requests and watches are open; the limit per user is {}",
                self.max_per_user
            );
            return Err(Failure::new(StatusCode::TOO_MANY_REQUESTS, message));
        }
        by_user.insert(user.to_owned(), Arc::downgrade(&permit));
        Ok(permit)
    }
}
