//! The Databases of a run. Each has three members, as far as the limit on open files allows.

use anyhow::{Result, ensure};
use backlot_api::Database;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use kube::api::{Api, PostParams};
use serde_json::json;

use crate::control_plane::ControlPlane;
use crate::volumes;
use crate::writer::{CONCURRENCY, name};

/// Open files that are kept free for calls to members, and for the second batch of Databases.
const RESERVED_FILES: usize = 2500;

/// A number of Databases with one or three members.
#[derive(Clone, Copy, Debug)]
pub struct Fleet {
    /// Number of Databases.
    pub databases: usize,
    /// Number of Databases with three members.
    replicated: usize,
    /// Maximum number of connections to members.
    connections: usize,
}

impl Fleet {
    /// Returns a fleet whose members one process can connect to with `open_files` files.
    ///
    /// # Errors
    ///
    /// Fails if the limit is too low even for one member per Database.
    pub fn fitting(databases: usize, open_files: usize) -> Result<Self> {
        let connections = open_files.saturating_sub(RESERVED_FILES);
        ensure!(
            databases <= connections,
            "{databases} databases need a hard limit of {} open files (ulimit -Hn)",
            databases + RESERVED_FILES
        );
        Ok(Self {
            databases,
            replicated: databases.min((connections - databases) / 2),
            connections,
        })
    }

    /// Returns a fleet of at most `databases` of these Databases.
    pub fn limited_to(self, databases: usize) -> Self {
        let databases = self.databases.min(databases);
        Self {
            databases,
            replicated: self.replicated.min(databases),
            ..self
        }
    }

    /// Total number of members.
    pub fn members(self) -> usize {
        self.databases + 2 * self.replicated
    }

    /// Whether the simulated agents can accept the connections of two operator replicas.
    pub fn allows_standby(self) -> bool {
        2 * self.members() <= self.connections
    }

    /// Spreads the replicated Databases evenly, starting with the first.
    fn members_of(self, number: usize) -> usize {
        let is_replicated = number * self.replicated % self.databases < self.replicated;
        if is_replicated { 3 } else { 1 }
    }

    /// Creates the Databases.
    ///
    /// # Errors
    ///
    /// Fails if the API server rejects one.
    pub async fn create(self, plane: &ControlPlane, namespace: &str) -> Result<()> {
        let api = Api::<Database>::namespaced(plane.client.clone(), namespace);
        let create = async |number: usize| -> Result<()> {
            let database = json!({
                "metadata": {"name": name(number)},
                "spec": {
                    "className": "fake",
                    "members": self.members_of(number),
                    "resources": {"limits": {"memory": "128Mi"}},
                    "storage": {"size": "1Gi", "storageClassName": volumes::CLASS},
                    "config": {"greeting": "hello"},
                },
            });
            api.create(&PostParams::default(), &serde_json::from_value(database)?)
                .await?;
            Ok(())
        };
        stream::iter(0..self.databases)
            .map(create)
            .buffer_unordered(CONCURRENCY)
            .try_collect()
            .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_reduced_only_to_fit_the_open_file_limit() {
        for (databases, members) in [(1, 3), (370, 1110), (10_000, 17_500)] {
            let fleet = Fleet::fitting(databases, 20_000).unwrap();
            let created: usize = (0..databases).map(|it| fleet.members_of(it)).sum();
            assert_eq!((fleet.members(), created), (members, members));
        }
        assert!(Fleet::fitting(18_000, 20_000).is_err());
    }
}
