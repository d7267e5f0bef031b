//! TLS of engines: the stage that members are told, and what their [`Keyring`] needs next (docs/tls.md, ADR 21).
//!
//! Invariant: stages of two members are never further apart than those that work together.

use backlot_api::Reason;
use backlot_api::database::{GroupStatus, MemberRecord, TlsMode, TlsStatus};
use backlot_standard::request::MemberState;
use backlot_standard::tls::{AUTHORITIES, AppliedTls, Stage};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::model::names;
use crate::model::reason::working;
use crate::model::rotation::after;
use crate::model::snapshot::{Snapshot, entry};
use crate::planning::build::Kind;
use crate::planning::cluster;
use crate::planning::desired::{Wanted, WantedTls};
use crate::planning::plan::{Event, Plan, Target, Write};
use crate::records::keyring::{Keyring, Order, Step, Terms};

/// Half of the life of an authority.
const AUTHORITY: SignedDuration = SignedDuration::from_hours(24 * 1825);
/// Least life of a certificate that is counted with, whatever an issuer gives.
const SHORTEST: SignedDuration = SignedDuration::from_mins(1);

/// The stage at which a mode is reached.
pub(crate) fn goal(mode: TlsMode) -> Stage {
    match mode {
        TlsMode::Required => Stage::Required,
        TlsMode::Optional => Stage::Preferred,
        TlsMode::Disabled => Stage::Disabled,
    }
}

/// Whether every member has confirmed the mode; those of a new cluster begin with it.
pub(crate) fn is_in_force(snapshot: &Snapshot, tls: &WantedTls) -> bool {
    let status = snapshot.database.status.as_ref();
    let is_founded = status
        .iter()
        .flat_map(|it| &it.groups)
        .any(|it| it.bootstrapped);
    let is_applied = status
        .and_then(|it| it.tls.as_ref())
        .is_some_and(|it| it.applied);
    tls.stage == goal(tls.mode) && (is_applied || !is_founded)
}

/// The next stage on the way to `goal`. To take more is always safe; all else needs the word of every member.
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

/// What members work with, as far as they say. One that has not joined and says nothing starts with the newest view.
fn reports<'a>(
    snapshot: &'a Snapshot,
    groups: &'a [GroupStatus],
) -> Vec<(&'a str, Option<&'a AppliedTls>)> {
    let members = groups.iter().flat_map(|group| &group.members);
    let report = |member: &'a MemberRecord| {
        let said = cluster::member_status(snapshot, member).and_then(|it| it.config.tls.as_ref());
        (member.state == MemberState::Joined || said.is_some()).then_some((&*member.name, said))
    };
    members.filter_map(report).collect()
}

fn all_images_have_it(snapshot: &Snapshot, groups: &[GroupStatus]) -> bool {
    let revisions = groups.iter().flat_map(|group| &group.revisions);
    revisions
        .filter_map(|it| snapshot.images.get(&it.image))
        .all(|it| it.manifest.tls.is_some())
}

