//! Which replica leads, with an epoch that agents check. A Lease is written only when leadership
//! changes hands: an idle operator writes nothing.
//!
//! The leader reads the Lease every few seconds and leads only while its last read showed itself. A
//! standby asks the leader's own address whether it lives *and leads*, and takes the Lease (guarded
//! by resourceVersion, with a higher epoch) after a period of silence.
//!
//! Invariant: [`Leadership::epoch`] is `Some` only within [`CONFIRMED`] after a read of the Lease
//! that showed this replica. So two never lead side by side for longer than that, whatever the
//! network does; meanwhile agents refuse the older epoch once they have seen the newer one.

use crate::errors::describe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use kube::api::{Api, ObjectMeta, PostParams};
use ring::rand::SystemRandom;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

/// Annotation with the address at which the holder answers.
const ADDRESS: &str = "backlot.dev/address";
/// Annotation with the epoch of the leadership.
const EPOCH: &str = "backlot.dev/epoch";
/// Annotation with the public key of the process that holds the Lease.
const KEY: &str = "backlot.dev/key";
/// Time between two reads of the Lease, and the longest that one of them may take.
const PERIOD: Duration = Duration::from_secs(5);
/// Time after a read that showed this replica in which it leads without another one.
pub const CONFIRMED: Duration = Duration::from_secs(10);
/// Silence of the holder after which a standby takes over: longer than [`CONFIRMED`].
const SILENCE: Duration = Duration::from_secs(11);
/// Longest silence that a standby waits for, when it cannot hear holders that live.
const LONGEST_SILENCE: Duration = Duration::from_mins(5);
/// Deadline of the question whether the holder lives.
const PROOF: Duration = Duration::from_secs(2);
/// Longest answer to that question, in bytes.
const LONGEST_PROOF: u64 = 4096;
/// Seconds that a reported epoch may be ahead of the clock. Epochs have 32 bits: who could raise
/// them at will would use them up for every database.
const MOST_AHEAD: u64 = 10 * 365 * 24 * 3600;
/// Shortest time between two epochs of one leader. Another epoch interrupts work on every object, and
/// who reports one that was seen may do so to that end.
const TERM: Duration = Duration::from_mins(10);

/// The highest epoch that somebody who obeys operators has seen. Clones are the same.
#[derive(Clone, Debug, Default)]
pub struct SeenEpoch(Arc<AtomicU64>);

impl SeenEpoch {
    /// Somebody has seen this epoch, and refuses lower ones. One that no operator can have had is not
    /// believed.
    pub fn raise(&self, epoch: u64) {
        if epoch <= seconds().saturating_add(MOST_AHEAD) {
            self.0.fetch_max(epoch, Ordering::Relaxed);
        }
    }

    /// The highest one.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// One process's part in leadership.
pub struct Leadership {
    leases: Api<Lease>,
    /// Name of the Lease.
    name: String,
    /// Unique name: pod and a random part, so that a restarted process is another holder with
    /// another epoch.
    identity: String,
    /// `address:port` where it answers.
    address: String,
    /// Proves to standbys that it is the process that took the Lease: its address may belong to
    /// somebody else by now.
    keys: Ed25519KeyPair,
    epoch: watch::Sender<Option<u64>>,
    seen: SeenEpoch,
}

/// No key could be made.
#[derive(Debug, thiserror::Error)]
#[error("no key could be made: the system gives no random numbers")]
pub struct NoKey;

enum Step {
    Leads(u64),
    Follows { is_alive: bool },
}

impl Leadership {
    /// A candidate for the Lease `name`; `pod` is its pod's name.
    pub fn new(
        leases: Api<Lease>,
        name: &str,
        pod: &str,
        address: String,
        seen: SeenEpoch,
    ) -> Result<Self, NoKey> {
        let document = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).map_err(|_| NoKey)?;
        Ok(Self {
            leases,
            name: name.to_owned(),
            identity: format!("{pod}-{:08x}", rand::random::<u32>()),
            address,
            keys: Ed25519KeyPair::from_pkcs8(document.as_ref()).map_err(|_| NoKey)?,
            epoch: watch::Sender::new(None),
            seen,
        })
    }

