//! The cluster view that members should hold, from stored records and observed addresses.

use std::collections::BTreeMap;

use backlot_api::database::GroupStatus;
use backlot_standard::link;
use backlot_standard::request::{Member, MemberState, Plan, Resources};
use backlot_standard::sealed::{OTHER, Sealed};
use backlot_standard::tls::{self, Stage};
use backlot_standard::view::{ClusterView, ComponentView, GroupView};

use crate::backup;
use crate::model::names;
use crate::model::snapshot::{Observed, Snapshot, belongs_to, entry};
use crate::network::exposure;
use crate::planning::desired::Wanted;
use crate::records::keyring::Keyring;
use crate::records::ledger::Ledger;
use crate::records::link_record::LinkRecord;
use crate::records::origin;
use crate::security::{credentials, escrow};

/// The view without its number (`generation` is 0). It changes only when something changes that
/// members must know.
pub fn view(
    snapshot: &Snapshot,
    wanted: &Wanted,
    groups: &[GroupStatus],
    stage: Stage,
) -> ClusterView {
    let secret = snapshot.objects.secret.as_deref();
    let keyring = Keyring::of(secret).filter(|_| wanted.tls.is_some());
    let ledger = Ledger::of(secret);
    let members = members(snapshot, wanted, groups);
    ClusterView {
        standard: backlot_standard::STANDARD.to_owned(),
        generation: 0,
        operator_epoch: snapshot.operator.epoch,
        digest: String::new(),
        cluster_uid: wanted.cluster_uid.clone(),
        cluster_name: wanted.cluster_name.clone(),
        namespace: Some(wanted.namespace.clone()),
        hang_timeout_seconds: wanted.failover.hang_timeout_seconds,
        auto_grow_percent: wanted.growth.map(|growth| growth.threshold),
        engine_name: wanted.engine_name.clone(),
        tls: keyring.as_ref().map(|it| it.view(stage)),
        accounts: ledger.accounts(),
        link: LinkRecord::of(secret).map(|it| it.view),
        sealed: (wanted.manifest.tls.is_some()
            || wanted.manifest.link().is_some()
            || wanted.manifest.accounts.is_some())
        .then(|| seal(snapshot, &members, keyring.as_ref(), &ledger))
        .flatten(),
        recovery_key: secret.and_then(escrow::key),
        rotation: secret.and_then(credentials::view),
        monitor: snapshot.operator.monitor.clone(),
        members,
        groups: groups
            .iter()
            .map(|group| group_view(wanted, group))
            .collect(),
        components: components(wanted),
        durability: wanted.durability,
        restoring: wanted.manifest.restores_running()
            && origin::unfinished(&snapshot.database).is_some(),
        log_archive: archives(snapshot, wanted),
    }
}

/// Keys and passwords for the members that have keys of their own by now.
fn seal(
    snapshot: &Snapshot,
    members: &[Member],
    keyring: Option<&Keyring>,
    ledger: &Ledger,
) -> Option<Sealed> {
    let secret = snapshot.objects.secret.as_ref()?;
    let mut files = ledger.files();
    files.extend(keyring.map(|it| (tls::DIRECTORY.to_owned(), it.files())));
    files.extend(
        LinkRecord::within(snapshot).and_then(|it| Some((link::DIRECTORY.to_owned(), it.files()?))),
    );
    let present = members
        .iter()
        .filter(|it| !matches!(it.state, MemberState::Left | MemberState::Dead));
    // The view on a volume opens with whichever key the kubelet has brought by the next start.
    let readers = present.flat_map(|it| ["", OTHER].map(|prefix| format!("{prefix}{}", it.id)));
    let readers = readers.filter_map(|it| entry(secret, &format!("{it}.key")).map(|key| (it, key)));
    Sealed::new(&files, entry(secret, "ca.key")?, readers)
}

fn members(snapshot: &Snapshot, wanted: &Wanted, groups: &[GroupStatus]) -> Vec<Member> {
    let members = groups.iter().flat_map(|group| {
        group.members.iter().map(|record| {
            let pod = snapshot
                .objects
                .pod(&record.name)
                .filter(|pod| belongs_to(*pod, &wanted.cluster_uid));
            let address = pod.and_then(|pod| pod.status.as_ref()?.pod_ip.clone());
            // A new volume is known by its agent's report before it is recorded; nobody needs to know
            // of it before its member is admitted.
            let is_admitted = record.state != MemberState::New;
            let mut founder = group.bootstrap_member.iter();
            let founder = founder.find(|founder| founder.member == record.name);
            let zone = record
                .zone
                .as_ref()
                .or(founder.and_then(|it| it.zone.as_ref()));
            let reported = snapshot
                .agents
                .get(&record.name)
                .and_then(Observed::known)
                .and_then(|status| status.incarnation.clone());
            Member {
                id: record.name.clone(),
                numeric_id: wanted.manifest.ids(&group.component).min + record.ordinal,
                name: names::dns(
                    &record.name,
                    &wanted.cluster_name,
                    &wanted.namespace,
                    &snapshot.operator.cluster_domain,
                ),
                address: address.unwrap_or_default(),
                advertised: exposure::advertised(snapshot, wanted, group, &record.name),
                component: group.component.clone(),
                shard: group.shard,
                ordinal: record.ordinal,
                zone: zone.cloned().unwrap_or_default(),
                state: record.state,
                vote: record.state == MemberState::Joined
                    && wanted.root(&group.component) == group.component,
                incarnation: (record.incarnation.clone())
                    .or(reported.filter(|_| is_admitted))
                    .unwrap_or_default(),
                engine_id: record.engine_id.clone(),
            }
        })
    });
    members.collect()
}

fn archives(snapshot: &Snapshot, wanted: &Wanted) -> bool {
    let backup = wanted.manifest.backup.as_ref();
    let owner = crate::records::staging::archiving_target(snapshot).unwrap_or(&snapshot.database);
    backup::wants_archive(owner).is_some() && backup.is_some_and(|it| it.spool.is_some())
}

fn group_view(wanted: &Wanted, group: &GroupStatus) -> GroupView {
    let target = wanted
        .components
        .iter()
        .find(|component| component.declared.name == group.component);
    let with = |states: &[MemberState]| -> Vec<String> {
        group
            .members
            .iter()
            .filter(|member| states.contains(&member.state))
            .map(|member| member.name.clone())
            .collect()
    };
    GroupView {
        component: group.component.clone(),
        shard: group.shard,
        founder: group
            .bootstrap_member
            .as_ref()
            .map(|founder| founder.member.clone()),
        founded: group.bootstrapped,
        leader: group.leader.clone(),
        lease_milliseconds: group
            .lease_milliseconds
            .map(|_| wanted.failover.lease_milliseconds()),
        epoch: group.epoch,
        plan: Plan {
            current: u32::try_from(with(&[MemberState::Joined]).len()).unwrap_or(u32::MAX),
            target: target.map_or(0, |target| target.members),
            joining: with(&[MemberState::New, MemberState::Joining]),
            leaving: with(&[MemberState::Leaving]),
        },
    }
}

fn components(wanted: &Wanted) -> BTreeMap<String, ComponentView> {
    wanted
        .components
        .iter()
        .map(|component| {
            let volumes = wanted
                .manifest
                .volumes
                .iter()
                .map(|volume| (volume.name.clone(), component.storage_bytes))
                .collect();
            let resources = Resources {
                memory_bytes: component.memory_bytes,
                cpu_millis: component.cpu_millis,
                volumes,
            };
            (
                component.declared.name.clone(),
                ComponentView {
                    config: component.config.clone(),
                    resources,
                },
            )
        })
        .collect()
}
