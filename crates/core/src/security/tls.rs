//! Plans engine TLS: the rollout stage (`Disabled` to `Required`) to send to members, and the next
//! step for their [`Keyring`] (docs/concepts/tls.md, ADR 21).
//!
//! Invariant: the stages of any two members are always compatible.

use backlot_api::Reason;
use backlot_api::database::{GroupStatus, MemberRecord, TlsMode, TlsStatus};
use backlot_standard::request::MemberState;
use backlot_standard::tls::{AppliedTls, CA_BUNDLE, Stage};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::model::names;
use crate::model::reason::working;
use crate::model::rotation::after;
use crate::model::snapshot::{Snapshot, entry};
use crate::planning::build::Kind;
use crate::planning::cluster;
use crate::planning::desired::{Desired, DesiredTls};
use crate::planning::plan::{Event, Plan, Target, Write};
use crate::records::keyring::{CertificateTerms, Issuer, Keyring, KeyringUpdate, Step};

/// Default CA rotation interval: half of a CA's lifetime.
const CA_ROTATION_INTERVAL: SignedDuration = SignedDuration::from_hours(24 * 1825);
/// Minimum certificate lifetime for scheduling renewals, regardless of what an issuer returns.
const MIN_LIFETIME: SignedDuration = SignedDuration::from_mins(1);

/// Returns the last stage of the stepwise TLS rollout (`Disabled` to `Required`) that members must
/// reach for the given TLS mode.
pub(crate) fn goal(mode: TlsMode) -> Stage {
    match mode {
        TlsMode::Required => Stage::Required,
        TlsMode::Optional => Stage::Preferred,
        TlsMode::Disabled => Stage::Disabled,
    }
}

/// Whether every member has confirmed the TLS mode. A new cluster starts in the desired mode.
pub(crate) fn is_mode_applied(snapshot: &Snapshot, tls: &DesiredTls) -> bool {
    let status = snapshot.database.status.as_ref();
    let is_bootstrapped = status
        .iter()
        .flat_map(|it| &it.groups)
        .any(|it| it.bootstrapped);
    let is_applied = status
        .and_then(|it| it.tls.as_ref())
        .is_some_and(|it| it.applied);
    tls.stage == goal(tls.mode) && (is_applied || !is_bootstrapped)
}

/// Returns the next TLS rollout stage towards `goal`. Accepting more kinds of connections is always
/// safe. Every other transition requires all members to have confirmed the current stage.
fn next_stage(stage: Stage, goal: Stage, is_confirmed: bool) -> Stage {
    match stage {
        _ if stage == goal => stage,
        Stage::Disabled => Stage::Allowed,
        Stage::Required => Stage::Preferred,
        _ if !is_confirmed => stage,
        Stage::Allowed if goal > stage => Stage::Preferred,
        Stage::Allowed => Stage::Disabled,
        Stage::Preferred if goal > stage => Stage::Required,
        Stage::Preferred => Stage::Allowed,
    }
}

/// The TLS state that each member reports. Members that have neither joined nor reported are
/// omitted, because they start with the latest configuration.
fn reports<'a>(
    snapshot: &'a Snapshot,
    groups: &'a [GroupStatus],
) -> Vec<(&'a str, Option<&'a AppliedTls>)> {
    let members = groups.iter().flat_map(|group| &group.members);
    let report = |member: &'a MemberRecord| {
        let reported =
            cluster::member_status(snapshot, member).and_then(|it| it.config.tls.as_ref());
        (member.state == MemberState::Joined || reported.is_some())
            .then_some((&*member.name, reported))
    };
    members.filter_map(report).collect()
}

fn all_images_support_tls(snapshot: &Snapshot, groups: &[GroupStatus]) -> bool {
    let revisions = groups.iter().flat_map(|group| &group.revisions);
    revisions
        .filter_map(|it| snapshot.images.get(&it.image))
        .all(|it| it.manifest.tls.is_some())
}

