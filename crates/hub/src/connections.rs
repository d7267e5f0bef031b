//! Bounds the connections of a port, without letting one client lock out the others.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};

use tokio::task::JoinHandle;

/// The tasks that serve open connections. Dropping this closes all of them.
pub(crate) struct Connections {
    limit: usize,
    /// Oldest first, with their clients' addresses.
    open: Mutex<Vec<(IpAddr, JoinHandle<()>)>>,
}

impl Connections {
    pub(crate) fn new(limit: usize) -> Self {
        let open = Mutex::default();
        Self { limit, open }
    }

    /// Runs `serve` for a connection from `client`. If that exceeds the limit, the address that has
    /// the most connections loses its oldest.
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
        if let Some(oldest) = open
            .iter()
            .position(|(address, _)| counts.get(address) == most)
        {
            open.remove(oldest).1.abort();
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
        let connections = Connections::new(8);
        let open = |host: u8| {
            let (sender, receiver) = oneshot::channel::<()>();
            connections.spawn([10, 0, 0, host].into(), receiver);
            sender
        };
        let earlier = open(1);
        let mut flood: Vec<_> = (0..16).map(|_| open(2)).collect();
        let mut later = open(3);
        flood[9].closed().await;
        assert!(!earlier.is_closed() && !later.is_closed() && !flood[10].is_closed());
        drop(connections);
        later.closed().await;
    }
}
