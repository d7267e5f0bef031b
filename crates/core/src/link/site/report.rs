//! The status of a half. The hub moves writes on its word, so a token is told only when every member stands for it.

use backlot_api::Reason;
use backlot_api::link::{Family, Flow, Identity, Lag, LinkRole, LocalDatabaseLinkStatus, Phase};
use backlot_standard::link::{Link, LinkOutput, is_token};
use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::facts::{End, Facts, Member, Refusal};
use super::promotion;
use crate::database::status::{conditions, verdict};
use crate::network::link_endpoint;
use crate::records::link_record::LinkRecord;

/// After so long a status is written although it says the same: the hub must tell a quiet site from a dead operator.
const HEARTBEAT: SignedDuration = SignedDuration::from_mins(1);

pub(super) fn status(
    facts: &Facts<'_>,
    own: Result<LinkRecord, Refusal>,
) -> LocalDatabaseLinkStatus {
    let before = facts.half.status.clone().unwrap_or_default();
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
        facts.half.metadata.generation,
        facts.now,
    );
    status.observed_generation = before.observed_generation;
    status.last_heartbeat_time = before
        .last_heartbeat_time
        .clone()
        .filter(|it| facts.now.duration_since(it.0) < HEARTBEAT);
    if status != before {
        status.last_heartbeat_time = Some(Time(facts.now));
    }
    status
}

fn observed(facts: &Facts<'_>, end: &End, record: &LinkRecord) -> LocalDatabaseLinkStatus {
    let (link, offer) = (&record.view.link, end.offer(&record.half).ok());
    let copier = worst(end, link);
    // Any member may be elected next, so silence is a no.
    let has_reached = end.says(link, |it| it.reached.or(end.elects.then_some(false))) == Some(true);
    LocalDatabaseLinkStatus {
        identity: record.keys.as_ref().map(|it| Identity {
            cluster_uid: end.cluster_uid.clone(),
            public_key: it.public(),
        }),
        mechanism: offer.map(|it| end.mechanism(it)),
        addresses: end.addresses.clone(),
        reversible: facts
            .grant_for(&record.half)
            .is_some_and(|it| it.send && it.receive),
        available: end.is_available,
        log_archive_lagging: end.is_log_behind,
        consistent: record.is_whole,
        epoch: Some(link.epoch),
        role: Some(link.role),
        confirmed: end.has_confirmed(link),
        token: token(end, link),
        reached: link.token.clone().filter(|_| has_reached),
        replication_state: copier.and_then(|it| it.flow),
        lag: copier.zip(offer).map(|(it, offer)| Lag {
            seconds: it.lag_seconds,
            amount: it.lag,
            unit: offer.lag_unit.clone(),
        }),
        ..LocalDatabaseLinkStatus::default()
    }
}

/// The answer of the member at which data arrives worst.
fn worst<'a>(end: &'a End, link: &Link) -> Option<&'a LinkOutput> {
    let receives = link.role == LinkRole::Mirror || link.family != Family::Mirror && link.serves;
    let answers = end.members.iter().filter_map(|it| it.answer(link));
    answers
        .filter(|it| receives && it.flow.is_some())
        .max_by_key(|it| {
            (
                it.flow == Some(Flow::Diverged),
                it.flow != Some(Flow::Replicating),
                it.lag,
            )
        })
}

fn token(end: &End, link: &Link) -> Option<String> {
    let mut tokens = end
        .members
        .iter()
        .filter(|it| it.has_data)
        .map(|it| it.answer(link)?.token.as_ref());
    let first = tokens.next()?.filter(|it| is_token(it))?;
    let is_fenced = link.role == LinkRole::Fenced && link.serves && end.has_confirmed(link);
    (is_fenced && tokens.all(|it| it == Some(first))).then(|| first.clone())
}

fn check_spec(facts: &Facts<'_>, end: &End, record: &LinkRecord) -> Result<(), Refusal> {
    let (half, grant) = (&record.half, facts.grant_for(&record.half));
    if half.decision.phase == Phase::Ended && record.role() != LinkRole::Seeding {
        return Err((
            Reason::LinkDeleted,
            "the link is deleted. To let this copy take writes, delete this LocalDatabaseLink and confirm the promotion"
                .to_owned(),
        ));
    }
    facts.check_grant(half)?;
    if half.decision != facts.half.spec.decision {
        let (told, kept) = (facts.half.spec.decision.epoch, half.decision.epoch);
        return Err((
            Reason::EpochMismatch,
            format!(
                "epoch {told} of its LocalDatabaseLink does not follow from epoch {kept}, which it keeps"
            ),
        ));
    }
    if let Some(why) =
        grant.and_then(|it| link_endpoint::why_not(it.endpoint.as_ref()?, &end.policy))
    {
        return Err((Reason::InvalidEndpoint, format!("its LinkGrant, {why}")));
    }
    let worker = end
        .offer(half)?
        .worker
        .as_ref()
        .filter(|_| grant.is_some_and(|it| it.receive));
    if let Some(worker) =
        worker.filter(|worker| end.members.iter().all(|it| it.component != **worker))
    {
        return Err((
            Reason::WorkerMissing,
            format!(
                "set spec.components[{worker}].members of the Database to 1: that member copies"
            ),
        ));
    }
    if let Some(why) = end.unfit {
        return Err((Reason::DatabaseNotReady, why.to_owned()));
    }
    if record.door.is_some() && end.addresses.is_empty() {
        return Err((
            Reason::EndpointPending,
            "its endpoint has no address yet; if this lasts, see the events of its Services"
                .to_owned(),
        ));
    }
    Ok(())
}

/// What members say, if all are as they should be.
fn check_members(end: &End, record: &LinkRecord) -> Result<String, Refusal> {
    let (link, role) = (&record.view.link, record.role());
    let words = |it: &Member| {
        Some(format!(
            ": {}",
            it.report.as_ref()?.output.message.as_ref()?
        ))
    };
    let of_flow = worst(end, link).and_then(|it| Some(format!(": {}", it.message.as_ref()?)));
    let any_words = of_flow
        .or_else(|| end.members.iter().find_map(words))
        .unwrap_or_default();
    if let Some(seed) = record
        .view
        .seed
        .as_ref()
        .filter(|_| role == LinkRole::Seeding)
    {
        return Err((
            Reason::Seeding,
            match &seed.member {
                Some(member) => format!("{member} copies the peer's data{any_words}"),
                None => format!(
                    "all members stop, to start as guests; if {} is lost, make the Database anew{any_words}",
                    end.unseeded(seed).map_or("one", |it| &it.name)
                ),
            },
        ));
    }
    if let Some(late) = end
        .members
        .iter()
        .find(|it| it.answer(link).is_none() || !it.is_ready)
    {
        let said = words(late).unwrap_or_default();
        return Err((
            Reason::MembersNotReady,
            format!("{} is not yet ready as {role:?}{said}", late.name),
        ));
    }
    if !record.has_joined && record.half.is_seeded() {
        return match end.says(link, |it| it.empty) {
            Some(true) => Ok("it is empty".to_owned()),
            Some(false) => Err((
                Reason::NotEmpty,
                format!(
                    "a link replaces no data that clients have made; use a new Database, with new volumes{any_words}"
                ),
            )),
            None => Err((
                Reason::MembersNotReady,
                format!("no member has said that it is empty{any_words}"),
            )),
        };
    }
    Ok(format!("it is {role:?}{any_words}"))
}