    /// The epoch while this process leads.
    pub fn epoch(&self) -> Option<u64> {
        *self.epoch.borrow()
    }

    /// News of [`Self::epoch`].
    pub fn subscribe(&self) -> watch::Receiver<Option<u64>> {
        self.epoch.subscribe()
    }

    /// Answers who asks whether the leader lives: only while this process leads.
    pub fn prove(&self, challenge: &str) -> Option<String> {
        self.epoch()?;
        let signature = self.keys.sign(claim(&self.identity, challenge).as_bytes());
        Some(BASE64.encode(signature))
    }

    /// Takes part for ever.
    pub async fn run(&self) {
        let mut confirmed = Instant::now();
        let mut last_heard = Instant::now();
        let mut patience = SILENCE;
        let mut last_raised = None::<Instant>;
        loop {
            let began = Instant::now();
            let may_raise = last_raised.is_none_or(|raised| raised.elapsed() >= TERM);
            let step = timeout(PERIOD, self.step(last_heard + patience, may_raise)).await;
            match step.map_err(|_| "the API server does not answer".to_owned()) {
                Ok(Ok(Step::Leads(number))) => {
                    confirmed = began;
                    // Who takes over from this replica is heard of from then on: its silence
                    // begins there.
                    last_heard = Instant::now();
                    if self.epoch() != Some(number) {
                        if self.epoch().is_some() {
                            last_raised = Some(began);
                        }
                        tracing::info!(epoch = number, holder = self.identity, "leads");
                        self.epoch.send_replace(Some(number));
                    }
                }
                Ok(Ok(Step::Follows { is_alive })) => {
                    let is_deposed = self.epoch().is_some();
                    if is_deposed {
                        tracing::warn!("another replica leads now");
                        self.epoch.send_replace(None);
                    }
                    if is_alive {
                        last_heard = Instant::now();
                        patience = SILENCE;
                    } else if is_deposed {
                        // Two that reach the API server and not each other would take turns: the
                        // deposed one waits longer each time.
                        patience = (patience * 2).min(LONGEST_SILENCE);
                    }
                }
                Ok(Err(error)) => self.pause_unless_confirmed(confirmed, &describe(&error)),
                Err(error) => self.pause_unless_confirmed(confirmed, &error),
            }
            sleep_until(began + PERIOD).await;
        }
    }

    fn pause_unless_confirmed(&self, confirmed: Instant, error: &str) {
        tracing::warn!(error, "lease not read");
        if confirmed.elapsed() >= CONFIRMED && self.epoch().is_some() {
            tracing::warn!("leadership is not confirmed; nothing is changed until it is");
            self.epoch.send_replace(None);
        }
    }

    async fn step(&self, patient_until: Instant, may_raise: bool) -> Result<Step, kube::Error> {
        let Some(lease) = self.leases.get_opt(&self.name).await? else {
            return self.take(None).await;
        };
        let spec = lease.spec.clone().unwrap_or_default();
        let holder = spec.holder_identity.unwrap_or_default();
        if holder == self.identity {
            // Members that have seen a higher epoch than ours would refuse us for ever.
            if may_raise && self.seen.get() > number(&lease) {
                return self.take(Some(lease)).await;
            }
            return Ok(Step::Leads(number(&lease)));
        }
        let address = annotation(&lease, ADDRESS).map(str::to_owned);
        // Our own address under another identity: the holder was this pod's former process.
        let is_own_address = address.as_deref() == Some(&self.address);
        let is_alive = match (address, annotation(&lease, KEY)) {
            (Some(address), Some(key)) if !is_own_address => leads(&address, &holder, key).await,
            _ => false,
        };
        if is_own_address || (!is_alive && Instant::now() > patient_until) || holder.is_empty() {
            return self.take(Some(lease)).await;
        }
        Ok(Step::Follows { is_alive })
    }

