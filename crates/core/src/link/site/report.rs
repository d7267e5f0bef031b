//! Builds the status of a LocalDatabaseLink. The hub changes the writer based on this status, so a
//! replication position is reported only when all members have confirmed it.

use backlot_api::Reason;
use backlot_api::link::{
    Identity, Lag, LinkRole, LocalDatabaseLinkStatus, Phase, ReplicationState, Topology,
};
use backlot_standard::link::{Link, LinkOutput, is_token};
use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::facts::{Facts, LinkedDatabase, Member, Refusal};
use super::promotion;
use crate::database::status::{conditions, verdict};
use crate::model::reason::truncate;
use crate::network::link_endpoint;
use crate::records::link_record::LinkRecord;

/// Interval at which an unchanged status is rewritten, so that the hub can distinguish an idle site
/// from a failed operator.
const HEARTBEAT_INTERVAL: SignedDuration = SignedDuration::from_mins(1);

pub(super) fn status(
    facts: &Facts<'_>,
    own: Result<LinkRecord, Refusal>,
) -> LocalDatabaseLinkStatus {
    let before = facts.local_link.status.clone().unwrap_or_default();
    let mut status = LocalDatabaseLinkStatus::default();
    let outcome = own.and_then(|record| {
        let end = facts.end.ok_or((Reason::DatabaseNotFound, String::new()))?;
        status = observed(facts, end, &record);
        check_spec(facts, end, &record)?;
        check_members(end, &record)
    });
    let applied = match outcome {
        _ if promotion::blocks_deletion(facts) => {
            let message = promotion::instructions(facts);
            verdict("Applied", false, Reason::PromotionRequired, message)
        }
        Ok(message) => verdict("Applied", true, Reason::Applied, message),
        Err((reason, message)) => verdict("Applied", false, reason, message),
    };
    status.conditions = conditions(
        &before.conditions,
        vec![applied],
        facts.local_link.metadata.generation,
        facts.now,
    );
    status.observed_generation = before.observed_generation;
    status.last_heartbeat_time = before
        .last_heartbeat_time
        .clone()
        .filter(|it| facts.now.duration_since(it.0) < HEARTBEAT_INTERVAL);
    if status != before {
        status.last_heartbeat_time = Some(Time(facts.now));
    }
    status
}

fn observed(
    facts: &Facts<'_>,
    end: &LinkedDatabase,
    record: &LinkRecord,
) -> LocalDatabaseLinkStatus {
    let (link, offer) = (
        &record.view.link,
        end.supported_mechanism(&record.spec).ok(),
    );
    let replication = worst_output(end, link);
    // Any member may be elected next, so a missing value counts as false.
    let has_reached =
        end.combined_flag(link, |it| it.reached.or(end.elects.then_some(false))) == Some(true);
    LocalDatabaseLinkStatus {
        identity: record.keys.as_ref().map(|it| Identity {
            cluster_uid: end.cluster_uid.clone(),
            public_key: it.public(),
        }),
        mechanism: offer.map(|it| end.mechanism(it)),
        addresses: end.addresses.clone(),
        reversible: facts
            .grant_for(&record.spec)
            .is_some_and(|it| it.send && it.receive),
        available: end.is_available,
        log_archive_lagging: end.is_log_behind,
        unreplicated_data: end.unreplicated_data.as_deref().map(truncate),
        consistent: record.is_whole,
        epoch: Some(link.epoch),
        role: Some(link.role),
        confirmed: end.has_confirmed(link),
        token: token(end, link),
        reached: link.token.clone().filter(|_| has_reached),
        replication_state: replication.and_then(|it| it.flow),
        lag: replication.zip(offer).map(|(it, offer)| Lag {
            seconds: it.lag_seconds,
            amount: it.lag,
            unit: offer.lag_unit.clone(),
        }),
        ..LocalDatabaseLinkStatus::default()
    }
}

/// Returns the replication report of the member with the worst replication state or the highest
/// lag.
fn worst_output<'a>(end: &'a LinkedDatabase, link: &Link) -> Option<&'a LinkOutput> {
    let receives = link.role == LinkRole::Mirror || link.family != Topology::Mirror && link.serves;
    let outputs = end.members.iter().filter_map(|it| it.output_for(link));
    outputs
        .filter(|it| receives && it.flow.is_some())
        .max_by_key(|it| {
            (
                it.flow == Some(ReplicationState::Diverged),
                it.flow != Some(ReplicationState::Replicating),
                it.lag,
            )
        })
}

