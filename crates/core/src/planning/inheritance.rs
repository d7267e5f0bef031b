//! Keeps the inherited labels and annotations of a Database's existing objects up to date.

use backlot_api::database::GroupStatus;
use backlot_api::metadata::Metadata;
use backlot_api::{Shared, labels};
use kube::Resource;

use crate::model::platform::metadata_patch;
use crate::model::pods;
use crate::model::snapshot::{Snapshot, annotation, belongs_to};
use crate::planning::build::Kind;
use crate::planning::desired::Desired;
use crate::planning::plan::{Target, Write};

/// Patches for the objects whose inherited metadata is outdated. Apply them after all other writes,
/// so that a conflict on the same object delays only the metadata patch.
pub(crate) fn patches(
    snapshot: &Snapshot,
    desired: &Desired,
    groups: &[GroupStatus],
) -> Vec<Write> {
    let objects = &snapshot.objects;
    let mut patches = Patches {
        snapshot,
        desired,
        writes: vec![],
    };
    patches.add_all(Kind::Claim, &objects.claims);
    patches.add_all(Kind::Service, &objects.services);
    patches.add_all(Kind::Secret, objects.secret.iter().chain(&objects.binding));
    patches.add_all(Kind::Secret, &objects.account_bindings);
    patches.add_all(Kind::Secret, &objects.files);
    patches.add_all(Kind::Budget, &objects.budgets);
    patches.add_all(Kind::Policy, &objects.policies);
    patches.add_all(Kind::TlsRoute, objects.tls_routes.iter().flatten());
    // Kubernetes manages the other slices, and copies the labels of their Service.
    let slices = objects.slices.iter();
    patches.add_all(
        Kind::Slice,
        slices.filter(|slice| annotation(*slice, labels::ROUTE_EPOCH).is_some()),
    );
    for group in groups {
        patches.add_pods(group);
    }
    patches.writes
}

struct Patches<'a> {
    snapshot: &'a Snapshot,
    desired: &'a Desired,
    writes: Vec<Write>,
}

impl<'a> Patches<'a> {
    fn add_all<K>(&mut self, kind: Kind, objects: impl IntoIterator<Item = &'a Shared<K>>)
    where
        K: Resource<DynamicType = ()> + 'a,
    {
        let platform = &self.snapshot.operator.platform;
        let metadata = platform.metadata(&K::kind(&()), &self.desired.inherited_metadata);
        for object in objects {
            self.add(kind, &**object, metadata.clone());
        }
    }

    fn add_pods(&mut self, group: &GroupStatus) {
        let Snapshot {
            objects, operator, ..
        } = self.snapshot;
        for pod in group
            .members
            .iter()
            .filter_map(|member| objects.pod(&member.name))
        {
            let mut revisions = group.revisions.iter();
            if let Some(revision) = revisions.find(|it| it.number == pods::revision(pod)) {
                let own = &self.desired.inherited_metadata;
                let metadata = operator.platform.pod_metadata(own, &revision.pod_metadata);
                self.add(Kind::Pod, pod, metadata);
            }
        }
    }

    fn add(&mut self, kind: Kind, object: &impl Resource, metadata: Metadata) {
        if let Some(patch) = metadata_patch(object.meta(), metadata)
            && belongs_to(object, &self.desired.cluster_uid)
            && object.meta().deletion_timestamp.is_none()
        {
            let target = Target::of(kind, object);
            self.writes.push(Write::Patch { target, patch });
        }
    }
}
