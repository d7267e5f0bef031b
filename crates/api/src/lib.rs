//! The custom resources of Backlot, group `backlot.dev`, and the labels and annotations on what it
//! makes.
//!
//! Invariant: types only. What a field means to a cluster is decided in `backlot-core`.

#![expect(
    clippy::duplicated_attributes,
    reason = "each printer column has a type and a path"
)]

pub mod account;
pub mod backup;
pub mod backup_store;
mod changes;
pub mod database;
pub mod database_class;
pub mod database_image;
pub mod database_object;
pub mod database_quota;
mod exposure;
mod failover;
pub mod fleet;
mod group;
pub mod job;
pub mod labels;
pub mod link;
pub mod metadata;
pub mod operation;
mod placement;
pub mod protection;
pub mod reason;
pub mod rollout;
pub mod tls_route;
pub mod volume_snapshot;

mod address;
mod scalar;
mod schema;
mod shared;
mod tls;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::CustomResourceExt as _;

pub use account::{Account, AccountSpec, AccountStatus};
pub use backup::{Backup, BackupSpec, BackupStatus};
pub use backup_store::{BackupStore, BackupStoreSpec};
pub use database::{Database, DatabaseSpec, DatabaseStatus};
pub use database_class::{DatabaseClass, DatabaseClassSpec, DatabaseClassStatus};
pub use database_image::{DatabaseImage, DatabaseImageSpec};
pub use database_object::DatabaseObject;
pub use database_quota::DatabaseQuota;
pub use operation::{Operation, OperationSpec, OperationStatus};
pub use reason::Reason;
pub use rollout::Rollout;
pub use scalar::Scalar;
pub use shared::Shared;
pub use volume_snapshot::VolumeSnapshot;

/// Every definition of a custom resource.
pub fn definitions() -> Vec<CustomResourceDefinition> {
    let mut definitions = vec![
        Account::crd(),
        Backup::crd(),
        BackupStore::crd(),
        Database::crd(),
        DatabaseClass::crd(),
        DatabaseImage::crd(),
        link::DatabaseLink::crd(),
        DatabaseObject::crd(),
        DatabaseQuota::crd(),
        link::LinkGrant::crd(),
        link::LinkHalf::crd(),
        Operation::crd(),
        Rollout::crd(),
    ];
    definitions
        .iter_mut()
        .for_each(schema::default_observed_generation);
    definitions
}

/// Field manager of every write.
pub const FIELD_MANAGER: &str = "backlot";
/// API group of the custom resources.
pub const GROUP: &str = "backlot.dev";
