//! The door: connections whose clients have not proven who they are. Invariant: silent ones keep
//! nobody out. There is always room for one more, because the oldest has to go: a client that
//! means it needs some milliseconds to show its certificate or to get its answer.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::net::IpAddr;
use std::rc::Rc;

use tokio::task::AbortHandle;

/// Connections at once from everywhere.
const CONNECTIONS: usize = 128;
/// Connections at once from one address.
const PER_ADDRESS: usize = 8;

/// The connections in the order in which they came.
#[derive(Clone, Debug, Default)]
pub struct Door {
    waiting: Rc<RefCell<VecDeque<Waiting>>>,
    is_behind_nat: bool,
}

#[derive(Debug)]
struct Waiting {
    place: Rc<()>,
    address: IpAddr,
    task: AbortHandle,
}

/// A connection's place at the door, left when this is dropped.
#[derive(Debug)]
pub struct Place {
    door: Door,
    place: Rc<()>,
}

impl Door {
    /// One at which addresses say nothing: through a node port, friend and stranger have the same.
    pub fn behind_nat() -> Self {
        Self {
            is_behind_nat: true,
            ..Self::default()
        }
    }

    /// Runs the task of a new connection from `address`; `task` makes it and gets the place.
    pub fn enter<T: Future<Output = ()> + 'static>(
        &self,
        address: IpAddr,
        task: impl FnOnce(Place) -> T,
    ) {
        let address = address.to_canonical();
        let place = Rc::new(());
        let task = tokio::task::spawn_local(task(Place {
            door: self.clone(),
            place: place.clone(),
        }));
        let mut waiting = self.waiting.borrow_mut();
        waiting.push_back(Waiting {
            place,
            address,
            task: task.abort_handle(),
        });
        let from_there = |other: &&Waiting| !self.is_behind_nat && other.address == address;
        let oldest = if waiting.iter().filter(from_there).count() > PER_ADDRESS {
            waiting.iter().position(|other| from_there(&other))
        } else {
            (waiting.len() > CONNECTIONS).then_some(0)
        };
        if let Some(oldest) = oldest.and_then(|index| waiting.remove(index)) {
            oldest.task.abort();
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut waiting = self.door.waiting.borrow_mut();
        waiting.retain(|other| !Rc::ptr_eq(&other.place, &self.place));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Opens connections that stay silent, and says which are still there.
    async fn open(addresses: impl Iterator<Item = [u8; 4]>) -> Vec<bool> {
        let door = Door::default();
        let open: Vec<_> = addresses
            .map(|address| {
                let (alive, is_alive) = tokio::sync::oneshot::channel::<()>();
                door.enter(address.into(), |place| async move {
                    let _held = (place, alive);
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
    async fn the_oldest_goes_first_by_address_and_in_all() {
        let one = open((0..20).map(|_| [10, 0, 0, 1])).await;
        assert_eq!(one, [[false; 12].as_slice(), &[true; 8]].concat());
        let many = open((0..130).map(|number| [10, 0, 0, number])).await;
        assert_eq!(many, [[false; 2].as_slice(), &[true; 128]].concat());
    }
}
