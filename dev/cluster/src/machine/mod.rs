//! Host resources outside a cluster's directory, mostly in the kernel. They are named after the
//! cluster so that `down` can find them.

pub mod cgroup;
pub mod mounts;
pub mod network;
pub mod requirements;
pub mod shared;
pub mod slots;
