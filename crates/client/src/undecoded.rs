//! Lists and watches Databases with bounded memory, whatever their owners put into them.

use std::borrow::Cow;

use backlot_api::Database;
use backlot_api::fleet::FleetDatabase;
use backlot_core::fleet::summary;
use backlot_kubeio::item::Item;
use kube::Resource;
use kube::api::ObjectMeta;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

/// Number of Databases per list request. Kubernetes stores objects of up to 1.5 MiB, so a page of
/// this size has less than 16 MiB.
pub const PAGE_SIZE: u32 = 10;
/// Maximum JSON size of a Database that is decoded.
const MAX_DATABASE_BYTES: usize = 512 << 10;

/// A Database of which only the identity has been decoded, so that a page of them takes no more
/// memory than its JSON.
#[derive(Clone, Debug)]
pub struct Undecoded {
    metadata: ObjectMeta,
    json: Box<RawValue>,
}

impl Undecoded {
    /// Summarizes the Database of `site`. Only the name of a very large or invalid one is shown.
    pub fn summary(&self, site: &str) -> FleetDatabase {
        let unreadable = || summary::unreadable(site, &self.metadata);
        if self.json.get().len() > MAX_DATABASE_BYTES {
            return summary::truncated(unreadable());
        }
        match serde_json::from_str::<Item<Database>>(self.json.get()) {
            Ok(Item(Ok(database))) => summary::of(site, &database),
            Ok(item) => summary::unreadable(site, item.meta()),
            Err(_) => unreadable(),
        }
    }
}

impl<'de> Deserialize<'de> for Undecoded {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        struct Object {
            metadata: Identity,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Identity {
            name: Option<String>,
            namespace: Option<String>,
            uid: Option<String>,
            resource_version: Option<String>,
        }
        let json = Box::<RawValue>::deserialize(deserializer)?;
        let Object { metadata } =
            serde_json::from_str(json.get()).map_err(serde::de::Error::custom)?;
        let metadata = ObjectMeta {
            name: metadata.name,
            namespace: metadata.namespace,
            uid: metadata.uid,
            resource_version: metadata.resource_version,
            ..ObjectMeta::default()
        };
        Ok(Self { metadata, json })
    }
}

impl Resource for Undecoded {
    type DynamicType = ();
    type Scope = <Database as Resource>::Scope;

    fn kind((): &()) -> Cow<'_, str> {
        Database::kind(&())
    }

    fn group((): &()) -> Cow<'_, str> {
        Database::group(&())
    }

    fn version((): &()) -> Cow<'_, str> {
        Database::version(&())
    }

    fn plural((): &()) -> Cow<'_, str> {
        Database::plural(&())
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}
