//! Revisions, which are numbered versions of a member pod's image, resources and placement, and the
//! differences between them (ADR 11).
//!
//! Invariant: every difference between the desired revision and a member's revision is either
//! applied or reported.

use backlot_api::database::{GroupStatus, MemberRecord, Placement, Revision};
use backlot_standard::changes::Resource;

use crate::model::pods;
use crate::model::quantity::format_bytes;
use crate::model::snapshot::{Objects, UsableImage};
use crate::planning::desired::{Desired, DesiredComponent};

/// Adds the desired pod revision to the group's status if it is new, and returns its number. Drops
/// revisions that no member or pod refers to. `volume_bytes` is a volume size that takes effect
/// only when pods are replaced.
pub(crate) fn record_desired(
    objects: &Objects,
    desired: &Desired,
    component: &DesiredComponent,
    volume_bytes: u64,
    group: &mut GroupStatus,
) -> u32 {
    let mut revisions = group.revisions.iter();
    let present = revisions.find(|known| known.number == group.revision);
    let before = present.map_or(0, |present| present.volume_bytes);
    // Keep the latest restart request, so that losing the status does not revert it.
    let restart_times = group.revisions.iter().map(|it| &it.restart_request_time);
    let wanted = of(desired, component);
    let new = Revision {
        volume_bytes: volume_bytes.max(before),
        restart_request_time: restart_times
            .chain([&wanted.restart_request_time])
            .max()
            .cloned()
            .flatten(),
        ..wanted
    };
    let number = record_revision(new, group);
    let runs = |known: &Revision| {
        // Check the pod too, because the record is updated before the pod is replaced.
        let names = |member: &MemberRecord| {
            member.revision == known.number
                || objects.pod(&member.name).map(pods::revision) == Some(known.number)
        };
        group.members.iter().any(names)
    };
    group
        .revisions
        .retain(|known| known.number == number || runs(known));
    group.revision = number;
    number
}

/// Builds the desired pod configuration (revision) of a component. The revision number is assigned
/// later.
pub(crate) fn of(desired: &Desired, component: &DesiredComponent) -> Revision {
    // A proxy holds the clients' connections while the other members restart.
    let has_data = component.declared.proxy.is_none();
    Revision {
        number: 0,
        image: desired.image.clone(),
        version: desired.manifest.version.clone(),
        memory_bytes: component.memory_bytes,
        cpu_millis: component.cpu_millis,
        cpu_request_millis: component.cpu_request_millis,
        volume_bytes: 0,
        restart_request_time: desired.restart_request_time.clone().filter(|_| has_data),
        files: if has_data {
            desired.files.digest.clone()
        } else {
            String::new()
        },
        placement: component.placement.clone(),
        pod_metadata: desired.pod_metadata.clone(),
    }
}

/// Adds a pod revision to the group's status or reuses an equivalent one, assigns it to members
/// without a revision, and returns its number.
fn record_revision(new: Revision, group: &mut GroupStatus) -> u32 {
    let same = group
        .revisions
        .iter()
        .filter(|known| differences(known, &new).is_empty());
    // Several revisions can be equivalent after a cancelled restart. Prefer the current one.
    let same = same
        .map(|known| known.number)
        .min_by_key(|number| *number != group.revision);
    let numbers = group.revisions.iter().map(|known| known.number);
    let number = same.unwrap_or(1 + numbers.max().unwrap_or(0));
    if same.is_none() {
        group.revisions.push(Revision { number, ..new });
    }
    let members = group.members.iter_mut();
    for member in members.filter(|member| member.revision == 0) {
        member.revision = number;
    }
    number
}

/// Assigns an initial pod revision to members that reuse a deleted Database's volumes. They start
/// with their previous image, if it is known. A rolling update applies a newer image afterwards.
pub(crate) fn assign_initial(
    desired: &Desired,
    component: &DesiredComponent,
    image: Option<&UsableImage>,
    group: &mut GroupStatus,
) {
    let mut first = of(desired, component);
    if let Some(image) = image {
        first.image.clone_from(&image.pinned);
        first.version.clone_from(&image.manifest.version);
    }
    if group.members.iter().any(|member| member.revision == 0) {
        record_revision(first, group);
    }
}

