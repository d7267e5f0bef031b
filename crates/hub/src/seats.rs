//! How many requests and watches people may have open, so that no one of them takes the hub from the others.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use http::StatusCode;

use crate::failure::Failure;

const MOST_OF_ONE: usize = 32;
/// Fewer than a port has connections: the API server's own probes must get through.
const MOST_OF_ALL: usize = 768;

#[derive(Default)]
pub(crate) struct Seats(Mutex<HashMap<String, Weak<()>>>);

/// Free again when it is dropped.
pub(crate) type Seat = Arc<()>;

impl Seats {
    pub fn take(&self, user: &str) -> Result<Seat, Failure> {
        let mut taken = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        taken.retain(|_, it| it.strong_count() > 0);
        let all: usize = taken.values().map(Weak::strong_count).sum();
        let seat = taken.get(user).and_then(Weak::upgrade).unwrap_or_default();
        if all >= MOST_OF_ALL || Arc::strong_count(&seat) > MOST_OF_ONE {
            let why = format!(
                "too many requests and watches are open; one person may have {MOST_OF_ONE}"
            );
            return Err(Failure::new(StatusCode::TOO_MANY_REQUESTS, why));
        }
        taken.insert(user.to_owned(), Arc::downgrade(&seat));
        Ok(seat)
    }
}
