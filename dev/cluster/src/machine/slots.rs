//! Assigns each cluster a slot: a small number that determines its host-facing IP addresses.
//!
//! Slots are stored in `/run`, so they disappear at reboot together with the network devices. A
//! lock file serializes allocation.

use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};

use crate::files::{lock_exclusive, write};
use crate::layout::Layout;

const FOLDER: &str = "/run/backlot";
/// Number of /30 subnets in the documentation range 198.51.100.0/24.
const SLOTS: u8 = 64;

/// A number that is unique among the local clusters on this host. It determines the cluster's
/// host-facing /30 subnet and network device.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Slot(u8);

impl Slot {
    /// The machine's address in the cluster's /30.
    pub fn machine(self) -> Ipv4Addr {
        Ipv4Addr::new(198, 51, 100, self.0 * 4 + 1)
    }

    /// The API server's address in the cluster's /30.
    pub fn api_server(self) -> Ipv4Addr {
        Ipv4Addr::new(198, 51, 100, self.0 * 4 + 2)
    }

    /// The machine's network device towards the cluster.
    pub fn device(self) -> String {
        format!("backlot{}", self.0)
    }

    /// Returns the cluster's slot, and allocates one if needed.
    ///
    /// # Errors
    /// No slot is free, the name is used by another cache, or the slot cannot be recorded.
    pub fn take(layout: &Layout) -> Result<Self> {
        let _lock = lock()?;
        check_name(layout)?;
        if let Some(slot) = Self::of(layout) {
            return Ok(slot);
        }
        let Some(number) = (0..SLOTS).find(|number| owner(*number).is_none()) else {
            bail!(
                "the limit of {SLOTS} clusters is reached: remove one with `cargo xtask cluster \
                 down`"
            )
        };
        write(&file(number), layout.directory.display().to_string())?;
        Ok(Self(number))
    }

    /// The cluster's slot, if it has one.
    pub fn of(layout: &Layout) -> Option<Self> {
        (0..SLOTS)
            .find(|number| owner(*number).is_some_and(|folder| folder == layout.directory))
            .map(Self)
    }

    /// Calls `clean_up` if no cluster has a slot. No cluster can start until it returns.
    ///
    /// # Errors
    /// The lock cannot be acquired or `clean_up` fails.
    pub fn when_all_are_free(clean_up: impl FnOnce() -> Result<()>) -> Result<()> {
        let _lock = lock()?;
        if (0..SLOTS).all(|number| owner(number).is_none()) {
            clean_up()?;
        }
        Ok(())
    }

    /// Frees the slot.
    ///
    /// # Errors
    /// The lock cannot be acquired or the slot's file cannot be removed.
    pub fn release(self) -> Result<()> {
        let _lock = lock()?;
        let path = file(self.0);
        fs::remove_file(&path).with_context(|| format!("remove {}", path.display()))
    }
}

/// Returns the slot of a running cluster.
///
/// # Errors
/// The cluster is not running.
pub fn running(layout: &Layout) -> Result<Slot> {
    match Slot::of(layout) {
        Some(slot) => Ok(slot),
        None => bail!(
            "cluster {} is not running: start it with `cargo xtask cluster up --name {0}`",
            layout.name
        ),
    }
}

/// Checks that the cluster's name is unique on the host, because kernel resources are named by it.
///
/// # Errors
/// A cluster with the same name is running from a different cache directory.
pub fn check_name(layout: &Layout) -> Result<()> {
    let other = (0..SLOTS).filter_map(owner).find(|folder| {
        folder.file_name() == layout.directory.file_name() && *folder != layout.directory
    });
    match other {
        Some(folder) => bail!(
            "another cluster named {} runs on this machine, in {}: choose another --name, or set \
             BACKLOT_CACHE to that cluster's cache",
            layout.name,
            folder.display()
        ),
        None => Ok(()),
    }
}

/// The folder of the cluster that has the slot.
fn owner(number: u8) -> Option<PathBuf> {
    fs::read_to_string(file(number)).ok().map(PathBuf::from)
}

fn file(number: u8) -> PathBuf {
    Path::new(FOLDER).join("slots").join(number.to_string())
}

fn lock() -> Result<File> {
    lock_exclusive(&Path::new(FOLDER).join("lock"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_slot_has_its_own_subnet() {
        for number in 0..SLOTS {
            let slot = Slot(number);
            let [machine, server] =
                [slot.machine(), slot.api_server()].map(|address| address.octets()[3]);
            assert_eq!(machine / 4, server / 4);
            assert_eq!(machine / 4, number);
            assert!(slot.device().len() <= 15);
        }
    }
}