/// Describes the differences between two pod revisions; empty if their pods are equivalent.
pub(crate) fn differences(from: &Revision, to: &Revision) -> Vec<String> {
    // Destructure exhaustively, so that the compiler requires a new field to be handled here.
    let Revision {
        number: _,
        image: _,
        version: _,
        memory_bytes: _,
        cpu_millis: _,
        cpu_request_millis: _,
        volume_bytes: _,
        restart_request_time: _,
        files: _,
        placement: _,
        pod_metadata: _,
    } = from;
    let mut changes = vec![];
    if from.image != to.image {
        changes.push(if from.version == to.version {
            format!("new image for version {}", to.version)
        } else {
            format!("version {} → {}", from.version, to.version)
        });
    }
    if from.memory_bytes != to.memory_bytes {
        let (from, to) = (
            format_bytes(from.memory_bytes),
            format_bytes(to.memory_bytes),
        );
        changes.push(format!("memory {from} → {to}"));
    }
    if from.cpu_millis != to.cpu_millis {
        let (from, to) = (show_cpu(from.cpu_millis), show_cpu(to.cpu_millis));
        changes.push(format!("cpu {from} → {to}"));
    }
    if from.cpu_request_millis != to.cpu_request_millis {
        let (from, to) = (
            show_cpu(from.cpu_request_millis),
            show_cpu(to.cpu_request_millis),
        );
        changes.push(format!("cpu request {from} → {to}"));
    }
    if from.volume_bytes != to.volume_bytes {
        changes.push(format!("volumes of {}", format_bytes(to.volume_bytes)));
    }
    if from.restart_request_time != to.restart_request_time {
        changes.push("requested restart".to_owned());
    }
    if from.files != to.files {
        changes.push("changed files".to_owned());
    }
    changes.extend(placement_differences(&from.placement, &to.placement));
    if from.pod_metadata.labels != to.pod_metadata.labels {
        changes.push("changed labels".to_owned());
    }
    if from.pod_metadata.annotations != to.pod_metadata.annotations {
        changes.push("changed annotations".to_owned());
    }
    changes
}

fn show_cpu(millis: u64) -> String {
    if millis == 0 {
        "none".to_owned()
    } else {
        format!("{millis}m")
    }
}

/// Describes each field that differs between two placements.
pub(crate) fn placement_differences(from: &Placement, to: &Placement) -> Vec<String> {
    let Placement {
        node_selector,
        tolerations,
        spread,
        zone_label: _,
        priority_class_name,
        scheduler_name,
    } = from;
    let placement = [
        (*node_selector != to.node_selector, "changed node selector"),
        (*tolerations != to.tolerations, "changed tolerations"),
        (*spread != to.spread, "changed spread"),
        (
            *priority_class_name != to.priority_class_name,
            "changed priority class",
        ),
        (*scheduler_name != to.scheduler_name, "changed scheduler"),
    ];
    let differing = placement.iter().filter(|(differs, _)| *differs);
    differing.map(|(_, what)| (*what).to_owned()).collect()
}

/// Whether a pod can change revisions by an in-place resize: the only differences are increases of
/// resources that the engine can apply `live`. After a decrease, the init container would still
/// reserve the old request.
pub(crate) fn is_resize(from: &Revision, to: &Revision, live: &[Resource]) -> bool {
    let can_resize =
        |what, from: u64, to: u64| from == to || (0 < from && from < to && live.contains(&what));
    let resized = Revision {
        memory_bytes: to.memory_bytes,
        cpu_millis: to.cpu_millis,
        ..from.clone()
    };
    can_resize(Resource::Cpu, from.cpu_millis, to.cpu_millis)
        && can_resize(Resource::Memory, from.memory_bytes, to.memory_bytes)
        && resized != *from
        && differences(&resized, to).is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differences_describe_each_changed_field() {
        let from = Revision {
            image: "acme@sha256:1".into(),
            version: "1.2.3".into(),
            memory_bytes: 512 << 20,
            ..Revision::default()
        };
        let mut to = Revision {
            number: 7,
            ..from.clone()
        };
        assert!(differences(&from, &to).is_empty());
        to.image = "acme@sha256:2".into();
        assert_eq!(differences(&from, &to), ["new image for version 1.2.3"]);
        to.version = "1.2.4".into();
        to.memory_bytes = 1 << 30;
        to.cpu_millis = 500;
        to.placement.node_selector = [("disk".into(), "fast".into())].into();
        assert_eq!(
            differences(&from, &to),
            [
                "version 1.2.3 → 1.2.4",
                "memory 512Mi → 1Gi",
                "cpu none → 500m",
                "changed node selector"
            ]
        );
    }
}
