//! The inputs for reconciling a LocalDatabaseLink at a site.

use backlot_api::Reason;
use backlot_api::labels::PROMOTE;
use backlot_api::link::{
    LinkGrant, LinkGrantSpec, LocalDatabaseLink, LocalDatabaseLinkSpec, Topology,
};
use backlot_standard::backup::LogState;
use backlot_standard::changes::release_line;
use backlot_standard::link::{Link, LinkOutput, LinkReport, Links, Mechanism};
use backlot_standard::manifest::Elections;
use backlot_standard::request::MemberState;
use backlot_standard::result::Role;
use jiff::Timestamp;
use kube::ResourceExt as _;

use crate::lifecycle::unreplicated;
use crate::model::snapshot::{ExposurePolicy, Snapshot};
use crate::network::link_endpoint;
use crate::planning::cluster;
use crate::planning::desired::Desired;
use crate::records::link_record::LinkRecord;
use crate::records::staging;
use crate::records::{import_record, origin};

/// The reason and message that explain why a LocalDatabaseLink is not applied.
pub(super) type Refusal = (Reason, String);

/// The inputs for reconciling one LocalDatabaseLink.
#[derive(Clone, Copy)]
pub struct Facts<'a> {
    /// The current time.
    pub now: Timestamp,
    /// The LocalDatabaseLink being reconciled.
    pub local_link: &'a LocalDatabaseLink,
    /// The LinkGrant that permits this link, as chosen by [`select_grant`].
    pub grant: Option<&'a LinkGrantSpec>,
    /// The Database with the same name as the LocalDatabaseLink, if it exists.
    pub end: Option<&'a LinkedDatabase>,
    /// Random bytes from which the key of a new link is generated.
    pub random: [u8; 32],
}

/// Returns the oldest LinkGrant for the Database and its peer, among the grants of one namespace.
/// Names break ties. Grants are never merged, so adding one cannot widen or redirect a link.
pub fn select_grant<'a>(
    grants: impl IntoIterator<Item = &'a LinkGrant>,
    local_link: &LocalDatabaseLink,
    end: Option<&LinkedDatabase>,
) -> Option<&'a LinkGrantSpec> {
    // The active link keeps its grant even if the LocalDatabaseLink belongs to a different link.
    let active = end.and_then(|it| it.record.as_ref().filter(|it| !it.has_ended()));
    let peer = active.map_or(&local_link.spec.peer, |it| &it.spec.peer);
    let database_name = local_link.name_any();
    grants
        .into_iter()
        .filter(|it| it.spec.database_name == database_name && it.spec.peer == *peer)
        .min_by_key(|it| (it.creation_timestamp(), it.name_any()))
        .map(|it| &it.spec)
}

/// The state of a Database that is relevant to its replication link.
#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct LinkedDatabase {
    /// UID of the database cluster.
    pub cluster_uid: String,
    /// Name of the engine.
    pub engine: String,
    /// Version of the engine.
    pub version: String,
    /// The link topologies that the image supports.
    pub links: Links,
    /// Whether the members' agents elect the leader, in which case any member can become leader.
    pub elects: bool,
    /// The reason why a replication link cannot start now, if any.
    pub not_ready_reason: Option<&'static str>,
    /// The link state that is stored in the cluster Secret.
    pub record: Option<LinkRecord>,
    /// Whether the cluster Secret contains replication link state that cannot be parsed.
    pub is_record_unreadable: bool,
    /// Value of the Database's [`PROMOTE`] annotation: the UID of the link that the user allows the
    /// Database to leave as an independent writer.
    pub promoted_link_uid: Option<String>,
    /// Whether the Database is available to clients.
    pub is_available: bool,
    /// Whether any member has log segments that are overdue for archiving.
    pub is_log_behind: bool,
    /// Describes what is lost if the mirror takes over.
    pub unreplicated_data: Option<String>,
    /// The policy that restricts how the replication endpoint may be exposed.
    pub policy: ExposurePolicy,
    /// Addresses of the replication endpoint.
    pub addresses: Vec<String>,
    /// All members that have not permanently left.
    pub members: Vec<Member>,
}

