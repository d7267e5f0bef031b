//! The fixture for link checks: two Databases, their LinkGrants and a DatabaseLink controller.
//!
//! Invariant: all state that outlives a check is in the API server, except the record count.

use std::collections::BTreeSet;
use std::fs::File;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use backlot_api::labels::UNLINK;
use backlot_api::link::{
    DataLossConfirmation, DatabaseLink, DatabaseLinkSpec, DatabaseLinkStatus, LinkGrant, LinkRole,
    LocalDatabaseLink, LocalDatabaseLinkStatus, Side, Topology,
};
use backlot_standard::refusal::{Refusal, reports_missing_records};
use backlot_standard::verb::Verb;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use crate::hub::{self, Hub, LINK};
use crate::kit::{Kit, NAME};
use crate::world::NAMESPACE;

/// Names of the replication link's source and target Databases.
pub const NAMES: [&str; 2] = [NAME, "peer"];
/// Minimum timeout for a write that may be refused.
const MIN_WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for one attempt to read the test records.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// Two Databases of the image under test.
pub struct Pair {
    /// The Database that should accept writes. It tracks how many test records both Databases must
    /// have.
    pub writer: Kit,
    /// The Database that replicates from `writer`. In a Peer link, it also accepts writes.
    pub mirror: Kit,
    _hub: Hub,
}

/// Runs `work` while a hub reconciles the replication link.
///
/// # Errors
///
/// Fails if the link log cannot be opened or `work` fails. Errors from `work` include diagnostics.
pub fn with(kit: &mut Kit, work: impl FnOnce(&mut Pair) -> Result<()>) -> Result<()> {
    let server = kit.world.server.clone();
    let link = server.get::<DatabaseLink>("", LINK);
    let side = link.map_or(Side::Source, |it| it.spec.writer);
    let log = kit.world.machine(|it| it.logs().join("link.log"));
    let log = File::options().create(true).append(true).open(log)?;
    let mut pair = Pair {
        writer: kit.for_database(NAMES[side.index()]),
        mirror: kit.for_database(NAMES[side.other().index()]),
        _hub: Hub::start(server.clone(), log),
    };
    let outcome = work(&mut pair);
    kit.records = pair.writer.records;
    outcome.map_err(|error| {
        let mut lines = hub::diagnostics(&server);
        let ends = pair
            .ends()
            .map(|it| format!("{}: {}", it.name, it.diagnostics()));
        lines.extend(ends);
        anyhow!("{error:#}\n      {}", lines.join("\n      "))
    })
}

/// Deletes both Databases and their link, whatever their state.
///
/// # Errors
///
/// Fails if a deletion fails or times out.
pub fn clear(kit: &Kit) -> Result<()> {
    let server = &kit.world.server;
    for end in NAMES.map(|name| kit.for_database(name)) {
        if end.has_database() {
            end.delete()?;
        }
    }
    kit.wait(
        "the DatabaseLink and LocalDatabaseLinks are deleted",
        kit.timeout,
        || {
            drop(server.edit("", LINK, |it: &mut DatabaseLink| {
                it.finalizers_mut().clear();
            }));
            drop(server.delete::<DatabaseLink>("", LINK, None));
            for name in NAMES {
                drop(server.delete::<LocalDatabaseLink>(NAMESPACE, name, None));
            }
            Ok(hub::diagnostics(server).is_empty().then_some(()))
        },
    )
}

impl Pair {
    /// Returns the fixtures of both Databases: the writer, then the mirror.
    pub fn ends(&self) -> [&Kit; 2] {
        [&self.writer, &self.mirror]
    }

    /// Whether the replication link has the given topology.
    pub fn is_of(&self, topology: Topology) -> bool {
        self.writer.claims.topology() == Some(topology)
    }

