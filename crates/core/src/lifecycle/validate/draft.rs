//! Parses the spec. Each value carries its field path for error messages.

use std::collections::BTreeMap;

use backlot_api::database::{ComponentOverride, Resources};
use backlot_api::{DatabaseSpec, Scalar};
use backlot_standard::manifest::Component;
use kube::ResourceExt;

use crate::lifecycle::adoption::{self, Identity};
use crate::model::quantity;
use crate::model::reason::Refusal;
use crate::model::snapshot::{Snapshot, UsableImage};
use crate::records::bootstrap_record::{self, BootstrapRecord};

/// Volume size if the spec sets none.
const DEFAULT_STORAGE_BYTES: u64 = 1 << 30;

/// A parsed spec with its image and the known state of the cluster.
pub(super) struct Draft<'a> {
    pub(super) snapshot: &'a Snapshot,
    pub(super) spec: &'a DatabaseSpec,
    pub(super) image: &'a UsableImage,
    pub(super) identity: Identity,
    pub(super) bootstrap: Option<BootstrapRecord>,
    pub(super) parts: Vec<ComponentDraft<'a>>,
    /// Errors showing that the existing volumes or Secret may belong to another database. Any such
    /// error blocks all changes.
    pub(super) identity_errors: Vec<Refusal>,
}

/// A value and the path of the spec field that sets it.
#[derive(Clone, Debug)]
pub(super) struct FieldValue<T> {
    pub(super) value: T,
    pub(super) field: String,
}

/// The parsed spec of one component.
pub(super) struct ComponentDraft<'a> {
    pub(super) component: &'a Component,
    pub(super) members: FieldValue<u32>,
    pub(super) memory: FieldValue<Quantity>,
    pub(super) memory_request: FieldValue<Quantity>,
    pub(super) cpu: FieldValue<Quantity>,
    pub(super) cpu_request: FieldValue<Quantity>,
    pub(super) storage: FieldValue<Quantity>,
    pub(super) config: BTreeMap<String, FieldValue<String>>,
}

/// A quantity as written and as parsed. `parsed` is `None` if the text is not a valid quantity.
#[derive(Clone, Debug)]
pub(super) struct Quantity {
    pub(super) raw: Option<Scalar>,
    pub(super) parsed: Option<u64>,
}

impl Quantity {
    fn new(raw: Option<&Scalar>, default: u64, parse: fn(&Scalar) -> Option<u64>) -> Self {
        Self {
            raw: raw.cloned(),
            parsed: raw.map_or(Some(default), parse),
        }
    }

    pub(super) fn text(&self) -> String {
        self.raw
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default()
    }
}

impl<'a> Draft<'a> {
    pub(super) fn parse(
        snapshot: &'a Snapshot,
        spec: &'a DatabaseSpec,
        image: &'a UsableImage,
    ) -> Self {
        let mut identity_errors = vec![];
        let identity = adoption::identity(snapshot).unwrap_or_else(|error| {
            identity_errors.push(error);
            Identity {
                cluster_uid: snapshot.database.uid().unwrap_or_default(),
                adopted: None,
            }
        });
        let bootstrap = bootstrap_record::read(snapshot).unwrap_or_else(|error| {
            identity_errors.push(error);
            None
        });
        identity_errors.extend(adoption::check_adopted(
            snapshot,
            &image.manifest,
            &identity,
        ));
        let components = image.manifest.components.iter();
        Self {
            snapshot,
            spec,
            image,
            identity,
            bootstrap,
            parts: components.map(|component| part(spec, component)).collect(),
            identity_errors,
        }
    }

    /// Whether a component has members.
    pub(super) fn has(&self, component: &str) -> bool {
        let mut parts = self.parts.iter();
        parts.any(|part| part.component.name == component && part.members.value > 0)
    }
}

/// Parses the spec of a component. Its overrides take precedence over the top-level fields.
pub(super) fn part<'a>(spec: &DatabaseSpec, component: &'a Component) -> ComponentDraft<'a> {
    let none = ComponentOverride::default();
    let overrides = spec.component(&component.name).unwrap_or(&none);
    let override_field = |field: &str| format!("spec.components[{}].{field}", component.name);
    // `spec.members` applies only to mandatory components.
    let general = spec.members.filter(|_| component.members.min > 0);
    let members = FieldValue {
        value: overrides
            .members
            .or(general)
            .unwrap_or(component.members.default),
        field: if overrides.members.is_some() || general.is_none() {
            override_field("members")
        } else {
            "spec.members".to_owned()
        },
    };
    let minimum = Resources::default();
    let (resources, resources_field) = match &overrides.resources {
        Some(resources) => (resources, override_field("resources")),
        None if component.proxy.is_some() => (&minimum, override_field("resources")),
        None => (&spec.resources, "spec.resources".to_owned()),
    };
    let min_memory = component.minimum_memory_bytes;
    let (requests, limits) = (&resources.requests, &resources.limits);
    let memory_request = FieldValue {
        value: Quantity::new(requests.memory.as_ref(), min_memory, quantity::bytes),
        field: format!("{resources_field}.requests.memory"),
    };
    let memory = match &limits.memory {
        Some(limit) => FieldValue {
            value: Quantity::new(Some(limit), min_memory, quantity::bytes),
            field: format!("{resources_field}.limits.memory"),
        },
        None => memory_request.clone(),
    };
    let (size, storage_field) = match &overrides.storage.size {
        Some(size) => (Some(size), override_field("storage.size")),
        None => (spec.storage.size.as_ref(), "spec.storage.size".to_owned()),
    };
    let mut config = settings(&spec.config, "spec.config");
    config.retain(|key, _| component.proxy.is_none() || component.is_proxy_setting(key));
    config.extend(settings(&overrides.config, &override_field("config")));
    ComponentDraft {
        component,
        members,
        memory,
        memory_request,
        cpu: FieldValue {
            value: Quantity::new(limits.cpu.as_ref(), 0, quantity::millis),
            field: format!("{resources_field}.limits.cpu"),
        },
        cpu_request: FieldValue {
            value: Quantity::new(requests.cpu.as_ref(), 0, quantity::millis),
            field: format!("{resources_field}.requests.cpu"),
        },
        storage: FieldValue {
            value: Quantity::new(size, DEFAULT_STORAGE_BYTES, quantity::bytes),
            field: storage_field,
        },
        config,
    }
}

fn settings(
    values: &BTreeMap<String, Scalar>,
    field: &str,
) -> BTreeMap<String, FieldValue<String>> {
    let given = |(key, value): (&String, &Scalar)| {
        let given = FieldValue {
            value: value.to_string(),
            field: format!("{field}.{key}"),
        };
        (key.clone(), given)
    };
    values.iter().map(given).collect()
}
