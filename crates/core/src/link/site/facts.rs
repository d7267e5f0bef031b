//! What a site knows when it looks at a half.

use backlot_api::Reason;
use backlot_api::labels::PROMOTE;
use backlot_api::link::{
    Family, LinkGrant, LinkGrantSpec, LocalDatabaseLink, LocalDatabaseLinkSpec,
};
use backlot_standard::backup::LogState;
use backlot_standard::changes::line;
use backlot_standard::link::{Link, LinkOutput, LinkReport, Links, Mechanism, Seed};
use backlot_standard::manifest::Elections;
use backlot_standard::request::MemberState;
use backlot_standard::result::Role;
use jiff::Timestamp;
use kube::ResourceExt as _;

use crate::model::snapshot::{ExposurePolicy, Snapshot};
use crate::network::link_endpoint;
use crate::planning::cluster;
use crate::planning::desired::Wanted;
use crate::records::link_record::LinkRecord;
use crate::records::origin;

/// Reason and message.
pub(super) type Refusal = (Reason, String);

/// Everything that a step depends on.
#[derive(Clone, Copy)]
pub struct Facts<'a> {
    /// The time.
    pub now: Timestamp,
    /// The half.
    pub half: &'a LocalDatabaseLink,
    /// The grant that [`select_grant`] returned.
    pub grant: Option<&'a LinkGrantSpec>,
    /// The Database of its name.
    pub end: Option<&'a End>,
    /// For a key.
    pub random: [u8; 32],
}

/// Returns the oldest grant for the Database and its peer, among the grants of one namespace.
/// Names break ties. Grants are never merged, so adding one cannot widen or redirect a link.
pub fn select_grant<'a>(
    grants: impl IntoIterator<Item = &'a LinkGrant>,
    local_link: &LocalDatabaseLink,
    end: Option<&End>,
) -> Option<&'a LinkGrantSpec> {
    // The active link keeps its grant even if the LocalDatabaseLink belongs to a different link.
    let active = end.and_then(|it| it.record.as_ref().filter(|it| !it.is_over()));
    let peer = active.map_or(&local_link.spec.peer, |it| &it.half.peer);
    let database_name = local_link.name_any();
    grants
        .into_iter()
        .filter(|it| it.spec.database_name == database_name && it.spec.peer == *peer)
        .min_by_key(|it| (it.creation_timestamp(), it.name_any()))
        .map(|it| &it.spec)
}

/// A Database, as far as its link cares.
#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct End {
    /// UID of its cluster.
    pub cluster_uid: String,
    /// Name of its engine.
    pub engine: String,
    /// Version of that.
    pub version: String,
    /// What its image offers.
    pub links: Links,
    /// Whether its agents elect a leader, who may be any member.
    pub elects: bool,
    /// Why no link can begin now.
    pub unfit: Option<&'static str>,
    /// What its Secret holds.
    pub record: Option<LinkRecord>,
    /// Whether that has one which cannot be read.
    pub is_record_unreadable: bool,
    /// Value of the Database's [`PROMOTE`] annotation.
    pub promoted_link_uid: Option<String>,
    /// Whether it serves clients.
    pub is_available: bool,
    /// Whether members hold log that its archive should have by now.
    pub is_log_behind: bool,
    /// Which doors may be opened.
    pub policy: ExposurePolicy,
    /// Where its door is.
    pub addresses: Vec<String>,
    /// All that are not gone for good.
    pub members: Vec<Member>,
}

/// One of its members.
#[derive(Clone, Debug, Default)]
pub struct Member {
    /// Its name.
    pub name: String,
    /// Its component.
    pub component: String,
    /// Whether that is the binding's.
    pub has_data: bool,
    /// Whether it says that it leads.
    pub leads: bool,
    /// Whether it has joined, and serves.
    pub is_ready: bool,
    /// What it says of its link; absent while it is not heard.
    pub report: Option<LinkReport>,
}

