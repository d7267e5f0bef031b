//! Limits the number of unauthenticated connections.
//!
//! Invariant: idle connections cannot lock out other clients. At the limit, a new connection evicts
//! the oldest. A legitimate client needs only milliseconds to authenticate or to get its response.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::net::IpAddr;
use std::rc::Rc;

use tokio::task::AbortHandle;

/// Maximum number of unauthenticated connections.
const CONNECTIONS: usize = 128;
/// Maximum number of unauthenticated connections per source address.
const PER_ADDRESS: usize = 8;

/// Tracks unauthenticated connections in order of arrival.
#[derive(Clone, Debug, Default)]
pub struct ConnectionLimiter {
    waiting: Rc<RefCell<VecDeque<Waiting>>>,
    is_behind_nat: bool,
}

#[derive(Debug)]
struct Waiting {
    slot: Rc<()>,
    address: IpAddr,
    task: AbortHandle,
}

/// An unauthenticated connection's entry in the connection limiter. Once the entry is dropped, the
/// limiter no longer closes that connection to make room for others.
#[derive(Debug)]
pub struct Slot {
    limiter: ConnectionLimiter,
    slot: Rc<()>,
}

impl ConnectionLimiter {
    /// Creates a connection limiter without a per-address limit, because clients that connect
    /// through a `NodePort` Service share a source address.
    pub fn behind_nat() -> Self {
        Self {
            is_behind_nat: true,
            ..Self::default()
        }
    }

    /// Spawns `task` for a new connection from `address`. If the total or per-address connection
    /// limit is reached, closes the oldest connection that counts towards it.
    pub fn enter<T: Future<Output = ()> + 'static>(
        &self,
        address: IpAddr,
        task: impl FnOnce(Slot) -> T,
    ) {
        let address = address.to_canonical();
        let slot = Rc::new(());
        let task = tokio::task::spawn_local(task(Slot {
            limiter: self.clone(),
            slot: slot.clone(),
        }));
        let mut waiting = self.waiting.borrow_mut();
        waiting.push_back(Waiting {
            slot,
            address,
            task: task.abort_handle(),
        });
        let same_address = |other: &&Waiting| !self.is_behind_nat && other.address == address;
        let oldest = if waiting.iter().filter(same_address).count() > PER_ADDRESS {
            waiting.iter().position(|other| same_address(&other))
        } else {
            (waiting.len() > CONNECTIONS).then_some(0)
        };
        if let Some(oldest) = oldest.and_then(|index| waiting.remove(index)) {
            oldest.task.abort();
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut waiting = self.limiter.waiting.borrow_mut();
        waiting.retain(|other| !Rc::ptr_eq(&other.slot, &self.slot));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Opens idle connections and returns which of them remain open.
    async fn open(addresses: impl Iterator<Item = [u8; 4]>) -> Vec<bool> {
        let limiter = ConnectionLimiter::default();
        let open: Vec<_> = addresses
            .map(|address| {
                let (alive, is_alive) = tokio::sync::oneshot::channel::<()>();
                limiter.enter(address.into(), |slot| async move {
                    let _held = (slot, alive);
                    std::future::pending::<()>().await;
                });
                is_alive
            })
            .collect();
        tokio::task::yield_now().await;
        let is_open = |mut end: tokio::sync::oneshot::Receiver<()>| {
            end.try_recv() == Err(tokio::sync::oneshot::error::TryRecvError::Empty)
        };
        open.into_iter().map(is_open).collect()
    }

    #[tokio::test(flavor = "local")]
    async fn the_oldest_connection_is_evicted_per_address_and_overall() {
        let one = open((0..20).map(|_| [10, 0, 0, 1])).await;
        assert_eq!(one, [[false; 12].as_slice(), &[true; 8]].concat());
        let many = open((0..130).map(|number| [10, 0, 0, number])).await;
        assert_eq!(many, [[false; 2].as_slice(), &[true; 128]].concat());
    }
}
