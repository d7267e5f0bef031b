//! The custom resources of the `backlot.dev` API group, and the labels and annotations on the
//! objects that Backlot creates.
//!
//! Invariant: this crate contains only types. `backlot-core` implements their behaviour.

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
mod files;
pub mod fleet;
mod group;
pub mod import;
pub mod job;
pub mod labels;
pub mod link;
pub mod metadata;
pub mod operation;
mod placement;
pub mod progress;
pub mod protection;
pub mod reason;
pub mod rollout;
pub mod tls_route;
pub mod upgrade;
pub mod volume_snapshot;

mod address;
mod crd;
mod pascal_case;
mod scalar;
mod schema;
mod shared;
mod tls;
mod warning;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;

pub use account::{DatabaseAccount, DatabaseAccountSpec, DatabaseAccountStatus};
pub use backup::{DatabaseBackup, DatabaseBackupSpec, DatabaseBackupStatus};
pub use backup_store::{BackupStore, BackupStoreSpec};
pub use crd::definition;
pub use database::{Database, DatabaseSpec, DatabaseStatus};
pub use database_class::{DatabaseClass, DatabaseClassSpec, DatabaseClassStatus};
pub use database_image::{DatabaseImage, DatabaseImageSpec};
pub use database_object::DatabaseObject;
pub use database_quota::DatabaseQuota;
pub use operation::{DatabaseOperation, DatabaseOperationSpec, DatabaseOperationStatus};
pub use reason::Reason;
pub use rollout::DatabaseRollout;
pub use scalar::Scalar;
pub use shared::Shared;
pub use volume_snapshot::VolumeSnapshot;

/// Returns the custom resource definitions that the Helm chart installs.
pub fn definitions() -> Vec<CustomResourceDefinition> {
    let mut definitions = vec![
        definition::<DatabaseAccount>(),
        definition::<DatabaseBackup>(),
        definition::<BackupStore>(),
        definition::<Database>(),
        definition::<DatabaseClass>(),
        definition::<DatabaseImage>(),
        definition::<link::DatabaseLink>(),
        definition::<DatabaseObject>(),
        definition::<DatabaseQuota>(),
        definition::<link::LinkGrant>(),
        definition::<link::LocalDatabaseLink>(),
        definition::<DatabaseOperation>(),
        definition::<DatabaseRollout>(),
    ];
    for definition in &mut definitions {
        schema::default_observed_generation(definition);
        schema::prune_null_enums(definition);
        schema::allow_emptied_fields(definition);
        schema::prune_nulls_in_immutable_fields(definition);
    }
    definitions
}

/// Field manager name for all writes to the API server.
pub const FIELD_MANAGER: &str = "backlot";
/// API group of the custom resources.
pub const GROUP: &str = "backlot.dev";
