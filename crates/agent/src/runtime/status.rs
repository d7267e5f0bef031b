//! Builds the member's status from the runtime's state.
//!
//! Invariant: the revision increases exactly when a field other than the replication position
//! changes.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;

use backlot_member::config::Listeners;
use backlot_member::election::LeaderMode;
use backlot_member::volume::Volume;
use backlot_standard::operation::OperationReport;
use backlot_standard::result::Role;
use backlot_standard::status::{AgentBuild, ConfigStatus, EngineStatus, MemberStatus};

use ring::digest::{Context, SHA256};

use crate::runtime::Runtime;
use crate::runtime::spool;
use crate::runtime::state::fresh;

/// Number of recent operations in the status. Running operations are always included.
const OPERATIONS: usize = 8;
/// Maximum operation output in the status. Larger outputs must be fetched by operation id.
const OUTPUT_BYTES: usize = 16 * 1024;
/// Number of status revision numbers reserved for each run of the agent's runtime process, so that
/// revisions keep increasing after that process restarts.
const REVISIONS_PER_RUN: u64 = 1 << 32;

/// Version and digest of this process's binary.
pub fn own_build() -> AgentBuild {
    let mut digest = Context::new(&SHA256);
    let mut buffer = [0; 16 * 1024];
    let mut file = File::open("/proc/self/exe").ok();
    while let Some(read) = file.as_mut().and_then(|file| file.read(&mut buffer).ok())
        && read > 0
    {
        digest.update(&buffer[..read]);
    }
    AgentBuild {
        version: crate::VERSION.to_owned(),
        sha256: hex::encode(digest.finish().as_ref()),
    }
}

/// The last published status.
#[derive(Clone, Debug)]
pub struct Published {
    /// The status as published.
    pub status: MemberStatus,
    /// The member status without its revision number and replication position, used to detect
    /// changes.
    comparable: MemberStatus,
}

impl Runtime {
    /// Returns the current status, with a new revision if it has changed.
    pub fn publish(&self) -> MemberStatus {
        let mut status = self.status();
        let mut comparable = status.clone();
        // Under load the position changes on every poll, so it does not cause a new revision.
        if let Some(role) = &mut comparable.role {
            role.position = None;
        }
        let mut published = self.published.borrow_mut();
        status.revision = match published.as_ref() {
            Some(last) if last.comparable == comparable => last.status.revision,
            Some(last) => last.status.revision + 1,
            None => self.hello.run * REVISIONS_PER_RUN,
        };
        *published = Some(Published {
            status: status.clone(),
            comparable,
        });
        status
    }

    fn status(&self) -> MemberStatus {
        let state = self.state.borrow();
        let manifest = self.image.as_ref().ok().map(|image| &image.manifest);
        MemberStatus {
            standard: backlot_standard::STANDARD.to_owned(),
            revision: 0,
            boot_id: self.hello.boot_id.clone(),
            agent: self.build.clone(),
            member: self.member.id.clone(),
            cluster_uid: self.member.cluster_uid.clone(),
            incarnation: incarnation(&state.volume),
            address: self.member.address.clone(),
            view_generation: state.view.as_ref().map(|held| held.view.generation),
            view_digest: state.view.as_ref().map(|held| held.view.digest.clone()),
            seen_epoch: state.seen_epoch,
            engine: EngineStatus {
                phase: state.phase(),
                starts: state.engine.starts,
                started_at: state.engine.started_at,
                last_exit: state.engine.last_exit.clone(),
            },
            data: state.reported_data,
            role: manifest.and_then(|manifest| {
                let mut role = fresh(state.role.as_ref(), manifest)?.clone();
                // Report the election's term, because the engine's own term is unrelated.
                if state.election.is_some() {
                    role.term = state.register.as_ref().map(|known| known.term);
                }
                // The engine of a mirror's leader reports itself as a follower.
                if state.has_taken_lead() && state.session.current_mode != LeaderMode::Writing {
                    role.role = Role::Leader;
                }
                Some(role)
            }),
            election: state.election_status(&self.member.id),
            health: manifest.and_then(|manifest| state.reported_health(manifest)),
            config: self.config_status(),
            nearly_full: (state.usage.iter())
                .filter_map(|(volume, usage)| Some((volume.clone(), usage.step?)))
                .collect(),
            full_at_bytes: (state.usage.iter())
                .filter_map(|(volume, usage)| usage.step.map(|_| (volume.clone(), usage.whole)))
                .collect(),
            restored: state.history.restored,
            log: state.log,
            archive: state.log.and(state.archive.clone()),
            transfer: state.transfer,
            loading: state.loading,
            link: state.link_report(),
            import: state.import.clone().map(Box::new),
            blocked: state
                .volume_stall()
                .or_else(|| state.blocked.clone())
                .or_else(|| state.election_blocked.clone()),
            warnings: state.warnings.current(),
            operations: self.recent_operations(),
        }
    }

