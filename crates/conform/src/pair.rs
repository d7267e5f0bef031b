//! What checks of links work with: two Databases, their grants, and a hub.
//!
//! Invariant: all that outlasts a check is in the API server, but for the number of records.

use std::collections::BTreeSet;
use std::fs::File;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use backlot_api::labels::UNLINK;
use backlot_api::link::{
    DataLossConfirmation, DatabaseLink, DatabaseLinkSpec, DatabaseLinkStatus, Family, LinkGrant,
    LinkRole, LocalDatabaseLink, LocalDatabaseLinkStatus, Side,
};
use backlot_standard::refusal::{Refusal, reports_missing_records};
use backlot_standard::verb::Verb;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use crate::hub::{self, Hub, LINK};
use crate::kit::{Kit, NAME};
use crate::world::NAMESPACE;

/// Names of source and target.
pub const NAMES: [&str; 2] = [NAME, "peer"];
/// Least time for which a client tries what may be refused.
const TRIED: Duration = Duration::from_secs(5);
/// Longest time of one look for records.
const READING: Duration = Duration::from_secs(30);

/// Two Databases of the image under test.
pub struct Pair {
    /// The one that is to take writes; its records are those that count.
    pub writer: Kit,
    /// The other one, also where it is a guest or a peer.
    pub mirror: Kit,
    _hub: Hub,
}

/// Does `work` while a hub runs.
pub fn with(kit: &mut Kit, work: impl FnOnce(&mut Pair) -> Result<()>) -> Result<()> {
    let server = kit.world.server.clone();
    let link = server.get::<DatabaseLink>("", LINK);
    let side = link.map_or(Side::Source, |it| it.spec.writer);
    let log = kit.world.machine(|it| it.logs().join("link.log"));
    let log = File::options().create(true).append(true).open(log)?;
    let mut pair = Pair {
        writer: kit.about(NAMES[side.index()]),
        mirror: kit.about(NAMES[side.other().index()]),
        _hub: Hub::start(server.clone(), log),
    };
    let outcome = work(&mut pair);
    kit.records = pair.writer.records;
    outcome.map_err(|error| {
        let mut lines = hub::story(&server);
        let ends = pair.ends().map(|it| format!("{}: {}", it.name, it.story()));
        lines.extend(ends);
        anyhow!("{error:#}\n      {}", lines.join("\n      "))
    })
}

/// Removes both Databases and all of their link, in whatever state.
pub fn clear(kit: &Kit) -> Result<()> {
    let server = &kit.world.server;
    for end in NAMES.map(|name| kit.about(name)) {
        if end.has_database() {
            end.delete()?;
        }
    }
    kit.wait("link and halves are deleted", kit.patience, || {
        drop(server.edit("", LINK, |it: &mut DatabaseLink| {
            it.finalizers_mut().clear();
        }));
        drop(server.delete::<DatabaseLink>("", LINK, None));
        for name in NAMES {
            drop(server.delete::<LocalDatabaseLink>(NAMESPACE, name, None));
        }
        Ok(hub::story(server).is_empty().then_some(()))
    })
}

impl Pair {
    /// Writer and mirror.
    pub fn ends(&self) -> [&Kit; 2] {
        [&self.writer, &self.mirror]
    }

    /// Whether the link is of this family.
    pub fn is_of(&self, family: Family) -> bool {
        self.writer.claims.family() == Some(family)
    }

