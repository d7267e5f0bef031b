//! What clusters have on the machine outside of their folders, mostly in the kernel: named by the
//! cluster, so that it is found again by whoever takes the cluster down.

pub mod cgroup;
pub mod mounts;
pub mod network;
pub mod requirements;
pub mod shared;
pub mod slots;
