//! Builds the member groups of a Database from its stored status and its desired state.

use backlot_api::database::GroupStatus;

use crate::lifecycle::{adoption, volumes};
use crate::model::snapshot::Snapshot;
use crate::planning::cluster::Group;
use crate::planning::desired::{Desired, DesiredComponent};
use crate::planning::revision;

/// Returns every group that has or should have members, and the status to update for each group.
pub(crate) fn groups<'a>(
    snapshot: &'a Snapshot,
    desired: &'a Desired,
) -> (Vec<Group<'a>>, Vec<GroupStatus>) {
    let components = desired.components.iter();
    let all: Vec<_> = components
        .map(|component| {
            (
                component,
                GroupStatus {
                    proxy: component.declared.proxy.is_some(),
                    ..adoption::stored_group(snapshot, desired, component, 0)
                },
            )
        })
        .collect();
    let is_active = |(component, record): &&(&DesiredComponent, GroupStatus)| {
        component.members > 0 || !record.members.is_empty()
    };
    let mut next = vec![];
    let groups = all.iter().filter(is_active).map(|(component, record)| {
        let engine_cluster = desired.manifest.root_component(&record.component);
        let is_peer = |other: &&GroupStatus| {
            other.component != record.component
                && desired.manifest.root_component(&other.component) == engine_cluster
        };
        let mut changed = record.clone();
        let volume_bytes = volumes::size_for_new_pods(snapshot, desired, record);
        let revision = revision::record_desired(
            &snapshot.objects,
            desired,
            component,
            volume_bytes,
            &mut changed,
        );
        changed.shrinks_volumes |= component.shrinks_volumes;
        let revisions = changed.revisions.clone();
        next.push(changed);
        Group {
            snapshot,
            desired,
            component,
            record: record.clone(),
            revision,
            revisions,
            peers: all
                .iter()
                .map(|(_, record)| record)
                .filter(is_peer)
                .cloned()
                .collect(),
        }
    });
    let groups = groups.collect();
    (groups, next)
}