/// A member of a linked Database.
#[derive(Clone, Debug, Default)]
pub struct Member {
    /// Name of the member.
    pub name: String,
    /// Name of the member's component.
    pub component: String,
    /// Whether the member belongs to the component to which clients connect.
    pub has_data: bool,
    /// Whether the member reports the leader role.
    pub is_leader: bool,
    /// Whether the member has joined and is ready.
    pub is_ready: bool,
    /// The replication link state that the member reports. `None` while the member is unreachable.
    pub report: Option<LinkReport>,
}

impl LinkedDatabase {
    /// Collects the state of a Database that has an accepted spec.
    pub fn of(snapshot: &Snapshot, desired: &Desired) -> Self {
        let (manifest, record) = (&desired.manifest, LinkRecord::from_snapshot(snapshot));
        let groups = snapshot
            .database
            .status
            .as_ref()
            .map_or(&[][..], |it| &it.groups);
        let all = groups
            .iter()
            .filter(|group| !group.proxy)
            .flat_map(|group| group.members.iter().map(move |it| (group, it)));
        let members = all
            .filter(|(_, it)| it.state != MemberState::Left)
            .map(|(group, member)| {
                let status = cluster::member_status(snapshot, member);
                Member {
                    name: member.name.clone(),
                    component: group.component.clone(),
                    has_data: group.component == manifest.bound_component(),
                    is_leader: status
                        .and_then(|it| it.role.as_ref())
                        .is_some_and(|it| it.role == Role::Leader),
                    is_ready: member.state == MemberState::Joined
                        && status.is_some_and(cluster::is_ready),
                    report: status.and_then(|it| it.link.clone()),
                }
            });
        let elects = manifest.elections == Elections::Agent;
        let unfit = if !groups.iter().any(|it| it.bootstrapped)
            || origin::unfinished(&snapshot.database).is_some()
            || import_record::is_unfinished(snapshot)
        {
            Some("the Database is still being created")
        } else if staging::blue_green(&snapshot.database).is_some()
            || groups.iter().any(|it| it.conversion().is_some())
        {
            Some("a major upgrade of the Database is in progress")
        } else if elects && groups.iter().all(|it| it.lease_milliseconds.is_none()) {
            Some(
                "the Database was created without leader elections, which a replication link \
                 requires. Restore a backup into a new Database",
            )
        } else {
            (desired.paused || desired.stopped).then_some(
                "the Database is paused or stopped, so its members receive no \
                     configuration updates",
            )
        };
        let endpoint = record.as_ref().and_then(|it| it.endpoint.as_ref());
        Self {
            cluster_uid: desired.cluster_uid.clone(),
            engine: manifest.engine.clone(),
            version: manifest.version.clone(),
            links: manifest.links.clone().unwrap_or_default(),
            elects,
            not_ready_reason: unfit,
            promoted_link_uid: snapshot.database.annotations().get(PROMOTE).cloned(),
            is_record_unreadable: LinkRecord::is_unreadable(snapshot),
            is_available: snapshot
                .database
                .status
                .iter()
                .flat_map(|it| &it.conditions)
                .any(|it| it.type_ == "Available" && it.status == "True"),
            is_log_behind: snapshot
                .agents
                .values()
                .filter_map(|it| it.known()?.log)
                .any(|it| matches!(it.state, LogState::Behind(_))),
            unreplicated_data: unreplicated::lost_by_link_switchover(snapshot),
            policy: snapshot.operator.exposure.clone(),
            addresses: endpoint
                .and_then(|it| link_endpoint::addresses(it, snapshot, desired))
                .unwrap_or_default(),
            record,
            members: members.collect(),
        }
    }

    /// Returns the image's replication mechanism for the requested topology, or `Unsupported`.
    pub(super) fn supported_mechanism(
        &self,
        spec: &LocalDatabaseLinkSpec,
    ) -> Result<&Mechanism, Refusal> {
        let (engine, topology) = (&self.engine, spec.topology);
        let Some((_, offer)) = self.links.offered().find(|it| it.0 == topology) else {
            let other = self
                .links
                .offered()
                .next()
                .map(|it| format!("Recreate the link with topology: {:?}", it.0));
            let instead = self
                .links
                .instead
                .get(&topology)
                .or(other.as_ref())
                .map_or("Restore a backup at the other site instead", |it| it);
            return Err((
                Reason::Unsupported,
                format!(
                    "spec.topology: this image of {engine} does not support {topology:?}. {instead}"
                ),
            ));
        };
        if offer.selects.is_none() && !spec.include.is_empty() {
            return Err((
                Reason::Unsupported,
                format!(
                    "spec.include: {engine} cannot filter replication. Recreate the link without this field"
                ),
            ));
        }
        Ok(offer)
    }

