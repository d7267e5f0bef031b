//! Server state: registry, storage, clock and counters.
//!
//! Invariant: UIDs, generated names, addresses and timestamps are deterministic. They come from
//! counters and from a clock that only tests advance.

use http::StatusCode;
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use super::error::ApiError;
use super::resource::{Registry, ResourceType};
use super::store::Store;

/// The result of any request except a watch.
pub(crate) type ApiResult = Result<(StatusCode, Value), ApiError>;

/// The server's state.
#[derive(Debug)]
pub(crate) struct State {
    pub(crate) registry: Registry,
    pub(crate) store: Store,
    pub(crate) clock: Timestamp,
    world: u32,
    uids: u64,
    names: u64,
    addresses: u32,
}

impl State {
    pub(crate) fn new(world: u32) -> Self {
        Self {
            registry: Registry::built_in(),
            store: Store::default(),
            // 2026-01-01T00:00:00Z.
            clock: Timestamp::from_second(1_767_225_600).unwrap_or(Timestamp::UNIX_EPOCH),
            world,
            uids: 0,
            names: 0,
            addresses: 0,
        }
    }

    /// The current time in RFC 3339 format, in whole seconds.
    pub(crate) fn now(&self) -> String {
        self.time_after(0)
    }

    pub(crate) fn time_after(&self, seconds: i64) -> String {
        let time = self
            .clock
            .checked_add(SignedDuration::from_secs(seconds))
            .unwrap_or(self.clock);
        time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
    }

    pub(crate) fn next_uid(&mut self) -> String {
        self.uids += 1;
        format!("{:08x}-0000-4000-8000-{:012x}", self.world, self.uids)
    }

    /// Five characters of the alphabet that Kubernetes uses for generated names.
    pub(crate) fn next_suffix(&mut self) -> String {
        const ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
        self.names += 1;
        let mut rest = self.names;
        let mut suffix = String::new();
        for _ in 0..5 {
            let index = usize::try_from(rest % ALPHABET.len() as u64).unwrap_or_default();
            suffix.push(char::from(ALPHABET[index]));
            rest /= ALPHABET.len() as u64;
        }
        suffix
    }

    /// Allocates an unused IP address that starts with `prefix`, such as `10.96`.
    pub(crate) fn next_address(&mut self, prefix: &str) -> String {
        self.addresses += 1;
        format!(
            "{prefix}.{}.{}",
            self.addresses / 250,
            self.addresses % 250 + 1
        )
    }

    /// Keeps the registry in step with the stored definitions of custom resources.
    pub(crate) fn definition_changed(&mut self, definition: &Value, removed: bool) {
        for resource in ResourceType::from_definition(definition) {
            if removed {
                self.registry.remove(&resource);
            } else {
                self.registry.add(resource);
            }
        }
    }
}