fn token(end: &LinkedDatabase, link: &Link) -> Option<String> {
    let mut tokens = end
        .members
        .iter()
        .filter(|it| it.has_data)
        .map(|it| it.output_for(link)?.token.as_ref());
    let first = tokens.next()?.filter(|it| is_token(it))?;
    let is_fenced = link.role == LinkRole::Fenced && link.serves && end.has_confirmed(link);
    (is_fenced && tokens.all(|it| it == Some(first))).then(|| first.clone())
}

fn check_spec(facts: &Facts<'_>, end: &LinkedDatabase, record: &LinkRecord) -> Result<(), Refusal> {
    let (spec, grant) = (&record.spec, facts.grant_for(&record.spec));
    if spec.decision.phase == Phase::Ended {
        return Err((
            Reason::LinkDeleted,
            "the DatabaseLink was deleted. Promoting this Database loses unreplicated writes. To \
             make this copy writable, delete this LocalDatabaseLink and confirm the promotion"
                .to_owned(),
        ));
    }
    facts.check_grant(spec)?;
    if spec.decision != facts.local_link.spec.decision {
        let (received, recorded) = (facts.local_link.spec.decision.epoch, spec.decision.epoch);
        return Err((
            Reason::EpochMismatch,
            format!(
                "the LocalDatabaseLink's configuration (epoch {received}) cannot replace the \
                 stored configuration (epoch {recorded}), which stays in effect"
            ),
        ));
    }
    if let Some(message) =
        grant.and_then(|it| link_endpoint::validation_error(it.endpoint.as_ref()?, &end.policy))
    {
        return Err((
            Reason::InvalidEndpoint,
            format!("invalid LinkGrant: {message}"),
        ));
    }
    let worker = end
        .supported_mechanism(spec)?
        .worker
        .as_ref()
        .filter(|_| grant.is_some_and(|it| it.receive));
    if let Some(worker) =
        worker.filter(|worker| end.members.iter().all(|it| it.component != **worker))
    {
        return Err((
            Reason::WorkerMissing,
            format!(
                "the Database has no member that performs the replication. Set \
                 spec.components[{worker}].members of the Database to 1"
            ),
        ));
    }
    if let Some(message) = end.not_ready_reason {
        return Err((Reason::DatabaseNotReady, message.to_owned()));
    }
    if record.endpoint.is_some() && end.addresses.is_empty() {
        return Err((
            Reason::EndpointPending,
            "the replication endpoint has no address yet; if this persists, check the events of its Services"
                .to_owned(),
        ));
    }
    Ok(())
}

/// Checks that all members are ready in their replication role, and returns the message of the
/// `Applied` condition.
fn check_members(end: &LinkedDatabase, record: &LinkRecord) -> Result<String, Refusal> {
    let (link, role) = (&record.view.link, record.role());
    let detail_of = |it: &Member| {
        Some(format!(
            ": {}",
            it.report.as_ref()?.output.message.as_ref()?
        ))
    };
    let replication_detail =
        worst_output(end, link).and_then(|it| Some(format!(": {}", it.message.as_ref()?)));
    let detail = replication_detail
        .or_else(|| end.members.iter().find_map(detail_of))
        .unwrap_or_default();
    if let Some(seed) = record
        .view
        .seed
        .as_ref()
        .filter(|_| role == LinkRole::Seeding)
    {
        return Err((
            Reason::Seeding,
            format!(
                "{} is copying the linked Database's data{detail}",
                seed.member
            ),
        ));
    }
    if let Some(unready) = end
        .members
        .iter()
        .find(|it| it.output_for(link).is_none() || !it.is_ready)
    {
        let member_detail = detail_of(unready).unwrap_or_default();
        return Err((
            Reason::MembersNotReady,
            format!(
                "{} is not yet ready in the replication role {role:?}{member_detail}",
                unready.name
            ),
        ));
    }
    if !record.has_joined && record.spec.is_seeded() {
        return match end.combined_flag(link, |it| it.empty) {
            Some(true) => Ok("the Database is empty".to_owned()),
            Some(false) => Err((
                Reason::NotEmpty,
                format!(
                    "the Database is not empty, and a link does not overwrite client data; \
                     use a new Database with new volumes{detail}"
                ),
            )),
            None => Err((
                Reason::MembersNotReady,
                format!("no member has reported whether the Database is empty{detail}"),
            )),
        };
    }
    Ok(format!(
        "the Database's role in the replication link is {role:?}{detail}"
    ))
}