    /// Makes what is not there: a source with records, an empty target, and their link if it is wanted.
    pub fn set_up(&mut self, is_linked: bool) -> Result<()> {
        if !self.mirror.has_database() {
            clear(&self.writer)?;
            self.writer.create_end()?;
            self.mirror.create_end()?;
            self.wait_healthy()?;
            self.writer.write(100)?;
            // What a peer gets must find a place.
            if self.is_of(Family::Peer) {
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

    /// Writes both grants and the link.
    pub fn propose(&self) -> Result<()> {
        self.writer.grant(true, &[])?;
        self.mirror.grant(true, &[])?;
        let link: DatabaseLink = serde_json::from_value(json!({
            "metadata": {"name": LINK, "finalizers": [UNLINK]},
            // It is the kit that gives up.
            "spec": {"topology": self.writer.claims.family(), "source": address(Side::Source), "target": address(Side::Target), "switchoverTimeoutSeconds": 3600},
        }))?;
        Ok(self.writer.world.server.create(&link).map(drop)?)
    }

    /// Deletes the link, and waits until the writer has left it.
    pub fn unlink(&self) -> Result<()> {
        let server = &self.writer.world.server;
        server.delete::<DatabaseLink>("", LINK, None)?;
        self.wait("the link and the writer's half are gone", || {
            self.link().is_err() && self.writer.half().is_none()
        })
    }

    fn link(&self) -> Result<DatabaseLink> {
        let link = self.writer.world.server.get("", LINK);
        link.context("the link is gone")
    }

    /// What the hub says to the present spec; nothing before it has seen that.
    pub fn status(&self) -> DatabaseLinkStatus {
        let current = |link: DatabaseLink| {
            (link.status).filter(|it| it.observed_generation == link.metadata.generation)
        };
        self.link().ok().and_then(current).unwrap_or_default()
    }

    /// Whether the link's condition of this type has this status.
    pub fn is(&self, kind: &str, status: &str) -> bool {
        (self.status().conditions.iter()).any(|it| it.type_ == kind && it.status == status)
    }

    /// Edits the link's spec; `change` is given a confirmation with the current token.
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

    /// From now on the other is the writer, and must have so many records.
    pub fn turn(&mut self, records: u32) {
        std::mem::swap(&mut self.writer, &mut self.mirror);
        self.writer.records = records;
    }

    /// Waits until something holds.
    pub fn wait(&self, what: &str, mut holds: impl FnMut() -> bool) -> Result<()> {
        let kit = &self.mirror;
        kit.wait(what, kit.patience, || Ok(holds().then_some(())))
    }

    /// Waits until the link is Ready.
    pub fn wait_replicating(&self) -> Result<()> {
        self.wait("the link is Ready", || self.is("Ready", "True"))
    }

    /// Waits until both Databases are Ready.
    pub fn wait_healthy(&self) -> Result<()> {
        self.ends().into_iter().try_for_each(Kit::wait_end_ready)
    }

    /// Runs the workload on the mirror until it succeeds with one of the passwords: the data may have brought the writer's.
    fn on_mirror(&self, mode: &str, records: u32, limit: Duration) -> Result<Result<(), String>> {
        let hosts = self.mirror.hosts(&self.mirror.bound_members());
        let mut complaints = vec![];
        let mut passwords = BTreeSet::from([self.mirror.password()?]);
        if self.is_of(Family::Mirror) {
            passwords.insert(self.writer.password()?);
        }
        for password in passwords {
            match self
                .mirror
                .workload(mode, records, &hosts, &password, limit)
            {
                Ok(_) => return Ok(Ok(())),
                Err(error) => complaints.push(error.to_string()),
            }
        }
        Ok(Err(complaints.join("; with the other password: ")))
    }

    /// Has a client of the mirror look for so many records. The inner error is its complaint.
    pub fn read_mirror(&self, records: u32) -> Result<Result<(), String>> {
        self.on_mirror("verify", records, READING)
    }

    /// Whether some of so many records are missing there. Fails if the mirror cannot be read, which would prove nothing.
    pub fn mirror_lacks(&self, records: u32) -> Result<bool> {
        self.wait_read("the mirror can be read", 1)?;
        let Err(output) = self.read_mirror(records)? else {
            return Ok(false);
        };
        ensure!(
            reports_missing_records(&output),
            "the mirror cannot be read: {output}"
        );
        Ok(true)
    }

    /// The writer has all records and takes more, which arrive at the mirror.
    pub fn write_through(&mut self) -> Result<()> {
        let name = self.writer.name;
        (self.writer.write_more()).with_context(|| format!("on the writer {name}"))?;
        self.wait_arrived()
    }

    /// Waits until the mirror has all records.
    pub fn wait_arrived(&self) -> Result<()> {
        self.wait_read("the mirror has all records", self.writer.records)
    }

    fn wait_read(&self, what: &str, records: u32) -> Result<()> {
        let (kit, mut last) = (&self.mirror, String::new());
        let arrived = kit.wait(what, kit.patience, || {
            let read = self.read_mirror(records)?;
            Ok(read.map_err(|said| last = said).ok())
        });
        arrived.map_err(|error| anyhow!("{error:#}{last}"))
    }

    /// Ample time for a client to write so many records, by what the writer needs now: on a busy machine, slow is not refused.
    pub fn time_to_write(&self, records: u32) -> Result<Duration> {
        let began = Instant::now();
        self.writer.clone().write(records)?;
        Ok(TRIED.max(began.elapsed() * 3))
    }

    /// What a client tries to write on the mirror is not there afterwards, acknowledged or not.
    pub fn mirror_keeps_no_write(&self) -> Result<()> {
        let records = self.writer.records;
        drop(self.on_mirror("write", records + 1, self.time_to_write(records)?)?);
        ensure!(
            self.mirror_lacks(records + 1)?,
            "the mirror has a record that its own client wrote"
        );
        Ok(())
    }

    /// The mirror acknowledges no write, and no member of it says that it would.
    pub fn mirror_refuses_writes(&self) -> Result<()> {
        let written = self.on_mirror("write", 1, self.time_to_write(1)?)?;
        let attempt = format!("a write to {}, which is not the writer", self.mirror.name);
        self.mirror.expect_refusal(
            Refusal::ReadOnly,
            &attempt,
            written.map_err(anyhow::Error::msg),
        )?;
        for member in self.mirror.bound_members() {
            let output = self.mirror.call(&member, Verb::Role, &[])?.result.output;
            ensure!(
                output.unwrap_or_default()["writable"] != true,
                "`role` of {member} says writable, though clients must not write"
            );
        }
        Ok(())
    }
}

impl Kit {
    /// Which end of the link its Database is.
    pub fn side(&self) -> Side {
        Side::BOTH[usize::from(self.name != NAME)]
    }

    fn worker(&self) -> Option<String> {
        self.claims.manifest.link()?.1.worker.clone()
    }

    /// Waits until its Database is Ready, with its worker.
    pub fn wait_end_ready(&self) -> Result<()> {
        self.wait_ready(self.link_members + u32::from(self.worker().is_some()))
            .context(self.name)
    }

    /// Creates a Database that can be either end.
    pub fn create_end(&mut self) -> Result<()> {
        let workers = self.worker().map(|it| (it, 1)).into_iter().collect();
        self.create_with_components(self.link_members, &workers)
    }

    /// Lets the Database receive, and maybe send; the peer is told `addresses`, or else the members'.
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

    /// What its half says, if it has one.
    pub fn half(&self) -> Option<LocalDatabaseLinkStatus> {
        let half: LocalDatabaseLink = self.world.server.get(NAMESPACE, self.name)?;
        Some(half.status.unwrap_or_default())
    }

    /// Waits until every member has confirmed a role.
    pub fn wait_role(&self, role: LinkRole) -> Result<()> {
        self.wait(&format!("{} is {role:?}", self.name), self.patience, || {
            let half = self.half().unwrap_or_default();
            Ok((half.role == Some(role) && half.confirmed).then_some(()))
        })
    }
}

fn address(side: Side) -> Value {
    json!({"site": "kit", "namespace": NAMESPACE, "name": NAMES[side.index()]})
}
