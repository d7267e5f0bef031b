//! TLS certificates, credential rotation, and the encrypted copy of the cluster Secret on retained
//! volumes.

pub mod credentials;
pub mod escrow;

pub(crate) mod tls;
