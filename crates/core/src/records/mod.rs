//! State that is stored in the cluster Secret, in annotations or in status, and that several
//! modules read.

pub mod backup_settings;
pub mod import_record;
pub mod keyring;
pub mod ledger;
pub mod link_record;
pub mod origin;
pub mod receipt;
pub mod staging;

pub(crate) mod bootstrap_record;
pub(crate) mod claim_request;
pub(crate) mod old_proxies;
