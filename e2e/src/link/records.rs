//! What the applications at both ends of a link see. No number is used twice, so no record stands in for a lost one.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_standard::refusal::Refusal;

use super::{LIMIT, Link, Side};
use crate::database::{Database, now_milliseconds};
use crate::kubectl::wait_for;

/// What two applications got confirmed, each at its own site.
pub struct Writes {
    /// Records of both.
    pub count: usize,
    /// From the last record of one to the first of the other, each time that they took turns.
    pub gaps: Vec<Duration>,
}

impl Link<'_> {
    /// Writes some more of the records that must never be lost.
    pub fn write(&self, side: Side) -> Result<()> {
        let before = self.last.replace(self.last.get() + 10);
        self.end(side).write(before + 1, self.last.get())
    }

    /// The number of the last of them.
    pub fn last(&self) -> u32 {
        self.last.get()
    }

    /// The first of many numbers that no record has yet.
    pub fn unused(&self) -> u32 {
        (self.ranges.replace(self.ranges.get() + 1) + 1) * 20_000
    }

    /// Reads records at a mirror, once.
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
    pub fn arrives_from(&self, writer: Side) -> Result<()> {
        self.write(writer)?;
        wait_for("all records at the mirror", LIMIT, || {
            self.read_mirror(writer.other(), 1, self.last()).map(Some)
        })
    }

    /// The same; and a mirror takes no writes, while those of a guest or a peer arrive, too.
    pub fn carries_from(&self, writer: Side) -> Result<()> {
        self.arrives_from(writer)?;
        if self.end(writer).profile.mirrors() {
            self.writes_alone(writer)
        } else {
            self.arrives_from(writer.other())
        }
    }

    /// The same once the link is Ready.
    pub fn flows_from(&self, writer: Side) -> Result<()> {
        self.wait_says("Replicating:")?;
        self.carries_from(writer)
    }

    /// Fails unless one and the same write is taken here, and refused at the other side.
    pub fn writes_alone(&self, writer: Side) -> Result<()> {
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
        if !mirror.profile.offers.has_leader {
            return mirror.expect_refusal(Refusal::ReadOnly, shell(mirror, &through_service));
        }
        // A mirror's write Service has no endpoints, so every member is addressed directly. It may have the
        // writer's users or, after a forced switchover, its own.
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

    /// Does something while both applications try to write. Before and after it the source is the writer, and then both sides
    /// must have every confirmed record.
    pub fn under_writes(&self, act: impl FnOnce() -> Result<()>) -> Result<Writes> {
        self.ends
            .iter()
            .try_for_each(|it| it.start_writing(self.unused()))?;
        let outcome = self.wait_for_write(Side::Source).and_then(|()| act());
        for end in &self.ends {
            // The one at the mirror would try for minutes.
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

    /// Waits until the application of a side, which is writing, gets one more record confirmed.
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
pub fn shell(end: &Database, script: &str) -> Result<String> {
    end.kubectl
        .run_with(&["exec", "-i", end.client_pod(), "--", "sh", "-s"], script)
}