    async fn take(&self, present: Option<Lease>) -> Result<Step, kube::Error> {
        let epoch = next_epoch(present.as_ref(), self.seen.get());
        let is_new = present.is_none();
        let mut lease = present.unwrap_or_else(|| Lease {
            metadata: ObjectMeta {
                name: Some(self.name.clone()),
                ..ObjectMeta::default()
            },
            ..Lease::default()
        });
        lease.metadata.managed_fields = None;
        let annotations = lease.metadata.annotations.get_or_insert_default();
        let key = BASE64.encode(self.keys.public_key());
        annotations.insert(ADDRESS.to_owned(), self.address.clone());
        annotations.insert(EPOCH.to_owned(), epoch.to_string());
        annotations.insert(KEY.to_owned(), key);
        let spec = lease.spec.unwrap_or_default();
        let transitions = spec.lease_transitions.unwrap_or(0);
        lease.spec = Some(LeaseSpec {
            holder_identity: Some(self.identity.clone()),
            lease_transitions: (!is_new).then_some(transitions + 1),
            ..spec
        });
        let parameters = PostParams::default();
        let written = if is_new {
            self.leases.create(&parameters, &lease).await
        } else {
            self.leases.replace(&self.name, &parameters, &lease).await
        };
        match written {
            Ok(lease) => Ok(Step::Leads(number(&lease))),
            // Another replica was quicker.
            Err(kube::Error::Api(status)) if status.code == 409 => {
                Ok(Step::Follows { is_alive: true })
            }
            Err(error) => Err(error),
        }
    }

    /// Gives leadership up, so that another replica need not wait for silence.
    pub async fn release(&self) {
        self.epoch.send_replace(None);
        let Ok(Some(mut lease)) = self.leases.get_opt(&self.name).await else {
            return;
        };
        let spec = lease.spec.get_or_insert_default();
        if spec.holder_identity.as_deref() == Some(&self.identity) {
            spec.holder_identity = Some(String::new());
            lease.metadata.managed_fields = None;
            let parameters = PostParams::default();
            let written = self.leases.replace(&self.name, &parameters, &lease);
            if let Err(error) = written.await {
                tracing::warn!(error = describe(&error), "leadership not given up");
            }
        }
    }
}

/// What a leader signs for who asks.
fn claim(identity: &str, challenge: &str) -> String {
    format!("backlot: {identity} leads, asked with {challenge}")
}

/// Whether the process at `address` is the one that took the Lease, and still leads.
async fn leads(address: &str, holder: &str, key: &str) -> bool {
    let challenge = format!("{:032x}", rand::random::<u128>());
    let ask = async {
        let mut stream = TcpStream::connect(address).await?;
        let request = format!("GET /leader/{challenge} HTTP/1.0\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        let mut answer = String::new();
        stream
            .take(LONGEST_PROOF)
            .read_to_string(&mut answer)
            .await?;
        std::io::Result::Ok(answer)
    };
    let Ok(Ok(answer)) = timeout(PROOF, ask).await else {
        return false;
    };
    let signature = BASE64.decode(answer.lines().last().unwrap_or_default());
    let (Ok(key), Ok(signature)) = (BASE64.decode(key), signature) else {
        return false;
    };
    UnparsedPublicKey::new(&ED25519, key)
        .verify(claim(holder, &challenge).as_bytes(), &signature)
        .is_ok()
}

fn annotation<'a>(lease: &'a Lease, key: &str) -> Option<&'a str> {
    let annotations = lease.metadata.annotations.as_ref()?;
    annotations.get(key).map(String::as_str)
}

fn number(lease: &Lease) -> u64 {
    annotation(lease, EPOCH)
        .and_then(|epoch| epoch.parse().ok())
        .unwrap_or(0)
}

fn seconds() -> u64 {
    u64::try_from(Timestamp::now().as_second()).unwrap_or(0)
}

/// The next epoch. It also follows the clock, so that a Lease that was lost, or restored from an
/// old backup, does not lock the operator out of members that remember a higher one; between two
/// takes it rises whatever the clock says.
fn next_epoch(present: Option<&Lease>, seen: u64) -> u64 {
    let highest = present.map_or(0, number).max(seen);
    highest.saturating_add(1).max(seconds())
}
