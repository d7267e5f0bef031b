//! Leader election among replicas, with an epoch that agents use as a fencing token (ADR 12). The
//! Lease is written only when leadership changes, so an idle operator makes no writes.
//!
//! The leader reads the Lease every few seconds and leads only while the Lease names it. A standby
//! probes the leader's address to check that it is alive *and leading*. If the probes fail for long
//! enough, the standby acquires the Lease with a higher epoch, guarded by `resourceVersion`.
//!
//! Invariant: [`Leadership::epoch`] is `Some` only within [`CONFIRM_DEADLINE`], plus the timeout
//! of one attempt, of a read of the Lease that named this replica.
//! Two leaders therefore never overlap for longer, whatever the
//! network does. During an overlap, agents reject the older epoch once they have seen the newer.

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

/// Lease annotation with the address at which standby replicas check that the leader is alive.
const ADDRESS: &str = "backlot.dev/address";
/// Lease annotation with the leadership epoch, a number that increases with every new leader.
const EPOCH: &str = "backlot.dev/epoch";
/// Annotation with the public key of the process that holds the Lease.
const KEY: &str = "backlot.dev/key";
/// Interval between reads of the Lease, and the timeout of each attempt.
const PERIOD: Duration = Duration::from_secs(5);
/// How long a replica remains the leader after its last successful read of the Lease.
pub const CONFIRM_DEADLINE: Duration = Duration::from_secs(10);
/// How long liveness probes of the leader must fail before a standby takes over. Longer than
/// [`CONFIRM_DEADLINE`].
const TAKEOVER_DELAY: Duration = Duration::from_secs(11);
/// Upper limit of the takeover delay, which grows while running replicas cannot reach each other.
const MAX_TAKEOVER_DELAY: Duration = Duration::from_mins(5);
/// Timeout of one request that checks whether the holder of the Lease is alive.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size of the leader's response to a standby's liveness probe, in bytes.
const MAX_PROBE_BYTES: u64 = 4096;
/// Maximum number of seconds by which a leadership epoch reported by a member may exceed the Unix
/// time, from which epochs are derived. Without a limit, one member could exhaust the 32-bit epochs
/// for every database.
const MAX_SECONDS_AHEAD: u64 = 10 * 365 * 24 * 3600;
/// Minimum interval between leadership epoch increases by one leader. A new epoch cancels all
/// running reconciles, which a malicious member could exploit by reporting ever higher epochs.
const MIN_EPOCH_INTERVAL: Duration = Duration::from_mins(10);

/// The highest epoch (sequence number) of the operator's leader election that any member's agent
/// has reported. Clones share the value.
#[derive(Clone, Debug, Default)]
pub struct SeenEpoch(Arc<AtomicU64>);

impl SeenEpoch {
    /// Records that an agent has seen the operator leadership epoch `epoch` and rejects lower
    /// epochs. Ignores an epoch that is too far ahead of the clock to be genuine.
    pub fn raise(&self, epoch: u64) {
        if epoch <= unix_seconds().saturating_add(MAX_SECONDS_AHEAD) {
            self.0.fetch_max(epoch, Ordering::Relaxed);
        }
    }

    /// Returns the highest recorded leadership epoch.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// One process's participation in leader election.
pub struct Leadership {
    leases: Api<Lease>,
    /// Name of the Lease.
    name: String,
    /// The pod name with a random suffix, so that a restarted process is a new holder with a new
    /// epoch.
    identity: String,
    /// The `address:port` at which this process responds to liveness probes from standby replicas.
    address: String,
    /// Signing key that proves to standbys that this process acquired the Lease. The address alone
    /// is no proof, because another pod can reuse it.
    keys: Ed25519KeyPair,
    epoch: watch::Sender<Option<u64>>,
    /// The probe address of the leader, if it is another process and answered the last probe.
    other_leader: watch::Sender<Option<String>>,
    seen: SeenEpoch,
}

/// The signing key for leader election could not be generated.
#[derive(Debug, thiserror::Error)]
#[error("cannot generate the leader election key: the system's random number generator failed")]
pub struct KeyGenerationError;

enum Step {
    Leads(u64),
    Follows { is_alive: bool },
}

impl Leadership {
    /// Creates a candidate for the Lease `name`. `pod` is the name of this process's pod.
    ///
    /// # Errors
    ///
    /// Fails if the signing key cannot be generated.
    pub fn new(
        leases: Api<Lease>,
        name: &str,
        pod: &str,
        address: String,
        seen: SeenEpoch,
    ) -> Result<Self, KeyGenerationError> {
        let document =
            Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).map_err(|_| KeyGenerationError)?;
        Ok(Self {
            leases,
            name: name.to_owned(),
            identity: format!("{pod}-{:08x}", rand::random::<u32>()),
            address,
            keys: Ed25519KeyPair::from_pkcs8(document.as_ref()).map_err(|_| KeyGenerationError)?,
            epoch: watch::Sender::new(None),
            other_leader: watch::Sender::new(None),
            seen,
        })
    }

