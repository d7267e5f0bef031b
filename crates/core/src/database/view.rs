//! Builds the cluster view, which is the configuration that the operator sends to every agent, from
//! persisted state and observed pod addresses.

use std::collections::BTreeMap;

use backlot_api::database::GroupStatus;
use backlot_api::upgrade::Conversion;
use backlot_standard::import::ImportView;
use backlot_standard::request::{Member, MemberState, Plan, Resources};
use backlot_standard::sealed::{ALTERNATE_KEY_PREFIX, Sealed};
use backlot_standard::tls::{self, Stage};
use backlot_standard::view::{ClusterView, ComponentView, GroupView};
use backlot_standard::{import, link};
use kube::ResourceExt as _;

use crate::backup;
use crate::model::names;
use crate::model::snapshot::{Observed, Snapshot, belongs_to, entry};
use crate::network::exposure;
use crate::planning::desired::Desired;
use crate::records::import_record::{ImportRecord, database_host};
use crate::records::keyring::Keyring;
use crate::records::ledger::Ledger;
use crate::records::link_record::LinkRecord;
use crate::records::{origin, staging};
use crate::security::{credentials, escrow};

/// Builds the agents' configuration with `generation` 0; the caller assigns the generation. The
/// content changes only when information that members need changes.
pub fn view(
    snapshot: &Snapshot,
    desired: &Desired,
    groups: &[GroupStatus],
    stage: Stage,
) -> ClusterView {
    let secret = snapshot.objects.secret.as_deref();
    let keyring = Keyring::of(secret).filter(|_| desired.tls.is_some());
    // Clients that wait during a blue/green cutover log in as soon as the new members start.
    let target = staging::upgrade_target(snapshot);
    let ledger = Ledger::of(target.map_or(secret, |it| it.secret.as_deref()));
    let members = members(snapshot, desired, groups);
    ClusterView {
        standard: backlot_standard::STANDARD.to_owned(),
        generation: 0,
        operator_epoch: snapshot.operator.epoch,
        digest: String::new(),
        cluster_uid: desired.cluster_uid.clone(),
        cluster_name: desired.cluster_name.clone(),
        namespace: Some(desired.namespace.clone()),
        hang_timeout_seconds: desired.failover.hang_timeout_seconds,
        auto_grow_percent: desired.growth.map(|growth| growth.threshold),
        engine_name: desired.engine_name.clone(),
        tls: keyring.as_ref().map(|it| it.view(stage)),
        accounts: ledger.accounts(),
        link: LinkRecord::of(secret).map(|it| it.view),
        import: ImportRecord::of(snapshot)
            .and_then(|it| it.view(snapshot))
            .map(|it| {
                // The image then sends the target's internal passwords to the source. Metadata
                // can be edited after an import from another server was accepted.
                let host = target.map(|it| database_host(snapshot, &it.database.name_any()));
                Box::new(ImportView {
                    replaces_source: host.as_ref() == Some(&it.source.host),
                    ..it
                })
            }),
        sealed: (desired.manifest.tls.is_some()
            || desired.manifest.link().is_some()
            || desired.manifest.import.is_some()
            || desired.manifest.accounts.is_some())
        .then(|| seal(snapshot, &members, keyring.as_ref(), &ledger))
        .flatten(),
        recovery_key: secret.and_then(escrow::key),
        rotation: secret.and_then(credentials::view),
        monitor: snapshot.operator.monitor.clone(),
        members,
        groups: groups
            .iter()
            .map(|group| group_view(desired, group))
            .collect(),
        components: components(desired),
        durability: desired.durability,
        restoring: desired.manifest.restores_running()
            && origin::unfinished(&snapshot.database).is_some(),
        log_archive: archives(snapshot, desired),
    }
}

