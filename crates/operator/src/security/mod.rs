//! Generation of keys, certificates and passwords. `backlot_core` decides when they are needed.

pub mod certificates;
pub mod pki;
pub mod user_certificate;

pub(crate) mod cert_manager;
pub(crate) mod metrics_certificate;
pub(crate) mod own_secrets;