    /// Returns the leadership epoch, or `None` if this process is not the leader.
    pub fn epoch(&self) -> Option<u64> {
        *self.epoch.borrow()
    }

    /// Subscribes to changes of this process's leadership, as returned by [`Self::epoch`].
    pub fn subscribe(&self) -> watch::Receiver<Option<u64>> {
        self.epoch.subscribe()
    }

    /// Subscribes to the probe address (`address:port`) of the leader while it is another process.
    /// The value is `None` until that process has proven that it holds the Lease.
    pub fn other_leader(&self) -> watch::Receiver<Option<String>> {
        self.other_leader.subscribe()
    }

    /// Signs the challenge of a standby's probe. Returns `None` if this process is not the leader.
    pub fn prove(&self, challenge: &str) -> Option<String> {
        self.epoch()?;
        let signature = self
            .keys
            .sign(signed_text(&self.identity, challenge).as_bytes());
        Some(BASE64.encode(signature))
    }

    /// Runs the leader election loop. Never returns.
    pub async fn run(&self) {
        let mut confirmed = Instant::now();
        let mut last_contact = Instant::now();
        let mut delay = TAKEOVER_DELAY;
        let mut last_raised = None::<Instant>;
        loop {
            let began = Instant::now();
            let may_raise = last_raised.is_none_or(|raised| raised.elapsed() >= MIN_EPOCH_INTERVAL);
            let step = timeout(PERIOD, self.step(last_contact + delay, may_raise)).await;
            match step {
                Ok(Ok(Step::Leads(epoch))) => {
                    confirmed = began;
                    // If another replica takes over, the takeover delay counts from here.
                    last_contact = Instant::now();
                    if self.epoch() != Some(epoch) {
                        if self.epoch().is_some() {
                            last_raised = Some(began);
                        }
                        tracing::info!(
                            epoch = epoch,
                            holder = self.identity,
                            "this replica became the leader"
                        );
                        self.epoch.send_replace(Some(epoch));
                    }
                }
                Ok(Ok(Step::Follows { is_alive })) => {
                    let is_deposed = self.epoch().is_some();
                    if is_deposed {
                        tracing::warn!("this replica lost leadership to another replica");
                        self.epoch.send_replace(None);
                    }
                    if is_alive {
                        last_contact = Instant::now();
                        delay = TAKEOVER_DELAY;
                    } else if is_deposed {
                        // Two replicas that reach the API server but not each other would keep
                        // deposing each other, so the deposed replica backs off.
                        delay = (delay * 2).min(MAX_TAKEOVER_DELAY);
                    }
                }
                Ok(Err(error)) => self.pause_unless_confirmed(confirmed, &describe(&error)),
                Err(_) => {
                    let error = "the request to the API server timed out";
                    self.pause_unless_confirmed(confirmed, error);
                }
            }
            sleep_until(began + PERIOD).await;
        }
    }

    fn pause_unless_confirmed(&self, confirmed: Instant, error: &str) {
        tracing::warn!(error, "cannot read or update the leader election Lease");
        if confirmed.elapsed() >= CONFIRM_DEADLINE && self.epoch().is_some() {
            tracing::warn!(
                "this replica cannot confirm that it is still the leader; pausing until the \
                 Lease is readable"
            );
            self.epoch.send_replace(None);
        }
    }

