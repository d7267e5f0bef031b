//! Bounds the memory that open requests occupy, so that one tenant cannot exhaust it for the others.
//!
//! A request reserves an estimate for everything that it reads from Kubernetes, and later the size
//! of its page until that is sent. A tenant may hold at most as much as remains free. This is the
//! dynamic threshold of Choudhury and Hahne (IEEE/ACM Transactions on Networking 6(2), 1998).

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use axum::body::{Body, Bytes};
use axum::response::Response;
use futures::StreamExt as _;
use http::{Request, StatusCode};
use kube::Client;
use tower::BoxError;

use crate::failure::{Exhausted, Failure};

/// Bytes for all tenants together. The chart limits the console's pod to 512 MiB.
const CAPACITY: usize = 384 << 20;
/// Bytes that every request reserves for its connections and their buffers.
const BYTES_PER_REQUEST: usize = 1 << 20;
/// A text exists as a decoded string, as a table cell and in each enclosing part of the page.
const COPIES: usize = 8;
/// Size of the copies of a character that HTML escapes, such as `&quot;`.
const BYTES_PER_ESCAPED: usize = 32;
/// Size of the buffers of a WebSocket connection.
const BYTES_PER_WEBSOCKET: usize = 256 << 10;
/// Estimated size of a decoded JSON object or array, and of each of its further values.
const BYTES_PER_OBJECT: usize = 512;
const BYTES_PER_VALUE: usize = 64;

/// The reserved bytes of each tenant that has an open request.
#[derive(Default)]
pub struct MemoryBudget(Mutex<HashMap<String, usize>>);

impl MemoryBudget {
    /// Reserves memory for a new request of `tenant`.
    ///
    /// # Errors
    ///
    /// Returns 429 if the tenant has used its share.
    pub fn reserve(self: &Arc<Self>, tenant: &str) -> Result<Arc<Reservation>, Failure> {
        let reservation = Reservation {
            budget: Arc::clone(self),
            tenant: tenant.to_owned(),
            bytes: AtomicUsize::new(0),
        };
        reservation.grow(BYTES_PER_REQUEST)?;
        Ok(Arc::new(reservation))
    }

    fn by_tenant(&self) -> MutexGuard<'_, HashMap<String, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The memory of one request. Dropping it returns the memory to the budget.
pub struct Reservation {
    budget: Arc<MemoryBudget>,
    tenant: String,
    /// Changes only while the budget is locked.
    bytes: AtomicUsize,
}

impl Reservation {
    /// Wraps `client` so that reading a response fails once the tenant has used its share.
    pub fn limit(self: &Arc<Self>, client: Client) -> Client {
        let reservation = Arc::clone(self);
        let service = tower::service_fn(move |request: Request<kube::client::Body>| {
            let (client, reservation) = (client.clone(), Arc::clone(&reservation));
            async move {
                let (head, body) = client.send(request).await?.into_parts();
                let chunks = Body::new(body).into_data_stream().map(move |chunk| {
                    let chunk = chunk?;
                    reservation.add_decoded(&chunk)?;
                    Ok::<_, BoxError>(chunk)
                });
                Ok::<_, kube::Error>(Response::from_parts(head, Body::from_stream(chunks)))
            }
        });
        Client::new(service, "default")
    }

    /// Reserves memory for decoding and rendering `chunk`, a part of a JSON document or of a log.
    ///
    /// # Errors
    ///
    /// Fails if the tenant has used its share.
    pub(crate) fn add_decoded(&self, chunk: &[u8]) -> Result<(), Exhausted> {
        self.grow(decoded_size(chunk))
    }

    /// Reserves memory for `count` WebSocket connections, which [`Self::limit`] does not see.
    ///
    /// # Errors
    ///
    /// Fails if the tenant has used its share.
    pub(crate) fn add_websockets(&self, count: usize) -> Result<(), Exhausted> {
        self.grow(count * BYTES_PER_WEBSOCKET)
    }

