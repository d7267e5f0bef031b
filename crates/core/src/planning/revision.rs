//! Revisions: what members' pods are made from, and how an edit differs from what they run.
//!
//! Invariant: every difference between the wanted revision and a member's own is either carried out
//! or told; there is no third way.

use backlot_api::database::{GroupStatus, MemberRecord, Placement, Revision};
use backlot_standard::changes::Resource;

use crate::model::pods;
use crate::model::quantity::show_bytes;
use crate::model::snapshot::{Objects, UsableImage};
use crate::planning::desired::{Wanted, WantedComponent};

/// The number of the revision that members are to run; enters it into the record when it is new.
/// Revisions that neither a record nor a pod names are dropped. `volume_bytes` is what volumes get only by new pods.
pub(crate) fn want(
    objects: &Objects,
    wanted: &Wanted,
    component: &WantedComponent,
    volume_bytes: u64,
    group: &mut GroupStatus,
) -> u32 {
    let mut revisions = group.revisions.iter();
    let present = revisions.find(|known| known.number == group.revision);
    let before = present.map_or(0, |present| present.volume_bytes);
    // A status that was lost takes no restart back.
    let followed = group.revisions.iter().map(|it| &it.restart_request_time);
    let new = Revision {
        volume_bytes: volume_bytes.max(before),
        restart_request_time: followed
            .chain([&wanted.restart_ordered])
            .max()
            .cloned()
            .flatten(),
        ..of(wanted, component)
    };
    let number = enter(new, group);
    let runs = |known: &Revision| {
        // A record is ahead of its pod while that is replaced.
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

/// What pods of a component are made from now.
pub(crate) fn of(wanted: &Wanted, component: &WantedComponent) -> Revision {
    Revision {
        number: 0,
        image: wanted.image.clone(),
        version: wanted.manifest.version.clone(),
        memory_bytes: component.memory_bytes,
        cpu_millis: component.cpu_millis,
        cpu_request_millis: component.cpu_request_millis,
        volume_bytes: 0,
        restart_request_time: wanted.restart_ordered.clone(),
        placement: wanted.placement.clone(),
        pod_metadata: wanted.pod_metadata.clone(),
    }
}

/// Gives a revision to members that have none; answers its number. One that is as good is used again.
fn enter(new: Revision, group: &mut GroupStatus) -> u32 {
    let same = group
        .revisions
        .iter()
        .filter(|known| differences(known, &new).is_empty());
    // After a restart was cancelled several are alike.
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

/// Members that are taken back begin with the image that they ran, if it is known: a newer one is taken up
/// afterwards, by one after the other.
pub(crate) fn begin(
    wanted: &Wanted,
    component: &WantedComponent,
    image: Option<&UsableImage>,
    group: &mut GroupStatus,
) {
    let mut first = of(wanted, component);
    if let Some(image) = image {
        first.image.clone_from(&image.pinned);
        first.version.clone_from(&image.manifest.version);
    }
    if group.members.iter().any(|member| member.revision == 0) {
        enter(first, group);
    }
}

/// What changes from one revision to another, in words; empty when a pod of either is as good.
pub(crate) fn differences(from: &Revision, to: &Revision) -> Vec<String> {
    // Every field is named, so that a new one is decided about here.
    let Revision {
        number: _,
        image: _,
        version: _,
        memory_bytes: _,
        cpu_millis: _,
        cpu_request_millis: _,
        volume_bytes: _,
        restart_request_time: _,
        placement: _,
        pod_metadata: _,
    } = from;
    let mut changes = vec![];
    if from.image != to.image {
        changes.push(if from.version == to.version {
            format!("another image of {}", to.version)
        } else {
            format!("version {} → {}", from.version, to.version)
        });
    }
    if from.memory_bytes != to.memory_bytes {
        let (from, to) = (show_bytes(from.memory_bytes), show_bytes(to.memory_bytes));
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
        changes.push(format!("volumes of {}", show_bytes(to.volume_bytes)));
    }
    if from.restart_request_time != to.restart_request_time {
        changes.push("a restart that was ordered".to_owned());
    }
    changes.extend(placement_differences(&from.placement, &to.placement));
    if from.pod_metadata.labels != to.pod_metadata.labels {
        changes.push("other labels".to_owned());
    }
    if from.pod_metadata.annotations != to.pod_metadata.annotations {
        changes.push("other annotations".to_owned());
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

fn placement_differences(from: &Placement, to: &Placement) -> Vec<String> {
    let Placement {
        node_selector,
        tolerations,
        spread,
        zone_label: _,
        priority_class_name,
        scheduler_name,
    } = from;
    let placement = [
        (*node_selector != to.node_selector, "another node selector"),
        (*tolerations != to.tolerations, "other tolerations"),
        (*spread != to.spread, "another spread"),
        (
            *priority_class_name != to.priority_class_name,
            "another priority",
        ),
        (*scheduler_name != to.scheduler_name, "another scheduler"),
    ];
    let differing = placement.iter().filter(|(differs, _)| *differs);
    differing.map(|(_, what)| (*what).to_owned()).collect()
}

/// Whether a running pod can go from one revision to the other: it only gets more of what its engine takes live. With less,
/// its init container would go on holding the old request.
pub(crate) fn is_resize(from: &Revision, to: &Revision, live: &[Resource]) -> bool {
    let takes =
        |what, from: u64, to: u64| from == to || (0 < from && from < to && live.contains(&what));
    let resized = Revision {
        memory_bytes: to.memory_bytes,
        cpu_millis: to.cpu_millis,
        ..from.clone()
    };
    takes(Resource::Cpu, from.cpu_millis, to.cpu_millis)
        && takes(Resource::Memory, from.memory_bytes, to.memory_bytes)
        && resized != *from
        && differences(&resized, to).is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_changes_is_named() {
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
        assert_eq!(differences(&from, &to), ["another image of 1.2.3"]);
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
                "another node selector"
            ]
        );
    }
}