    fn config_status(&self) -> ConfigStatus {
        let state = self.state.borrow();
        let manifest = self.image.as_ref().ok().map(|image| &image.manifest);
        let running = state.engine.running.is_some();
        let refused = manifest.and_then(|manifest| {
            let desired = state.desired(&self.member.id, manifest);
            state.last_good.refused(&desired)
        });
        let listeners = Some(&state.session.listeners).filter(|_| state.is_running());
        let mut pending_restart = spool::pending_restart(&state);
        if state.session.accounts_need_restart {
            pending_restart.push("accounts".to_owned());
        }
        if let (Some(listeners), Some(manifest), Some(held)) = (listeners, manifest, &state.view) {
            let desired = Listeners::of(&held.view, &self.member.id, manifest);
            pending_restart.extend(listeners.pending_restart(&desired, manifest));
        }
        let health = manifest.and_then(|manifest| state.reported_health(manifest));
        for key in health.into_iter().flat_map(|it| it.pending_restart) {
            if state.is_running() && !pending_restart.contains(&key) {
                pending_restart.push(key);
            }
        }
        ConfigStatus {
            advertised: listeners.and_then(|it| it.advertised.clone()),
            applied_generation: running.then_some(state.session.applied_generation),
            pending_restart,
            applied: if running {
                state.session.applied.clone()
            } else {
                BTreeMap::default()
            },
            durability: if state.election.is_some() {
                state.promises
            } else {
                state.session.durability.filter(|_| running)
            },
            memory_bytes: Some(state.session.raised_memory).filter(|bytes| running && *bytes > 0),
            tls: state.session.tls.clone().filter(|_| running),
            accounts: state.session.accounts.clone().filter(|_| running),
            rotation: state.session.rotation.clone(),
            error: state.config_error.clone().or_else(|| {
                refused.as_ref().map(|refused| {
                    let keys = refused.keys.join(", ");
                    format!(
                        "the engine does not start with the changed settings ({keys}), so it uses \
                         its previous settings: {}",
                        refused.message
                    )
                })
            }),
            refused,
        }
    }

    fn recent_operations(&self) -> Vec<OperationReport> {
        let journal = self.journal.borrow();
        let entries = journal.entries();
        let running = entries.iter().filter(|entry| entry.is_running()).count();
        let mut ended = OPERATIONS.saturating_sub(running);
        let mut shown = vec![];
        for entry in entries.iter().rev() {
            if entry.is_running() {
                shown.push(brief(&entry.report));
            } else if ended > 0 {
                ended -= 1;
                shown.push(brief(&entry.report));
            }
        }
        shown.reverse();
        shown
    }
}

fn incarnation(volume: &Volume) -> Option<String> {
    match volume {
        Volume::Ours { incarnation } => Some(incarnation.clone()),
        Volume::None | Volume::Foreign { .. } | Volume::Unusable { .. } => None,
    }
}

/// Copies an operation's report, omitting an output that is too large to send with every status
/// change.
fn brief(report: &OperationReport) -> OperationReport {
    let mut report = report.clone();
    let size = report
        .result
        .output
        .as_ref()
        .map_or(0, |output| output.to_string().len());
    if size > OUTPUT_BYTES {
        report.result.output = None;
        report.result.warnings.push(format!(
            "the operation's output ({size} bytes) is omitted from the member status because it is too large; request the operation from the agent by its ID to read the output"
        ));
    }
    report
}