    /// Reserves only the size of `response`, until it has been sent. A browser can delay that.
    ///
    /// # Errors
    ///
    /// Returns 429 if the page exceeds the tenant's share.
    pub(crate) async fn hold_until_sent(
        self: Arc<Self>,
        response: Response,
    ) -> Result<Response, Failure> {
        let (head, body) = response.into_parts();
        let content = axum::body::to_bytes(body, CAPACITY).await;
        let content = content
            .map_err(|it| Failure::new(StatusCode::INTERNAL_SERVER_ERROR, it.to_string()))?;
        let needed = BYTES_PER_REQUEST.max(content.len());
        match needed.checked_sub(self.bytes.load(Ordering::Relaxed)) {
            Some(0) | None => self.shrink_to(needed),
            Some(missing) => self.grow(missing)?,
        }
        let page = Bytes::from_owner(Page {
            content,
            _reservation: self,
        });
        Ok(Response::from_parts(head, page.into()))
    }

    fn grow(&self, bytes: usize) -> Result<(), Exhausted> {
        let mut by_tenant = self.budget.by_tenant();
        let free = CAPACITY.saturating_sub(by_tenant.values().sum::<usize>() + bytes);
        let own = by_tenant.get(&self.tenant).unwrap_or(&0) + bytes;
        if own > free {
            return Err(Exhausted);
        }
        by_tenant.insert(self.tenant.clone(), own);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    fn shrink_to(&self, bytes: usize) {
        let mut by_tenant = self.budget.by_tenant();
        let before = self.bytes.fetch_min(bytes, Ordering::Relaxed);
        if let Some(own) = by_tenant.get_mut(&self.tenant) {
            *own -= before.saturating_sub(bytes);
        }
        by_tenant.retain(|_, own| *own > 0);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

/// A rendered page that keeps its reservation alive.
struct Page {
    content: Bytes,
    _reservation: Arc<Reservation>,
}

impl AsRef<[u8]> for Page {
    fn as_ref(&self) -> &[u8] {
        &self.content
    }
}

/// Estimates the bytes that a part of a JSON document occupies while it is decoded and rendered.
fn decoded_size(chunk: &[u8]) -> usize {
    let size = |byte: &u8| match byte {
        b'{' | b'[' => BYTES_PER_OBJECT,
        b',' => BYTES_PER_VALUE,
        b'"' | b'&' | b'<' | b'>' => BYTES_PER_ESCAPED,
        _ => COPIES,
    };
    chunk.iter().map(size).sum()
}

#[cfg(test)]
mod tests {
    use axum::response::IntoResponse as _;

    use super::*;

    fn exhaust(budget: &Arc<MemoryBudget>, tenant: &str) -> Vec<Arc<Reservation>> {
        std::iter::from_fn(|| budget.reserve(tenant).ok()).collect()
    }

    #[test]
    fn each_tenant_gets_half_of_what_the_others_leave() {
        let budget = Arc::default();
        let held = ["a", "b", "c"].map(|tenant| exhaust(&budget, tenant));
        assert_eq!(held.each_ref().map(Vec::len), [192, 96, 48]);
        drop(held);
        assert!(budget.by_tenant().is_empty());
    }

    #[tokio::test]
    async fn a_page_stays_reserved_until_its_last_byte_is_dropped() {
        let budget = Arc::<MemoryBudget>::default();
        let reservation = budget.reserve("a").unwrap();
        reservation.grow(100 << 20).unwrap();
        let page = vec![0_u8; 5 << 20].into_response();
        let response = reservation.hold_until_sent(page).await.unwrap();
        let mut chunks = response.into_body().into_data_stream();
        let unsent = chunks.next().await;
        drop(chunks);
        assert_eq!(budget.by_tenant()["a"], 5 << 20);
        drop(unsent);
        assert!(budget.by_tenant().is_empty());
    }
}
