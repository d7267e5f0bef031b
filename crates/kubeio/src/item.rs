//! Decodes each object of a list or watch separately, so that a malformed object does not affect
//! the others. The JSON is split into objects without a nesting limit.

use std::borrow::Cow;
use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;
use serde::de::DeserializeOwned;
use serde::de::value::MapDeserializer;
use serde::{Deserialize, Deserializer};
use serde_json::value::{RawValue, to_raw_value};

/// A decoded object, or the metadata of an object that cannot be decoded. `managedFields` is
/// dropped, because any user can nest it to an arbitrary depth.
#[derive(Clone, Debug)]
pub struct Item<K>(pub Result<K, Box<Unreadable>>);

/// An object that cannot be decoded into its Rust type.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{error}")]
pub struct Unreadable {
    error: String,
    /// The object's identity, labels and `resourceVersion`.
    metadata: ObjectMeta,
}

/// The raw JSON of each field of an object.
type Fields<'a> = BTreeMap<String, &'a RawValue>;

fn decode<'a, K: DeserializeOwned>(
    mut object: Fields<'a>,
    metadata: &'a RawValue,
) -> serde_json::Result<K> {
    object.insert("metadata".to_owned(), metadata);
    K::deserialize(MapDeserializer::new(object.into_iter()))
}

fn read<K: DeserializeOwned>(text: &str) -> Result<K, Box<Unreadable>> {
    let object: Fields<'_> = serde_json::from_str(text).unwrap_or_default();
    let metadata = object.get("metadata").map_or("{}", |text| text.get());
    let mut metadata: Fields<'_> = serde_json::from_str(metadata).unwrap_or_default();
    metadata.remove("managedFields");
    let decoded = to_raw_value(&metadata).and_then(|metadata| decode(object, &metadata));
    decoded.map_err(|error| {
        Box::new(Unreadable {
            error: error.to_string(),
            metadata: ObjectMeta {
                name: field(&metadata, "name"),
                namespace: field(&metadata, "namespace"),
                uid: field(&metadata, "uid"),
                resource_version: field(&metadata, "resourceVersion"),
                labels: field(&metadata, "labels"),
                ..ObjectMeta::default()
            },
        })
    })
}

fn field<T: DeserializeOwned>(fields: &Fields<'_>, name: &str) -> Option<T> {
    serde_json::from_str(fields.get(name)?.get()).ok()
}

impl<'de, K: DeserializeOwned> Deserialize<'de> for Item<K> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = Box::<RawValue>::deserialize(deserializer)?;
        Ok(Self(read(text.get())))
    }
}

impl<K: Resource> Resource for Item<K> {
    type DynamicType = K::DynamicType;
    type Scope = K::Scope;

    fn kind(dynamic: &K::DynamicType) -> Cow<'_, str> {
        K::kind(dynamic)
    }

    fn group(dynamic: &K::DynamicType) -> Cow<'_, str> {
        K::group(dynamic)
    }

    fn version(dynamic: &K::DynamicType) -> Cow<'_, str> {
        K::version(dynamic)
    }

    fn plural(dynamic: &K::DynamicType) -> Cow<'_, str> {
        K::plural(dynamic)
    }

    fn meta(&self) -> &ObjectMeta {
        match &self.0 {
            Ok(object) => object.meta(),
            Err(unreadable) => &unreadable.metadata,
        }
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        match &mut self.0 {
            Ok(object) => object.meta_mut(),
            Err(unreadable) => &mut unreadable.metadata,
        }
    }
}
