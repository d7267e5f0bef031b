//! Limits how much one namespace stores.
//!
//! Movers do not coordinate. Each one lists the namespace's objects again after it has written a
//! twentieth of the quota, which bounds how far concurrent movers can exceed it.

use std::sync::{Mutex, PoisonError};

use anyhow::{Result, ensure};

use super::Store;

/// A write does not fit into the quota. Sizes are in MiB.
#[derive(Debug, thiserror::Error)]
#[error(
    "the namespace's backup storage quota is exhausted ({used} of {limit} MiB used). Reduce \
     spec.backup.retention, turn \
     spec.backup.logArchive off to discard the archived log, or ask an administrator to raise spec.quota of the \
     BackupStore"
)]
pub(crate) struct QuotaExhausted {
    used: u64,
    limit: u64,
}

/// The quota of a namespace, shared by all threads of a mover.
#[derive(Debug)]
pub struct Quota {
    limit: u64,
    /// Bytes that may be written before usage is measured again.
    allowance: Mutex<u64>,
}

impl Quota {
    /// A quota of `limit` bytes.
    pub fn new(limit: u64) -> Self {
        Self {
            limit,
            allowance: Mutex::new(0),
        }
    }

    /// Reserves `bytes` of the namespace's storage quota for a write. Fails if the quota would be
    /// exceeded.
    pub(super) fn reserve(&self, namespace: &Store, bytes: u64) -> Result<()> {
        let mut allowance = self
            .allowance
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if *allowance < bytes {
            let used: u64 = namespace.list()?.iter().map(|(_, size)| size).sum();
            let free = self.limit.saturating_sub(used);
            ensure!(
                bytes <= free,
                QuotaExhausted {
                    used: used.div_ceil(1 << 20),
                    limit: self.limit.div_ceil(1 << 20)
                }
            );
            *allowance = free.min(self.limit / 20).max(bytes);
        }
        *allowance -= bytes;
        Ok(())
    }
}