/// Plans stage and keys. Answers whether members can be told anything: not while they are to have keys that are not there.
pub(crate) fn advance(
    snapshot: &Snapshot,
    wanted: &Wanted,
    groups: &[GroupStatus],
    plan: &mut Plan,
) -> bool {
    let Some(tls) = &wanted.tls else { return true };
    let keyring = Keyring::of(snapshot.objects.secret.as_deref());
    let status = snapshot.database.status.as_ref();
    let before = status.and_then(|it| it.tls.as_ref());
    let reports = reports(snapshot, groups);
    let lacks = |has: &dyn Fn(&AppliedTls) -> bool| {
        reports
            .iter()
            .find(|(_, said)| !said.is_some_and(has))
            .map(|it| it.0)
    };
    let late = lacks(&|it| it.stage == tls.stage);
    let is_confirmed = late.is_none() && !reports.is_empty();
    let is_founded = groups.iter().any(|group| group.bootstrapped);
    let stage = match &keyring {
        _ if !is_founded => goal(tls.mode),
        // An update to the first image with TLS can be taken back until it is over.
        Some(_) if all_images_have_it(snapshot, groups) => {
            next_stage(tls.stage, goal(tls.mode), is_confirmed)
        }
        _ => tls.stage,
    };
    let is_needless = keyring.is_none() && stage == Stage::Disabled;
    let applied = is_needless
        || stage == tls.stage
            && (is_confirmed || before.map_or(stage == Stage::Disabled, |it| it.applied));
    let digest = keyring.as_ref().map(|it| it.view(stage).digest);
    let has_files = |it: &AppliedTls| Some(&it.digest) == digest.as_ref();
    let mut heard = reports.iter().filter_map(|(_, said)| *said).peekable();
    let served = keyring
        .as_ref()
        .filter(|_| heard.peek().is_some() && heard.all(has_files));
    let not_after = served
        .map(|it| Time(it.not_after()))
        .or_else(|| before?.not_after.clone());
    plan.tls = Some(TlsStatus {
        mode: tls.mode,
        stage,
        applied,
        not_after: not_after.filter(|_| stage != Stage::Disabled),
    });
    if is_founded && !(applied && stage == goal(tls.mode)) {
        let who = late.map_or_else(String::new, |member| {
            format!("; {member} has not confirmed {:?}", tls.stage)
        });
        plan.activities.push(working(
            Reason::TlsChanging,
            format!("TLS becomes {:?}{who}", tls.mode),
        ));
    }
    let is_told = keyring.is_some() || is_needless;
    if !is_needless || tls.mode != TlsMode::Disabled {
        let is_taken = lacks(&has_files).is_none() && is_bound(snapshot, tls, keyring.as_ref());
        let tls = WantedTls {
            stage,
            ..tls.clone()
        };
        keep_keys(snapshot, (wanted, &tls), keyring, is_taken, plan);
    }
    is_told
}

/// Whether the binding has the keyring's authorities, if it is to.
fn is_bound(snapshot: &Snapshot, tls: &WantedTls, keyring: Option<&Keyring>) -> bool {
    let has = snapshot
        .objects
        .binding
        .as_ref()
        .and_then(|it| entry(it, AUTHORITIES));
    !tls.is_bound() || has == keyring.map(Keyring::roots).as_deref().map(str::as_bytes)
}