    /// Creates, where missing, a source Database with test records and an empty target Database.
    /// Links them if `is_linked` is set.
    ///
    /// # Errors
    ///
    /// Fails if an object cannot be created or does not become Ready, or a write fails.
    pub fn set_up(&mut self, is_linked: bool) -> Result<()> {
        if !self.mirror.has_database() {
            clear(&self.writer)?;
            self.writer.create_end()?;
            self.mirror.create_end()?;
            self.wait_healthy()?;
            self.writer.write(100)?;
            // On a peer, create the structure that replicated records are written to.
            if self.is_of(Topology::Peer) {
                self.mirror.write(1)?;
            }
        }
        if is_linked {
            if self.link().is_err() {
                self.propose()?;
            }
            self.wait_replicating()?;
        }
        self.wait_healthy()
    }

    /// Creates both LinkGrants and the DatabaseLink.
    ///
    /// # Errors
    ///
    /// Fails if the API server rejects an object.
    pub fn propose(&self) -> Result<()> {
        self.writer.grant(true, &[])?;
        self.mirror.grant(true, &[])?;
        let link: DatabaseLink = serde_json::from_value(json!({
            "metadata": {"name": LINK, "finalizers": [UNLINK]},
            // Use a long switchover timeout, so that the kit's own timeout expires first.
            "spec": {"topology": self.writer.claims.topology(), "source": address(Side::Source), "target": address(Side::Target), "switchoverTimeoutSeconds": 3600},
        }))?;
        Ok(self.writer.world.server.create(&link).map(drop)?)
    }

    /// Deletes the DatabaseLink and waits until the primary Database's LocalDatabaseLink is deleted
    /// too.
    ///
    /// # Errors
    ///
    /// Fails if the deletion or the wait fails.
    pub fn unlink(&self) -> Result<()> {
        let server = &self.writer.world.server;
        server.delete::<DatabaseLink>("", LINK, None)?;
        self.wait(
            "the DatabaseLink and the primary Database's LocalDatabaseLink are deleted",
            || self.link().is_err() && self.writer.local_link().is_none(),
        )
    }

    fn link(&self) -> Result<DatabaseLink> {
        let link = self.writer.world.server.get("", LINK);
        link.context("the DatabaseLink no longer exists")
    }

    /// Returns the replication link's status, or an empty status until the hub has observed the
    /// current spec.
    pub fn status(&self) -> DatabaseLinkStatus {
        let current = |link: DatabaseLink| {
            (link.status).filter(|it| it.observed_generation == link.metadata.generation)
        };
        self.link().ok().and_then(current).unwrap_or_default()
    }

    /// Whether the DatabaseLink's condition of type `kind` has the given `status`.
    pub fn is(&self, kind: &str, status: &str) -> bool {
        (self.status().conditions.iter()).any(|it| it.type_ == kind && it.status == status)
    }

    /// Edits the DatabaseLink's spec. The second argument of `change` is the data loss confirmation
    /// that a forced failover or a reseed requires.
    ///
    /// # Errors
    ///
    /// Fails if the link is missing or the edit is rejected.
    pub fn edit(
        &self,
        change: impl Fn(&mut DatabaseLinkSpec, Option<DataLossConfirmation>),
    ) -> Result<()> {
        self.writer.edit_in("", LINK, |it: &mut DatabaseLink| {
            change(
                &mut it.spec,
                it.status
                    .as_ref()
                    .map(|it| DataLossConfirmation::accept(&it.confirmation_token)),
            );
        })
    }

    /// Swaps `writer` and `mirror`. The new writer is expected to have `records` records.
    pub fn swap_roles(&mut self, records: u32) {
        std::mem::swap(&mut self.writer, &mut self.mirror);
        self.writer.records = records;
    }

    /// Waits until `holds` returns true.
    ///
    /// # Errors
    ///
    /// Fails if [`Kit::wait`] fails.
    pub fn wait(&self, what: &str, mut holds: impl FnMut() -> bool) -> Result<()> {
        let kit = &self.mirror;
        kit.wait(what, kit.timeout, || Ok(holds().then_some(())))
    }

