//! Writes and verifies records on both sides of a link. Record numbers are never reused, so that a
//! later write cannot hide a lost one.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_standard::refusal::Refusal;

use super::{LIMIT, Link, Side};
use crate::database::{Database, now_milliseconds};
use crate::kubectl::wait_for;

/// The acknowledged writes of the clients at both sites.
pub struct Writes {
    /// Total number of records.
    pub count: usize,
    /// For each change of the writer, the time between the last write at one site and the first
    /// write at the other.
    pub gaps: Vec<Duration>,
}

impl Link<'_> {
    /// Writes ten more records that must never be lost.
    ///
    /// # Errors
    ///
    /// Fails if a client command fails or does not succeed in time.
    pub fn write(&self, side: Side) -> Result<()> {
        let before = self.last.replace(self.last.get() + 10);
        self.end(side).write(before + 1, self.last.get())
    }

    /// Returns the number of the last record from [`Self::write`].
    pub fn last(&self) -> u32 {
        self.last.get()
    }

    /// Allocates a range of unused record numbers and returns its first number.
    pub fn unused(&self) -> u32 {
        (self.ranges.replace(self.ranges.get() + 1) + 1) * 20_000
    }

    /// Verifies records `from` to `to` in the replica Database at `side`. A Mirror replica is read
    /// once, without retries.
    ///
    /// # Errors
    ///
    /// Fails if a client command fails or does not succeed in time.
    pub fn read_mirror(&self, side: Side, from: u32, to: u32) -> Result<()> {
        if !self.end(side).profile.mirrors() {
            return self.end(side).verify(from, to);
        }
        let password = shell(self.end(side.other()), "cat /bindings/db/password")?;
        let client = self.end(side).profile.client()?;
        shell(
            self.end(side),
            &format!("export PEER_PASSWORD='{password}'; set -- verify {from} {to}\n{client}"),
        )
        .map(drop)
    }

    /// Writes at one side, and waits until the other has all records.
    ///
    /// # Errors
    ///
    /// Fails if a client command fails or does not succeed in time.
    pub fn verify_arrival(&self, writer: Side) -> Result<()> {
        self.write(writer)?;
        wait_for("all records at the mirror", LIMIT, || {
            self.read_mirror(writer.other(), 1, self.last()).map(Some)
        })
    }

    /// Like [`Self::verify_arrival`]. Also checks that a mirror refuses writes, or that a Peer
    /// link replicates in both directions.
    ///
    /// # Errors
    ///
    /// Fails if a client command fails or does not succeed in time.
    pub fn verify_replication(&self, writer: Side) -> Result<()> {
        self.verify_arrival(writer)?;
        if self.end(writer).profile.mirrors() {
            self.verify_single_writer(writer)
        } else {
            self.verify_arrival(writer.other())
        }
    }

    /// Waits until the link is replicating, then calls [`Self::verify_replication`].
    ///
    /// # Errors
    ///
    /// Fails if a client command fails or does not succeed in time.
    pub fn wait_for_replication(&self, writer: Side) -> Result<()> {
        self.wait_for_message("Replicating:")?;
        self.verify_replication(writer)
    }

    /// Checks that `writer` accepts a write and the other side refuses the same write.
    ///
    /// # Errors
    ///
    /// Fails if the writer refuses the write, or the mirror does not refuse it as read-only.
    pub fn verify_single_writer(&self, writer: Side) -> Result<()> {
        let once = self
            .end(writer)
            .profile
            .script("once")
            .context("the type has no test/once")?;
        let (writer, mirror) = (self.end(writer), self.end(writer.other()));
        let through_service = format!("set -- /bindings/db\n{once}");
        wait_for("a write", LIMIT, || {
            shell(writer, &through_service).map(Some)
        })?;
        if !mirror.profile.capabilities.has_leader {
            return mirror.expect_refusal(Refusal::ReadOnly, shell(mirror, &through_service));
        }
        // A mirror's write Service has no endpoints, so every member is addressed directly. It may
        // have the writer's users or, after a forced switchover, its own.
        let password = |end| shell(end, "cat /bindings/db/password");
        let mut passwords = [password(writer)?, password(mirror)?];
        for address in shell(mirror, "cat /bindings/db/hosts")?.split(',') {
            let (host, _) = address.split_once(':').context("a host without a port")?;
            let is_accepted = wait_for(&format!("a reply from {host}"), LIMIT, || {
                let script = format!(
                    "set -- $(mktemp -d); cp /bindings/db/* $1; rm -f $1/host; printf {host} > $1/host\n\
                     export PEER_PASSWORD='{}'\n{once}",
                    passwords[0]
                );
                let outcome = shell(mirror, &script);
                if outcome.is_ok() {
                    return Ok(Some(true));
                }
                let refusal = mirror.expect_refusal(Refusal::ReadOnly, outcome);
                refusal.inspect_err(|_| passwords.reverse())?;
                Ok(Some(false))
            })?;
            ensure!(!is_accepted, "{host} of the mirror accepted a write");
        }
        Ok(())
    }

    /// Runs `action` while both clients try to write. The source must be the writer before and
    /// after.
    ///
    /// # Errors
    ///
    /// Fails if `action` fails or either side lacks an acknowledged record.
    pub fn under_writes(&self, action: impl FnOnce() -> Result<()>) -> Result<Writes> {
        self.ends
            .iter()
            .try_for_each(|it| it.start_writing(self.unused()))?;
        let outcome = self.wait_for_write(Side::Source).and_then(|()| action());
        for end in &self.ends {
            // The mirror's client would keep retrying for minutes.
            shell(end, "kill -9 -1")?;
        }
        outcome?;
        let mut all = vec![];
        for side in Side::BOTH {
            let written = self.end(side).written()?;
            if let Some(((_, from), (_, to))) = written.first().zip(written.last()) {
                self.end(Side::Source).verify(*from, *to)?;
                wait_for("the same records at the mirror", LIMIT, || {
                    self.read_mirror(Side::Target, *from, *to).map(Some)
                })?;
            }
            all.extend(written.iter().map(|(time, _)| (*time, side)));
        }
        all.sort_unstable();
        let turns = all.windows(2).filter(|two| two[0].1 != two[1].1);
        let gaps = turns
            .map(|two| Duration::from_millis(two[1].0 - two[0].0))
            .collect();
        Ok(Writes {
            count: all.len(),
            gaps,
        })
    }

    /// Waits until the running writer at `side` has a new acknowledgement.
    ///
    /// # Errors
    ///
    /// Fails if a client command fails or does not succeed in time.
    pub fn wait_for_write(&self, side: Side) -> Result<()> {
        let now = now_milliseconds()?;
        wait_for(&format!("a write at the {side:?}"), LIMIT, || {
            Ok(self
                .end(side)
                .written()?
                .iter()
                .any(|it| it.0 > now)
                .then_some(()))
        })
    }
}

/// Runs a script in the application's pod.
///
/// # Errors
///
/// Fails if a client command fails or does not succeed in time.
pub fn shell(end: &Database, script: &str) -> Result<String> {
    end.kubectl
        .run_with(&["exec", "-i", end.client_pod(), "--", "sh", "-s"], script)
}
