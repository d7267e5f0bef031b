//! The spec, parsed: every value with the field in which the user can change it.

use std::collections::BTreeMap;

use backlot_api::database::ComponentOverride;
use backlot_api::{DatabaseSpec, Scalar};
use backlot_standard::manifest::Component;
use kube::ResourceExt;

use crate::lifecycle::adoption::{self, Identity};
use crate::model::quantity;
use crate::model::reason::Refusal;
use crate::model::snapshot::{Snapshot, UsableImage};
use crate::records::bootstrap_record::{self, FoundingRecord};

/// Size of a volume when the user gives none.
const DEFAULT_STORAGE_BYTES: u64 = 1 << 30;

/// A spec beside the image that it is for and what is known of the cluster.
pub(super) struct Draft<'a> {
    pub(super) snapshot: &'a Snapshot,
    pub(super) spec: &'a DatabaseSpec,
    pub(super) image: &'a UsableImage,
    pub(super) identity: Identity,
    pub(super) founding: Option<FoundingRecord>,
    pub(super) parts: Vec<Part<'a>>,
    /// What makes it doubtful whose data this is. Nothing is done while there is any.
    pub(super) doubts: Vec<Refusal>,
}

/// A value, and the field that gives it.
#[derive(Clone, Debug)]
pub(super) struct Given<T> {
    pub(super) value: T,
    pub(super) field: String,
}

/// A component as the spec wants it.
pub(super) struct Part<'a> {
    pub(super) component: &'a Component,
    pub(super) members: Given<u32>,
    pub(super) memory: Given<Quantity>,
    pub(super) memory_request: Given<Quantity>,
    pub(super) cpu: Given<Quantity>,
    pub(super) cpu_request: Given<Quantity>,
    pub(super) storage: Given<Quantity>,
    pub(super) config: BTreeMap<String, Given<String>>,
}

/// A quantity as typed and as read; `read` is `None` for text that is none.
#[derive(Clone, Debug)]
pub(super) struct Quantity {
    pub(super) typed: Option<Scalar>,
    pub(super) read: Option<u64>,
}

impl Quantity {
    fn new(typed: Option<&Scalar>, default: u64, parse: fn(&Scalar) -> Option<u64>) -> Self {
        Self {
            typed: typed.cloned(),
            read: typed.map_or(Some(default), parse),
        }
    }

    pub(super) fn text(&self) -> String {
        self.typed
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
        let mut doubts = vec![];
        let identity = adoption::identity(snapshot).unwrap_or_else(|doubt| {
            doubts.push(doubt);
            Identity {
                cluster_uid: snapshot.database.uid().unwrap_or_default(),
                adopted: None,
            }
        });
        let founding = bootstrap_record::read(snapshot).unwrap_or_else(|doubt| {
            doubts.push(doubt);
            None
        });
        doubts.extend(adoption::check_adopted(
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
            founding,
            parts: components.map(|component| part(spec, component)).collect(),
            doubts,
        }
    }

    /// Whether a component has members.
    pub(super) fn has(&self, component: &str) -> bool {
        let mut parts = self.parts.iter();
        parts.any(|part| part.component.name == component && part.members.value > 0)
    }
}

/// What a spec says of a component: its own deviations before what holds for all.
pub(super) fn part<'a>(spec: &DatabaseSpec, component: &'a Component) -> Part<'a> {
    let none = ComponentOverride::default();
    let own = spec.component(&component.name).unwrap_or(&none);
    let own_field = |field: &str| format!("spec.components[{}].{field}", component.name);
    // The general number is for the parts that every cluster has.
    let general = spec.members.filter(|_| component.members.min > 0);
    let members = Given {
        value: own.members.or(general).unwrap_or(component.members.default),
        field: if own.members.is_some() || general.is_none() {
            own_field("members")
        } else {
            "spec.members".to_owned()
        },
    };
    let (resources, resources_field) = match &own.resources {
        Some(resources) => (resources, own_field("resources")),
        None => (&spec.resources, "spec.resources".to_owned()),
    };
    let least = component.minimum_memory_bytes;
    let (requests, limits) = (&resources.requests, &resources.limits);
    let memory_request = Given {
        value: Quantity::new(requests.memory.as_ref(), least, quantity::bytes),
        field: format!("{resources_field}.requests.memory"),
    };
    let memory = match &limits.memory {
        Some(limit) => Given {
            value: Quantity::new(Some(limit), least, quantity::bytes),
            field: format!("{resources_field}.limits.memory"),
        },
        None => memory_request.clone(),
    };
    let (size, storage_field) = match &own.storage.size {
        Some(size) => (Some(size), own_field("storage.size")),
        None => (spec.storage.size.as_ref(), "spec.storage.size".to_owned()),
    };
    let mut config = settings(&spec.config, "spec.config");
    config.extend(settings(&own.config, &own_field("config")));
    Part {
        component,
        members,
        memory,
        memory_request,
        cpu: Given {
            value: Quantity::new(limits.cpu.as_ref(), 0, quantity::millis),
            field: format!("{resources_field}.limits.cpu"),
        },
        cpu_request: Given {
            value: Quantity::new(requests.cpu.as_ref(), 0, quantity::millis),
            field: format!("{resources_field}.requests.cpu"),
        },
        storage: Given {
            value: Quantity::new(size, DEFAULT_STORAGE_BYTES, quantity::bytes),
            field: storage_field,
        },
        config,
    }
}

fn settings(values: &BTreeMap<String, Scalar>, field: &str) -> BTreeMap<String, Given<String>> {
    let given = |(key, value): (&String, &Scalar)| {
        let given = Given {
            value: value.to_string(),
            field: format!("{field}.{key}"),
        };
        (key.clone(), given)
    };
    values.iter().map(given).collect()
}
