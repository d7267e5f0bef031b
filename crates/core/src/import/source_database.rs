//! Derives the connection details of an import's source from another Database.
//!
//! Invariant: the host is that Database's Service, regardless of what its binding contains.

use std::collections::BTreeMap;

use backlot_api::import::{ImportFrom, ImportMode};
use backlot_standard::tls::CA_BUNDLE;

use crate::model::snapshot::{Snapshot, entry};
use crate::model::{names, pods};
use crate::planning::desired::Desired;
use crate::records::import_record::{ImportRecord, database_host};
use crate::records::staging;

pub(super) struct Access {
    /// The equivalent of a user's Secret.
    pub entries: BTreeMap<String, Vec<u8>>,
    /// The names and addresses of the source's Service and members.
    pub hosts: Vec<String>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Unavailable {
    #[error("Database {0} does not exist in this namespace, or has no binding yet")]
    Missing(String),
    #[error("Database {0} runs a different engine. Import from a Database of the same engine")]
    OtherEngine(String),
    #[error("a live import requires spec.config.{key}: {value} in Database {name}")]
    Setting {
        name: String,
        key: String,
        value: String,
    },
}

pub(super) fn access(
    snapshot: &Snapshot,
    desired: &Desired,
    from: &ImportFrom,
) -> Result<Access, Unavailable> {
    let name = from.database_name.clone().unwrap_or_default();
    let source = snapshot.objects.import_sources.get(&name);
    let Some((source, binding)) = source.and_then(|it| Some((it, it.binding.as_ref()?))) else {
        return Err(Unavailable::Missing(name));
    };
    if entry(binding, "type") != Some(desired.manifest.binding.kind.as_bytes()) {
        return Err(Unavailable::OtherEngine(name));
    }
    // A blue/green upgrade applies `blue_green_config` instead.
    if from.mode == Some(ImportMode::Live) && staging::upgrade_target(snapshot).is_none() {
        let import = desired.manifest.import.iter();
        for (key, value) in import.flat_map(|it| it.source_config.clone()) {
            if (source.database.spec.config.get(&key)).is_none_or(|it| it.to_string() != value) {
                return Err(Unavailable::Setting { name, key, value });
            }
        }
    }
    let mut entries: BTreeMap<_, _> = ["port", "username", "password", "database", CA_BUNDLE]
        .into_iter()
        .filter_map(|key| Some((key.to_owned(), entry(binding, key)?.to_vec())))
        .collect();
    let ssl_mode = if entries.contains_key(CA_BUNDLE) {
        "verify-full"
    } else {
        "disable"
    };
    entries.insert("sslmode".to_owned(), ssl_mode.into());
    entries.insert("host".to_owned(), database_host(snapshot, &name).into());
    // Only the headless Service has the admin ports, because the main one can be exposed.
    let headless = names::service_dns(
        &names::members_service(&name),
        &desired.namespace,
        &snapshot.operator.cluster_domain,
    );
    let members = format!("*.{headless}");
    let mut hosts = vec![database_host(snapshot, &name), members, headless];
    if desired.manifest.discovery.is_some() {
        let addresses = source.pods.iter().flat_map(|pod| pods::addresses(pod));
        hosts.extend(addresses.map(str::to_owned));
    }
    hosts.sort();
    Ok(Access { entries, hosts })
}

/// Whether the import's source was a Database that no longer exists, so that no cleanup can succeed.
pub(super) fn is_deleted(snapshot: &Snapshot) -> bool {
    let from = snapshot.database.imports().next();
    let Some(name) = from.and_then(|it| it.database_name.as_ref()) else {
        return false;
    };
    // The deletion of the importing Database removes the record before the finalizer.
    let credentials = ImportRecord::of(snapshot).and_then(|it| it.credentials);
    !snapshot.objects.import_sources.contains_key(name)
        && credentials.is_none_or(|it| it.connection.host == database_host(snapshot, name))
}