/// Encrypts keys and passwords for every member that already has a key in the cluster Secret.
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
        LinkRecord::from_snapshot(snapshot)
            .and_then(|it| Some((link::DIRECTORY.to_owned(), it.files()?))),
    );
    let source = ImportRecord::of(snapshot).and_then(|it| it.credentials);
    files.extend(source.map(|it| (import::DIRECTORY.to_owned(), it.files)));
    let present = members
        .iter()
        .filter(|it| !matches!(it.state, MemberState::Left | MemberState::Dead));
    // Seal for both keys of a rotation: the stored view must be readable with whichever key the
    // kubelet has mounted at the next start.
    let readers = present
        .flat_map(|it| ["", ALTERNATE_KEY_PREFIX].map(|prefix| format!("{prefix}{}", it.id)));
    let readers = readers.filter_map(|it| entry(secret, &format!("{it}.key")).map(|key| (it, key)));
    Sealed::new(&files, entry(secret, "ca.key")?, readers)
}

fn members(snapshot: &Snapshot, desired: &Desired, groups: &[GroupStatus]) -> Vec<Member> {
    let members = groups.iter().flat_map(|group| {
        group.members.iter().map(|record| {
            let pod = snapshot
                .objects
                .pod(&record.name)
                .filter(|pod| belongs_to(*pod, &desired.cluster_uid));
            let address = pod.and_then(|pod| pod.status.as_ref()?.pod_ip.clone());
            // Until a new volume is recorded, its identity comes from the agent's report. Other
            // members do not need that identity before the member is admitted.
            let is_admitted = record.state != MemberState::New;
            let mut bootstrap_member = group.bootstrap_member.iter();
            let bootstrap_member = bootstrap_member.find(|it| it.member == record.name);
            let zone = record
                .zone
                .as_ref()
                .or(bootstrap_member.and_then(|it| it.zone.as_ref()));
            let reported = snapshot
                .agents
                .get(&record.name)
                .and_then(Observed::known)
                .and_then(|status| status.incarnation.clone());
            Member {
                id: record.name.clone(),
                numeric_id: desired
                    .manifest
                    .ids(&group.component)
                    .min
                    .saturating_add(record.ordinal),
                name: names::dns(
                    &record.name,
                    &desired.cluster_name,
                    &desired.namespace,
                    &snapshot.operator.cluster_domain,
                ),
                address: address.unwrap_or_default(),
                advertised: exposure::advertised(snapshot, desired, group, &record.name),
                component: group.component.clone(),
                shard: group.shard,
                ordinal: record.ordinal,
                zone: zone.cloned().unwrap_or_default(),
                state: record.state,
                vote: record.state == MemberState::Joined
                    && desired.root(&group.component) == group.component,
                incarnation: (record.incarnation.clone())
                    .or(reported.filter(|_| is_admitted))
                    .unwrap_or_default(),
                engine_id: record.engine_id.clone(),
            }
        })
    });
    members.collect()
}

fn archives(snapshot: &Snapshot, desired: &Desired) -> bool {
    let backup = desired.manifest.backup.as_ref();
    let owner = staging::archiving_target(snapshot).unwrap_or(&snapshot.database);
    backup::archive_settings(owner).is_some() && backup.is_some_and(|it| it.spool.is_some())
}

fn group_view(desired: &Desired, group: &GroupStatus) -> GroupView {
    let target = desired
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
        bootstrap_member: group.bootstrap_member.as_ref().map(|it| it.member.clone()),
        founded: group.bootstrapped,
        leader: group.leader.clone(),
        lease_milliseconds: group
            .lease_milliseconds
            .map(|_| desired.failover.lease_milliseconds()),
        epoch: group.epoch,
        converted: group.conversion().is_some_and(Conversion::has_succeeded),
        plan: Plan {
            current: u32::try_from(with(&[MemberState::Joined]).len()).unwrap_or(u32::MAX),
            target: target.map_or(0, |target| target.members),
            joining: with(&[MemberState::New, MemberState::Joining]),
            leaving: with(&[MemberState::Leaving]),
        },
    }
}

fn components(desired: &Desired) -> BTreeMap<String, ComponentView> {
    desired
        .components
        .iter()
        .map(|component| {
            let volumes = desired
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