    /// Returns the identifier of the engine and replication mechanism, which must be equal for both
    /// linked Databases.
    pub(super) fn mechanism(&self, offer: &Mechanism) -> String {
        let line = offer
            .same_line
            .then(|| format!(" {}", release_line(&self.version)));
        format!(
            "{}{} by {}",
            self.engine,
            line.unwrap_or_default(),
            offer.mechanism
        )
    }

    /// Whether every member has applied the replication settings in `link`. An unreachable member
    /// counts as unconfirmed, because it may return with an older configuration.
    pub(super) fn has_confirmed(&self, link: &Link) -> bool {
        !self.members.is_empty() && self.members.iter().all(|it| it.output_for(link).is_some())
    }

    /// Combines a boolean from the replication reports of all members: false if any reports false,
    /// otherwise true if any reports true. Returns `None` until all members have applied `link`.
    pub(super) fn combined_flag(
        &self,
        link: &Link,
        flag: impl Fn(&LinkOutput) -> Option<bool>,
    ) -> Option<bool> {
        let flags = self
            .members
            .iter()
            .filter_map(|it| flag(it.output_for(link)?));
        flags.min().filter(|_| self.has_confirmed(link))
    }

    /// Whether any member reports a replication role, such as mirror, that prevents it from
    /// accepting writes.
    pub(super) fn is_held(&self) -> bool {
        self.members
            .iter()
            .filter_map(|it| it.report.as_ref())
            .any(|it| !it.link.role.accepts_writes())
    }

    /// Returns the sequence number for the configuration of a link that starts or ends at `at`. The
    /// number is derived from the clock, so it increases even if the stored link state was lost.
    pub(super) fn serial(&self, at: Timestamp) -> u64 {
        let recorded = self.record.as_ref().map_or(0, |it| it.view.serial + 1);
        recorded.max(at.as_millisecond().unsigned_abs())
    }
}

impl Member {
    /// Returns the member's replication report, but only if the member has applied exactly the
    /// settings in `link`.
    pub(super) fn output_for(&self, link: &Link) -> Option<&LinkOutput> {
        let report = self.report.as_ref()?;
        (report.applied && report.link == *link).then_some(&report.output)
    }
}

impl<'a> Facts<'a> {
    /// Returns the LinkGrant if it permits a link to the remote Database that `spec` names.
    pub(super) fn grant_for(&self, spec: &LocalDatabaseLinkSpec) -> Option<&'a LinkGrantSpec> {
        self.grant.filter(|it| it.peer == spec.peer)
    }

    /// Updates the connection settings in the stored link state `record`. Publishes the LinkGrant's
    /// replication endpoint only if `is_open`. Stores the remote Database's addresses if this
    /// Database initiates the connection.
    pub(super) fn connect(&self, end: &LinkedDatabase, record: &mut LinkRecord, is_open: bool) {
        let granted = self
            .grant_for(&record.spec)
            .and_then(|it| it.endpoint.clone());
        record.endpoint = granted
            .filter(|it| is_open && link_endpoint::validation_error(it, &end.policy).is_none());
        record.view.addresses = if record.view.link.dials() {
            record.spec.peer_addresses.clone()
        } else {
            vec![]
        };
    }

    /// Checks that the LinkGrant allows the replication direction that `spec` requires.
    pub(super) fn check_grant(&self, spec: &LocalDatabaseLinkSpec) -> Result<(), Refusal> {
        let (sends, receives) = self
            .grant_for(spec)
            .map_or((false, false), |it| (it.send, it.receive));
        let (is_granted, permission) = match spec.topology {
            Topology::Mirror if spec.is_seeded() => (receives, "receive"),
            Topology::Mirror => (sends, "send"),
            Topology::Peer => (sends && receives, "both send and receive"),
        };
        if is_granted {
            return Ok(());
        }
        let (name, peer) = (
            self.local_link.metadata.name.as_deref().unwrap_or_default(),
            &spec.peer,
        );
        Err((
            Reason::NotGranted,
            format!(
                "the link is not permitted: a LinkGrant with databaseName {name}, peer {peer} \
                 and {permission}: true is required. If several LinkGrants name this peer, \
                 only the oldest applies"
            ),
        ))
    }
}