/// Plans the TLS rollout and certificate updates. Returns whether the configuration can be sent to
/// members, which is false while required keys are missing.
pub(crate) fn advance(
    snapshot: &Snapshot,
    desired: &Desired,
    groups: &[GroupStatus],
    plan: &mut Plan,
) -> bool {
    let Some(tls) = &desired.tls else { return true };
    let keyring = Keyring::of(snapshot.objects.secret.as_deref());
    let status = snapshot.database.status.as_ref();
    let before = status.and_then(|it| it.tls.as_ref());
    let reports = reports(snapshot, groups);
    let lacks = |has: &dyn Fn(&AppliedTls) -> bool| {
        reports
            .iter()
            .find(|(_, reported)| !reported.is_some_and(has))
            .map(|it| it.0)
    };
    let unconfirmed = lacks(&|it| it.stage == tls.stage);
    let is_confirmed = unconfirmed.is_none() && !reports.is_empty();
    let is_bootstrapped = groups.iter().any(|group| group.bootstrapped);
    let stage = match &keyring {
        _ if !is_bootstrapped => goal(tls.mode),
        // Wait until all images support TLS, because an unfinished update can be rolled back.
        Some(_) if all_images_support_tls(snapshot, groups) => {
            next_stage(tls.stage, goal(tls.mode), is_confirmed)
        }
        _ => tls.stage,
    };
    let needs_no_keys = keyring.is_none() && stage == Stage::Disabled;
    let applied = needs_no_keys
        || stage == tls.stage
            && (is_confirmed || before.map_or(stage == Stage::Disabled, |it| it.applied));
    let digest = keyring.as_ref().map(|it| it.view(stage).digest);
    let has_files = |it: &AppliedTls| Some(&it.digest) == digest.as_ref();
    let mut received = reports
        .iter()
        .filter_map(|(_, reported)| *reported)
        .peekable();
    let served = keyring
        .as_ref()
        .filter(|_| received.peek().is_some() && received.all(has_files));
    let not_after = served
        .map(|it| Time(it.not_after()))
        .or_else(|| before?.not_after.clone());
    plan.tls = Some(TlsStatus {
        mode: tls.mode,
        stage,
        applied,
        not_after: not_after.filter(|_| stage != Stage::Disabled),
    });
    if is_bootstrapped && !(applied && stage == goal(tls.mode)) {
        let detail = unconfirmed.map_or_else(String::new, |member| {
            format!(
                "; {member} has not confirmed step {:?} of the change",
                tls.stage
            )
        });
        plan.activities.push(working(
            Reason::TlsChanging,
            format!("TLS mode is changing to {:?}{detail}", tls.mode),
        ));
    }
    let can_send_view = keyring.is_some() || needs_no_keys;
    if !needs_no_keys || tls.mode != TlsMode::Disabled {
        let is_distributed =
            lacks(&has_files).is_none() && is_bound(snapshot, tls, keyring.as_ref());
        let tls = DesiredTls {
            stage,
            ..tls.clone()
        };
        plan_keyring_update(snapshot, (desired, &tls), keyring, is_distributed, plan);
    }
    can_send_view
}

/// Whether the applications' connection (binding) Secret contains the current CA bundle, or does
/// not need one.
fn is_bound(snapshot: &Snapshot, tls: &DesiredTls, keyring: Option<&Keyring>) -> bool {
    let has = snapshot
        .objects
        .binding
        .as_ref()
        .and_then(|it| entry(it, CA_BUNDLE));
    !tls.is_bound() || has == keyring.map(Keyring::roots).as_deref().map(str::as_bytes)
}