    /// Waits until the replication link is Ready.
    ///
    /// # Errors
    ///
    /// Fails if [`Kit::wait`] fails.
    pub fn wait_replicating(&self) -> Result<()> {
        self.wait("the DatabaseLink is Ready", || self.is("Ready", "True"))
    }

    /// Waits until both Databases are Ready.
    ///
    /// # Errors
    ///
    /// Fails if [`Kit::wait_ready`] fails.
    pub fn wait_healthy(&self) -> Result<()> {
        self.ends().into_iter().try_for_each(Kit::wait_end_ready)
    }

    /// Runs the workload on the replica Database with each candidate password until one succeeds.
    /// Replication may have copied the writer's password.
    fn on_mirror(&self, mode: &str, records: u32, limit: Duration) -> Result<Result<()>> {
        let hosts = self.mirror.hosts(&self.mirror.bound_members());
        let mut errors = vec![];
        let mut passwords = BTreeSet::from([self.mirror.password()?]);
        if self.is_of(Topology::Mirror) {
            passwords.insert(self.writer.password()?);
        }
        for password in passwords {
            match self
                .mirror
                .workload(mode, records, &hosts, &password, limit)
            {
                Ok(_) => return Ok(Ok(())),
                Err(error) => errors.push(error.to_string()),
            }
        }
        Ok(Err(anyhow!(errors.join("; with the other password: "))))
    }

    /// Reads back the first `records` test records from the replica Database. The inner result
    /// contains the test workload's failure, if any.
    ///
    /// # Errors
    ///
    /// Fails if a binding cannot be read.
    pub fn read_mirror(&self, records: u32) -> Result<Result<()>> {
        self.on_mirror("verify", records, READ_TIMEOUT)
    }

    /// Whether the replica Database lacks any of the first `records` records.
    ///
    /// # Errors
    ///
    /// Fails if the mirror cannot be read, which would prove nothing.
    pub fn mirror_lacks(&self, records: u32) -> Result<bool> {
        self.wait_read("the replica Database can be read", 1)?;
        let Err(output) = self.read_mirror(records)? else {
            return Ok(false);
        };
        ensure!(
            reports_missing_records(&output.to_string()),
            "the replica Database cannot be read: {output}"
        );
        Ok(true)
    }

    /// Verifies the test records in the primary Database, writes more, and waits until they reach
    /// the replica Database.
    ///
    /// # Errors
    ///
    /// Fails if verification, writing or the wait fails.
    pub fn write_through(&mut self) -> Result<()> {
        let name = self.writer.name;
        (self.writer.write_more()).with_context(|| {
            format!("writing or reading records failed on the primary Database {name}")
        })?;
        self.wait_arrived()
    }

    /// Waits until the replica Database has all records.
    ///
    /// # Errors
    ///
    /// Fails if the records cannot be read before the timeout.
    pub fn wait_arrived(&self) -> Result<()> {
        self.wait_read(
            "the replica Database has all test records",
            self.writer.records,
        )
    }

    fn wait_read(&self, what: &str, records: u32) -> Result<()> {
        let (kit, mut last) = (&self.mirror, String::new());
        let arrived = kit.wait(what, kit.timeout, || {
            let read = self.read_mirror(records)?;
            Ok(read.map_err(|output| last = output.to_string()).ok())
        });
        arrived.map_err(|error| anyhow!("{error:#}{last}"))
    }

    /// Returns a timeout for writing `records` records: three times as long as the primary Database
    /// takes, and at least [`MIN_WRITE_TIMEOUT`]. A slow host is then not mistaken for a refusal.
    ///
    /// # Errors
    ///
    /// Fails if the timed write fails.
    pub fn time_to_write(&self, records: u32) -> Result<Duration> {
        let began = Instant::now();
        self.writer.clone().write(records)?;
        Ok(MIN_WRITE_TIMEOUT.max(began.elapsed() * 3))
    }