impl End {
    /// Of a Database whose members follow a spec.
    pub fn of(snapshot: &Snapshot, wanted: &Wanted) -> Self {
        let (manifest, record) = (&wanted.manifest, LinkRecord::within(snapshot));
        let groups = snapshot
            .database
            .status
            .as_ref()
            .map_or(&[][..], |it| &it.groups);
        let all = groups
            .iter()
            .flat_map(|group| group.members.iter().map(move |it| (group, it)));
        let members = all
            .filter(|(_, it)| it.state != MemberState::Left)
            .map(|(group, member)| {
                let status = cluster::member_status(snapshot, member);
                Member {
                    name: member.name.clone(),
                    component: group.component.clone(),
                    has_data: group.component == manifest.bound_component(),
                    leads: status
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
        {
            Some("the Database is still being made")
        } else if elects && groups.iter().all(|it| it.lease_milliseconds.is_none()) {
            Some("it was founded without elections. Restore a backup into a new Database")
        } else {
            (wanted.paused || wanted.stopped)
                .then_some("the Database is paused or stopped, so its members are told nothing")
        };
        let door = record.as_ref().and_then(|it| it.door.as_ref());
        Self {
            cluster_uid: wanted.cluster_uid.clone(),
            engine: manifest.engine.clone(),
            version: manifest.version.clone(),
            links: manifest.links.clone().unwrap_or_default(),
            elects,
            unfit,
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
            policy: snapshot.operator.exposure.clone(),
            addresses: door
                .and_then(|it| link_endpoint::addresses(it, snapshot, wanted))
                .unwrap_or_default(),
            record,
            members: members.collect(),
        }
    }

    /// How its image does what the half asks for.
    pub(super) fn offer(&self, half: &LocalDatabaseLinkSpec) -> Result<&Mechanism, Refusal> {
        let (engine, family) = (&self.engine, half.topology);
        let Some((_, offer)) = self.links.offered().find(|it| it.0 == family) else {
            let other = self
                .links
                .offered()
                .next()
                .map(|it| format!("Make the link anew, with topology: {:?}", it.0));
            let instead = self
                .links
                .instead
                .get(&family)
                .or(other.as_ref())
                .map_or("Restore its backups at the other site", |it| it);
            return Err((
                Reason::Unsupported,
                format!("spec.topology: this image of {engine} has no {family:?}. {instead}"),
            ));
        };
        if offer.selects.is_none() && !half.include.is_empty() {
            return Err((
                Reason::Unsupported,
                format!(
                    "spec.include: {engine} replicates all or nothing. Make the link without it"
                ),
            ));
        }
        Ok(offer)
    }

    /// What the peer must have, too.
    pub(super) fn mechanism(&self, offer: &Mechanism) -> String {
        let line = offer.same_line.then(|| format!(" {}", line(&self.version)));
        format!(
            "{}{} by {}",
            self.engine,
            line.unwrap_or_default(),
            offer.mechanism
        )
    }

    /// Whether every member is as the link says. One that is not heard may come back with an older view.
    pub(super) fn has_confirmed(&self, link: &Link) -> bool {
        !self.members.is_empty() && self.members.iter().all(|it| it.answer(link).is_some())
    }

    /// What members say, once all have confirmed: no if one does, else yes if one does.
    pub(super) fn says(
        &self,
        link: &Link,
        word: impl Fn(&LinkOutput) -> Option<bool>,
    ) -> Option<bool> {
        let words = self.members.iter().filter_map(|it| word(it.answer(link)?));
        words.min().filter(|_| self.has_confirmed(link))
    }

    /// A member that has yet to do this seed.
    pub(super) fn unseeded(&self, seed: &Seed) -> Option<&Member> {
        self.members.iter().find(|it| {
            seed.is_for(&it.name)
                && it
                    .report
                    .as_ref()
                    .is_none_or(|it| it.seeded.as_ref() != Some(seed))
        })
    }

    /// Whether a member says that a link keeps it from writing on its own.
    pub(super) fn is_held(&self) -> bool {
        self.members
            .iter()
            .filter_map(|it| it.report.as_ref())
            .any(|it| !it.link.role.stands_alone())
    }

    /// For a link that begins or ends at this time. It goes by the clock, to be above what members hold also where the record was lost.
    pub(super) fn serial(&self, at: Timestamp) -> u64 {
        let recorded = self.record.as_ref().map_or(0, |it| it.view.serial + 1);
        recorded.max(at.as_millisecond().unsigned_abs())
    }
}

impl Member {
    /// What it says to this very link, epoch and token.
    pub(super) fn answer(&self, link: &Link) -> Option<&LinkOutput> {
        let report = self.report.as_ref()?;
        (report.applied && report.link == *link).then_some(&report.output)
    }
}

impl<'a> Facts<'a> {
    /// The grant, if it is for the peer of this half.
    pub(super) fn grant_for(&self, half: &LocalDatabaseLinkSpec) -> Option<&'a LinkGrantSpec> {
        self.grant.filter(|it| it.peer == half.peer)
    }

    /// Gives a record its own door if that is open, and the peer's if it dials.
    pub(super) fn connect(&self, end: &End, record: &mut LinkRecord, is_open: bool) {
        let granted = self
            .grant_for(&record.half)
            .and_then(|it| it.endpoint.clone());
        record.door =
            granted.filter(|it| is_open && link_endpoint::why_not(it, &end.policy).is_none());
        record.view.addresses = if record.view.link.dials() {
            record.half.peer_addresses.clone()
        } else {
            vec![]
        };
    }

    /// Whether the owner allows what a half asks for.
    pub(super) fn check_grant(&self, half: &LocalDatabaseLinkSpec) -> Result<(), Refusal> {
        let (sends, receives) = self
            .grant_for(half)
            .map_or((false, false), |it| (it.send, it.receive));
        let (is_granted, right) = match half.topology {
            Family::Mirror if half.is_seeded() => (receives, "receive"),
            Family::Mirror => (sends, "send"),
            Family::Stretch | Family::Peer => (sends && receives, "both send and receive"),
        };
        if is_granted {
            return Ok(());
        }
        let (name, peer) = (
            self.half.metadata.name.as_deref().unwrap_or_default(),
            &half.peer,
        );
        Err((
            Reason::NotGranted,
            format!(
                "a LinkGrant with databaseName {name}, peer {peer} and {right}: true is required. If several name this peer, only the oldest applies"
            ),
        ))
    }
}