/// What a keyring needs next, and when. `is_taken`: every member works with it as it is, and the binding has it.
fn next_step(
    keyring: &Keyring,
    tls: &WantedTls,
    terms: &Terms,
    is_taken: bool,
) -> (Timestamp, Step) {
    let (issued, authority, now) = (&keyring.issued, &keyring.authority, terms.since);
    if keyring.stage != tls.stage {
        return (now, Step::Note);
    }
    let fits = issued.names == terms.names && issued.duration == terms.duration;
    let renewal = match (keyring.is_spent, fits) {
        (true, _) => Timestamp::MAX,
        (false, true) => after(issued.since, life(keyring) / 3 * 2),
        (false, false) => now,
    };
    let rotation = match (&keyring.next, &keyring.previous) {
        (_, Some(_)) => is_taken.then_some((now, Step::Retire)),
        _ if keyring.newest().issuer != tls.issuer => Some((now, Step::Announce)),
        (Some(_), None) => is_taken.then(|| match keyring.trusted_since {
            Some(since) => (switch_at(keyring, tls, since), Step::Switch),
            None => (now, Step::Trust),
        }),
        (None, None) if tls.rotation.is_asked(authority.request_id.as_ref()) => {
            Some((now, Step::Announce))
        }
        (None, None) => Some((
            after(authority.since, tls.rotation.every.unwrap_or(AUTHORITY)),
            Step::Announce,
        )),
    };
    // Either may need an issuer that fails, and must not keep the other from being done: when both are due they take turns.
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

fn life(keyring: &Keyring) -> SignedDuration {
    keyring
        .not_after()
        .duration_since(keyring.issued.since)
        .max(SHORTEST)
}

/// When the next authority signs: after the overlap, but in time if an issuer does not renew.
fn switch_at(keyring: &Keyring, tls: &WantedTls, trusted_since: Timestamp) -> Timestamp {
    let latest = keyring
        .ends
        .map(|_| after(keyring.issued.since, life(keyring) / 6 * 5));
    after(trusted_since, tls.rotation.overlap).min(latest.unwrap_or(Timestamp::MAX))
}

/// Those of a certificate that is made now.
fn terms(snapshot: &Snapshot, wanted: &Wanted, tls: &WantedTls) -> Terms {
    let domain = &snapshot.operator.cluster_domain;
    let mut names = names::certified(&wanted.cluster_name, &wanted.namespace, domain);
    let outside = wanted.exposure.iter();
    names.extend(outside.flat_map(|it| [None, Some("*")].map(|member| it.host_of(member))));
    Terms {
        names,
        // As certificates and status have it.
        since: Timestamp::from_second(snapshot.now.as_second()).unwrap_or(snapshot.now),
        duration: tls.duration,
    }
}

fn keep_keys(
    snapshot: &Snapshot,
    (wanted, tls): (&Wanted, &WantedTls),
    keyring: Option<Keyring>,
    is_taken: bool,
    plan: &mut Plan,
) {
    let Some(secret) = &snapshot.objects.secret else {
        return;
    };
    let announced = keyring.as_ref().map(|it| it.newest().issuer.as_ref());
    if let Some(issuer) = tls.issuer.as_ref().filter(|it| announced != Some(Some(it))) {
        let message = format!("{issuer} is asked for a certificate");
        plan.activities
            .push(working(Reason::CertificateRequested, message));
    }
    let terms = terms(snapshot, wanted, tls);
    let (at, step) = keyring.as_ref().map_or((terms.since, Step::Issue), |it| {
        next_step(it, tls, &terms, is_taken)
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
            "the keys for TLS were lost, and are made anew: clients must read their binding again"
                .to_owned();
        plan.events.push(Event {
            reason: Reason::KeysReplaced,
            message,
        });
    }
    let request_id = tls.rotation.request_id.clone();
    plan.writes.push(Write::Keyring {
        target: Target::of(Kind::Secret, secret),
        order: Box::new(Order {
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

/// The condition `Encrypted`: whether it holds, its reason, and its message.
pub(crate) fn verdict(
    snapshot: &Snapshot,
    wanted: &Wanted,
    status: Option<&TlsStatus>,
) -> (bool, Reason, String) {
    let Some(tls) = &wanted.tls else {
        return (
            false,
            Reason::Unsupported,
            "this image has no TLS: clients and their passwords travel in clear text".to_owned(),
        );
    };
    let Some(status) = status else {
        return (
            false,
            Reason::TlsChanging,
            "members were not told yet".to_owned(),
        );
    };
    let keyring = Keyring::of(snapshot.objects.secret.as_deref());
    let rotation = match keyring.map(|it| {
        let switch = it.trusted_since.map(|since| switch_at(&it, tls, since));
        (it.next.map(|_| switch), it.previous)
    }) {
        Some((Some(None), _)) => "; members and bindings are told of another authority".to_owned(),
        Some((Some(Some(at)), _)) => {
            format!("; bindings have a new authority, which signs from {at} on")
        }
        Some((None, Some(_))) => {
            "; the old authority is trusted until every member serves the new certificate"
                .to_owned()
        }
        _ => String::new(),
    };
    if let Some(end) = status
        .not_after
        .as_ref()
        .filter(|end| end.0 <= snapshot.now)
    {
        let message = format!(
            "the certificate ended at {}, and clients refuse it. It is renewed unless the Database is paused or stopped",
            end.0
        );
        return (false, Reason::CertificateExpired, message);
    }
    match status.mode {
        mode if !status.applied || status.stage != goal(mode) => {
            (false, Reason::TlsChanging, format!("TLS becomes {mode:?}"))
        }
        TlsMode::Required => (
            true,
            Reason::TlsRequired,
            format!("clear text is refused{rotation}"),
        ),
        TlsMode::Optional => (
            false,
            Reason::TlsOptional,
            format!("members use TLS, and clients may use clear text{rotation}"),
        ),
        TlsMode::Disabled => (
            false,
            Reason::TlsDisabled,
            "all is in clear text; begin with spec.tls.mode: Optional".to_owned(),
        ),
    }
}