    /// Checks that a write to the replica Database is not stored, whether or not it was
    /// acknowledged.
    ///
    /// # Errors
    ///
    /// Fails if the record exists or a Database is unavailable.
    pub fn mirror_keeps_no_write(&self) -> Result<()> {
        let records = self.writer.records;
        drop(self.on_mirror("write", records + 1, self.time_to_write(records)?)?);
        ensure!(
            self.mirror_lacks(records + 1)?,
            "the replica Database stored a client's write, although it must be read-only"
        );
        Ok(())
    }

    /// Checks that the replica Database is read-only.
    ///
    /// # Errors
    ///
    /// Fails if a write is not refused as read-only, or a member reports itself as writable.
    pub fn mirror_refuses_writes(&self) -> Result<()> {
        let written = self.on_mirror("write", 1, self.time_to_write(1)?)?;
        let attempt = format!(
            "a write to the read-only replica Database {}",
            self.mirror.name
        );
        self.mirror
            .expect_refusal(Refusal::ReadOnly, &attempt, written)?;
        for member in self.mirror.bound_members() {
            let output = self.mirror.call(&member, Verb::Role, &[])?.result.output;
            ensure!(
                output.unwrap_or_default()["writable"] != true,
                "the image's `role` command reports {member} as writable, but the replica \
                 Database must be read-only"
            );
        }
        Ok(())
    }
}

impl Kit {
    /// Returns whether this Database is the source or the target of the DatabaseLink.
    pub fn side(&self) -> Side {
        Side::BOTH[usize::from(self.name != NAME)]
    }

    fn worker(&self) -> Option<String> {
        self.claims.manifest.link()?.1.worker.clone()
    }

    /// Waits until the Database is Ready, including any replication worker.
    ///
    /// # Errors
    ///
    /// Fails if [`Kit::wait_ready`] fails.
    pub fn wait_end_ready(&self) -> Result<()> {
        self.wait_ready(self.link_members + u32::from(self.worker().is_some()))
            .context(self.name)
    }

    /// Creates a Database that can be the source or the target of a DatabaseLink.
    ///
    /// # Errors
    ///
    /// Fails if the API server rejects the Database.
    pub fn create_end(&mut self) -> Result<()> {
        let workers = self.worker().map(|it| (it, 1)).into_iter().collect();
        self.create_with_components(self.link_members, &workers)
    }

    /// Applies a LinkGrant that allows receiving and, if `send`, sending. The grant advertises
    /// `addresses`, or the members' addresses if that is empty.
    ///
    /// # Errors
    ///
    /// Fails if the API server rejects the grant.
    pub fn grant(&self, send: bool, addresses: &[&str]) -> Result<()> {
        let grant: LinkGrant = serde_json::from_value(json!({
            "metadata": {"name": self.name, "namespace": NAMESPACE},
            "spec": {
                "databaseName": self.name,
                "peer": address(self.side().other()), "send": send, "receive": true,
                "endpoint": {"type": "PodAddress", "addresses": addresses},
            },
        }))?;
        Ok(self.world.server.apply(&grant).map(drop)?)
    }

    /// Returns the status of the Database's LocalDatabaseLink, if it has one.
    pub fn local_link(&self) -> Option<LocalDatabaseLinkStatus> {
        let local_link: LocalDatabaseLink = self.world.server.get(NAMESPACE, self.name)?;
        Some(local_link.status.unwrap_or_default())
    }

    /// Waits until every member has applied the Database's `role` in the replication link.
    ///
    /// # Errors
    ///
    /// Fails if [`Kit::wait`] fails.
    pub fn wait_role(&self, role: LinkRole) -> Result<()> {
        self.wait(
            &format!(
                "Database {} has the role {role:?} in its replication link",
                self.name
            ),
            self.timeout,
            || {
                let local_link = self.local_link().unwrap_or_default();
                Ok((local_link.role == Some(role) && local_link.confirmed).then_some(()))
            },
        )
    }
}

fn address(side: Side) -> Value {
    json!({"site": "kit", "namespace": NAMESPACE, "name": NAMES[side.index()]})
}
