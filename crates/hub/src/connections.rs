//! Bounds the connections of a port, without letting one client lock out the others.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};

use tokio::task::JoinHandle;

/// Which connection of the address that has the most is closed when the limit is exceeded.
#[derive(Clone, Copy)]
pub(crate) enum Evict {
    /// Lets new clients in, even if they share the address of a flood.
    Oldest,
    /// Protects long-lived connections, even if they share the address of a flood.
    Newest,
}

/// The tasks that serve open connections. Dropping this closes all of them.
pub(crate) struct Connections {
    limit: usize,
    evict: Evict,
    /// Oldest first, with their clients' addresses.
    open: Mutex<Vec<(IpAddr, JoinHandle<()>)>>,
}

impl Connections {
    pub(crate) fn new(limit: usize, evict: Evict) -> Self {
        let open = Mutex::default();
        Self { limit, evict, open }
    }

    /// Runs `serve` for a connection from `client`. If that exceeds the limit, the address that has
    /// the most connections loses one.
    pub(crate) fn spawn(&self, client: IpAddr, serve: impl Future<Output: Send> + Send + 'static) {
        let task = tokio::spawn(async move { drop(serve.await) });
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        open.retain(|(_, task)| !task.is_finished());
        open.push((client, task));
        if open.len() <= self.limit {
            return;
        }
        let mut counts = HashMap::<IpAddr, usize>::new();
        for (address, _) in &*open {
            *counts.entry(*address).or_default() += 1;
        }
        let most = counts.values().max();
        let is_busiest = |(address, _): &(IpAddr, _)| counts.get(address) == most;
        let evicted = match self.evict {
            Evict::Oldest => open.iter().position(is_busiest),
            Evict::Newest => open.iter().rposition(is_busiest),
        };
        if let Some(index) = evicted {
            open.remove(index).1.abort();
        }
    }
}

impl Drop for Connections {
    fn drop(&mut self) {
        let open = self.open.get_mut().unwrap_or_else(PoisonError::into_inner);
        for (_, task) in open {
            task.abort();
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_client_with_many_connections_displaces_only_its_own() {
        for (evict, closed, kept) in [(Evict::Oldest, 9, 10), (Evict::Newest, 6, 5)] {
            let connections = Connections::new(8, evict);
            let open = |host: u8| {
                let (sender, receiver) = oneshot::channel::<()>();
                connections.spawn([10, 0, 0, host].into(), receiver);
                sender
            };
            let earlier = open(1);
            let mut flood: Vec<_> = (0..16).map(|_| open(2)).collect();
            let mut later = open(3);
            flood[closed].closed().await;
            assert!(!earlier.is_closed() && !later.is_closed() && !flood[kept].is_closed());
            drop(connections);
            later.closed().await;
        }
    }
}