/// Returns the next certificate renewal or CA rotation step and when it is due. `is_distributed`
/// means that all members and the connection (binding) Secret have the current certificates.
fn next_step(
    keyring: &Keyring,
    tls: &DesiredTls,
    terms: &CertificateTerms,
    is_distributed: bool,
) -> (Timestamp, Step) {
    let (issued, ca, now) = (&keyring.issued, &keyring.authority, terms.since);
    if keyring.stage != tls.stage {
        return (now, Step::Note);
    }
    let is_replaced = ca.issuer == tls.issuer && issued.secret_digest != terms.secret_digest;
    let fits = issued.names == terms.names && issued.duration == terms.duration && !is_replaced;
    let renewal = match (keyring.is_spent, fits) {
        (true, _) => Timestamp::MAX,
        (false, true) => after(issued.since, lifetime(keyring) / 3 * 2),
        (false, false) => now,
    };
    let rotation = match (&keyring.next, &keyring.previous) {
        (_, Some(_)) => is_distributed.then_some((now, Step::Retire)),
        _ if keyring.newest().issuer != tls.issuer => Some((now, Step::Announce)),
        (Some(_), None) => is_distributed.then(|| match keyring.trusted_since {
            Some(since) => (switch_at(keyring, tls, since), Step::Switch),
            None => (now, Step::Trust),
        }),
        (None, None) if tls.rotation.is_requested(ca.request_id.as_ref()) => {
            Some((now, Step::Announce))
        }
        (None, None) => Some((
            after(
                ca.since,
                tls.rotation.interval.unwrap_or(CA_ROTATION_INTERVAL),
            ),
            Step::Announce,
        )),
    };
    // Renewal and CA rotation can each depend on a failing issuer. When both are due, they
    // alternate every minute so that neither blocks the other.
    let is_its_turn = |step| match step {
        Step::Announce | Step::Switch => tls.issuer.is_none() || now.as_second() / 60 % 2 == 0,
        Step::Issue | Step::Trust | Step::Retire | Step::Note => true,
    };
    rotation
        .filter(|(at, step)| {
            if renewal <= now {
                *at <= now && is_its_turn(*step)
            } else {
                *at < renewal
            }
        })
        .unwrap_or((renewal, Step::Issue))
}

fn lifetime(keyring: &Keyring) -> SignedDuration {
    keyring
        .not_after()
        .duration_since(keyring.issued.since)
        .max(MIN_LIFETIME)
}

/// Returns when the new CA starts signing: after the overlap period in which clients load the new
/// trust bundle, but before an external issuer's certificate expires.
fn switch_at(keyring: &Keyring, tls: &DesiredTls, trusted_since: Timestamp) -> Timestamp {
    let latest = keyring
        .ends
        .map(|_| after(keyring.issued.since, lifetime(keyring) / 6 * 5));
    after(trusted_since, tls.rotation.overlap).min(latest.unwrap_or(Timestamp::MAX))
}

/// The parameters for a certificate that is issued now.
fn terms(snapshot: &Snapshot, desired: &Desired, tls: &DesiredTls) -> CertificateTerms {
    let domain = &snapshot.operator.cluster_domain;
    let mut names = names::certificate_names(&desired.cluster_name, &desired.namespace, domain);
    names.extend(desired.proxies().flat_map(|proxy| {
        let service = names::proxy_service(&desired.name, &proxy.name);
        names::service_aliases(service, &desired.namespace, domain)
    }));
    let outside = desired.exposure.iter();
    names.extend(outside.flat_map(|it| [None, Some("*")].map(|member| it.host_of(member))));
    CertificateTerms {
        names,
        // Certificates and status store whole seconds.
        since: Timestamp::from_second(snapshot.now.as_second()).unwrap_or(snapshot.now),
        duration: tls.duration,
        secret_digest: tls.secret_digest.clone(),
    }
}