    async fn step(&self, takeover_at: Instant, may_raise: bool) -> Result<Step, kube::Error> {
        let Some(lease) = self.leases.get_opt(&self.name).await? else {
            return self.acquire(None).await;
        };
        let spec = lease.spec.clone().unwrap_or_default();
        let holder = spec.holder_identity.unwrap_or_default();
        if holder == self.identity {
            self.set_other_leader(None);
            // Agents that have seen a higher epoch would reject this leader forever.
            if may_raise && self.seen.get() > lease_epoch(&lease) {
                return self.acquire(Some(lease)).await;
            }
            return Ok(Step::Leads(lease_epoch(&lease)));
        }
        let address = annotation(&lease, ADDRESS).map(str::to_owned);
        // The same address with another identity means that the holder was this pod's last process.
        let is_own_address = address.as_deref() == Some(&self.address);
        let is_alive = match (&address, annotation(&lease, KEY)) {
            (Some(address), Some(key)) if !is_own_address => {
                probe_leader(address, &holder, key).await
            }
            _ => false,
        };
        self.set_other_leader(address.filter(|_| is_alive));
        if is_own_address || (!is_alive && Instant::now() > takeover_at) || holder.is_empty() {
            return self.acquire(Some(lease)).await;
        }
        Ok(Step::Follows { is_alive })
    }

    fn set_other_leader(&self, address: Option<String>) {
        self.other_leader
            .send_if_modified(|known| std::mem::replace(known, address) != *known);
    }

    async fn acquire(&self, current: Option<Lease>) -> Result<Step, kube::Error> {
        let epoch = next_epoch(current.as_ref(), self.seen.get());
        let is_new = current.is_none();
        let mut lease = current.unwrap_or_else(|| Lease {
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
            Ok(lease) => Ok(Step::Leads(lease_epoch(&lease))),
            // Another replica acquired the Lease first.
            Err(kube::Error::Api(status)) if status.code == 409 => {
                Ok(Step::Follows { is_alive: true })
            }
            Err(error) => Err(error),
        }
    }

    /// Releases the Lease, so that another replica can take over without the takeover delay.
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
                tracing::warn!(
                    error = describe(&error),
                    "cannot release the leader election Lease"
                );
            }
        }
    }
}

/// Returns the text that a leader signs in response to a standby replica's liveness probe.
fn signed_text(identity: &str, challenge: &str) -> String {
    format!("backlot: {identity} leads, asked with {challenge}")
}

/// Whether the process at `address` acquired the Lease and is still the leader.
async fn probe_leader(address: &str, holder: &str, key: &str) -> bool {
    let challenge = format!("{:032x}", rand::random::<u128>());
    let probe = async {
        let mut stream = TcpStream::connect(address).await?;
        let request = format!("GET /leader/{challenge} HTTP/1.0\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        let mut response = String::new();
        stream
            .take(MAX_PROBE_BYTES)
            .read_to_string(&mut response)
            .await?;
        std::io::Result::Ok(response)
    };
    let Ok(Ok(response)) = timeout(PROBE_TIMEOUT, probe).await else {
        return false;
    };
    let signature = BASE64.decode(response.lines().last().unwrap_or_default());
    let (Ok(key), Ok(signature)) = (BASE64.decode(key), signature) else {
        return false;
    };
    UnparsedPublicKey::new(&ED25519, key)
        .verify(signed_text(holder, &challenge).as_bytes(), &signature)
        .is_ok()
}

fn annotation<'a>(lease: &'a Lease, key: &str) -> Option<&'a str> {
    let annotations = lease.metadata.annotations.as_ref()?;
    annotations.get(key).map(String::as_str)
}

fn lease_epoch(lease: &Lease) -> u64 {
    annotation(lease, EPOCH)
        .and_then(|epoch| epoch.parse().ok())
        .unwrap_or(0)
}

fn unix_seconds() -> u64 {
    u64::try_from(Timestamp::now().as_second()).unwrap_or(0)
}

/// Returns a leadership epoch above both the Lease's epoch and `seen`, and no lower than the Unix
/// time.
///
/// Following the clock ensures that a Lease that was lost or restored from an old backup does not
/// lock the operator out of members that have stored a higher epoch.
fn next_epoch(current: Option<&Lease>, seen: u64) -> u64 {
    let highest = current.map_or(0, lease_epoch).max(seen);
    highest.saturating_add(1).max(unix_seconds())
}