fn plan_keyring_update(
    snapshot: &Snapshot,
    (desired, tls): (&Desired, &DesiredTls),
    keyring: Option<Keyring>,
    is_distributed: bool,
    plan: &mut Plan,
) {
    let Some(secret) = &snapshot.objects.secret else {
        return;
    };
    let announced = keyring.as_ref().map(|it| it.newest().issuer.as_ref());
    if let Some(issuer) = tls.issuer.as_ref().filter(|it| announced != Some(Some(it))) {
        let message = format!("waiting for a certificate from {issuer}");
        plan.activities
            .push(working(Reason::CertificateRequested, message));
    }
    let terms = terms(snapshot, desired, tls);
    let (at, step) = keyring.as_ref().map_or((terms.since, Step::Issue), |it| {
        next_step(it, tls, &terms, is_distributed)
    });
    if at > snapshot.now {
        plan.due = Some(at);
        return;
    }
    let had_keys = tls.stage != Stage::Disabled
        && snapshot
            .database
            .status
            .iter()
            .flat_map(|it| &it.groups)
            .any(|it| it.bootstrapped);
    if keyring.is_none() && had_keys {
        let message =
            "the TLS keys were lost and are being regenerated. Clients must reload their binding Secret"
                .to_owned();
        plan.events.push(Event {
            reason: Reason::KeysReplaced,
            message,
        });
    }
    let request_id = tls.rotation.request_id.clone();
    plan.writes.push(Write::Keyring {
        target: Target::of(Kind::Secret, secret),
        order: Box::new(KeyringUpdate {
            step,
            keyring,
            terms,
            request_id,
            stage: tls.stage,
            issuer: tls.issuer.clone(),
            requested_key: entry(secret, Keyring::REQUESTED_KEY)
                .map(|it| String::from_utf8_lossy(it).into_owned()),
        }),
    });
}

/// Returns the status, reason and message of the `Encrypted` condition.
pub(crate) fn encrypted_condition(
    snapshot: &Snapshot,
    desired: &Desired,
    status: Option<&TlsStatus>,
) -> (bool, Reason, String) {
    let Some(tls) = &desired.tls else {
        return (
            false,
            Reason::Unsupported,
            "this image does not support TLS: client traffic and passwords are unencrypted"
                .to_owned(),
        );
    };
    let Some(status) = status else {
        return (
            false,
            Reason::TlsChanging,
            "the TLS settings have not been sent to members yet".to_owned(),
        );
    };
    let keyring = Keyring::of(snapshot.objects.secret.as_deref());
    let rotation = match keyring.map(|it| {
        let switch = it.trusted_since.map(|since| switch_at(&it, tls, since));
        (it.next.map(|_| switch), it.previous)
    }) {
        Some((Some(None), _)) => {
            "; distributing a new CA to members and binding Secrets".to_owned()
        }
        Some((Some(Some(at)), _)) => {
            format!("; binding Secrets have a new CA, which starts signing certificates at {at}")
        }
        Some((None, Some(_))) => {
            "; the old CA is trusted until every member serves the new certificate".to_owned()
        }
        _ => String::new(),
    };
    if let Some(end) = status
        .not_after
        .as_ref()
        .filter(|end| end.0 <= snapshot.now)
    {
        let remedy = match &tls.issuer {
            Some(secret @ Issuer::Secret { .. }) => format!("Renew the certificate in {secret}"),
            Some(Issuer::CertManager(_)) | None => {
                "The operator renews it unless the Database is paused or stopped".to_owned()
            }
        };
        let message = format!(
            "the certificate expired at {}, and clients reject it. {remedy}",
            end.0
        );
        return (false, Reason::CertificateExpired, message);
    }
    match status.mode {
        mode if !status.applied || status.stage != goal(mode) => (
            false,
            Reason::TlsChanging,
            format!("TLS mode is changing to {mode:?}"),
        ),
        TlsMode::Required => (
            true,
            Reason::TlsRequired,
            format!("unencrypted connections are rejected{rotation}"),
        ),
        TlsMode::Optional => (
            false,
            Reason::TlsOptional,
            format!("members use TLS, but clients may connect unencrypted{rotation}"),
        ),
        TlsMode::Disabled => (
            false,
            Reason::TlsDisabled,
            "all traffic is unencrypted. To enable TLS, first set spec.tls.mode: Optional"
                .to_owned(),
        ),
    }
}
