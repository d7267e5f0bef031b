//! Verbs that change or report cluster membership.

use std::io;

use backlot_standard::manifest::BootstrapMode;
use backlot_standard::request::Member;
use backlot_standard::result::{
    CanDisruptOutput, EngineMember, JoinOutput, MembershipOutput, Progress, VerbResult,
};
use serde_json::Value;

use super::breaks::breaks;
use super::files::{self, Cluster};
use super::verbs::{Call, Outcome, done, later, refused};

impl Call {
    /// Bootstraps the cluster. If the manifest requires members to bootstrap together, reports
    /// *pending* until another member is running.
    pub fn found(&self) -> Outcome {
        let runs = |member: &Member| {
            let address = format!("{}:{}", Self::host(member), self.port());
            member.id != self.request.self_id && Self::send_command(&address, "ROLE").is_ok()
        };
        if self.manifest.membership.founding == BootstrapMode::Together
            && !self.request.members.iter().any(runs)
        {
            let progress = Some(Progress {
                fraction: 0.5,
                note: "no other member runs yet".to_owned(),
                remaining_bytes: None,
            });
            return (
                10,
                VerbResult {
                    progress,
                    ..VerbResult::default()
                },
            );
        }
        let uid = &self.request.cluster.uid;
        let outcome = Self::change_membership(&self.own_address(), &format!("FOUND {uid}"));
        match (outcome.0 == 0 && self.request.volume.restored).then(|| self.load()) {
            Some(Err(error)) => later(&error.to_string()),
            _ => outcome,
        }
    }

    /// Sends `FOUND`, `JOIN` or `LEAVE` and parses the response, `OK id` or `SAME id`.
    fn change_membership(address: &str, command: &str) -> Outcome {
        match Self::send_command(address, command) {
            Ok(answer) => {
                let (word, id) = answer.split_once(' ').unwrap_or((&answer, ""));
                let engine_id = (id != "-" && !id.is_empty()).then(|| id.to_owned());
                done(word == "OK", &JoinOutput { engine_id })
            }
            Err(error) => later(&error.to_string()),
        }
    }

    /// Finds the leader's address by querying the role of each member.
    fn leader(&self) -> Option<String> {
        self.request.members.iter().find_map(|member| {
            let address = format!("{}:{}", Self::host(member), self.port());
            Self::send_command(&address, "ROLE")
                .ok()
                .filter(|answer| answer.starts_with("leader"))
                .map(|_| address)
        })
    }

    pub fn join(&self) -> Outcome {
        let Some(subject) = self.subject() else {
            return refused(20, "NoSubject", "the subject is not a member");
        };
        let Some(leader) = self.leader() else {
            return later("the cluster has no leader");
        };
        let address = format!("{}:{}", Self::host(subject), self.port());
        Self::change_membership(&leader, &format!("JOIN {} {address}", subject.id))
    }

    fn subject(&self) -> Option<&Member> {
        let id = self
            .request
            .subject
            .as_deref()
            .unwrap_or(&self.request.self_id);
        self.request.members.iter().find(|member| member.id == id)
    }

    pub fn leave(&self) -> Outcome {
        if let Ok(Some(Cluster { retired: true, .. })) = Cluster::read(&self.data) {
            return done(false, &JoinOutput::default());
        }
        let Some(leader) = self.leader() else {
            return later("the cluster has no leader");
        };
        let outcome = Self::change_membership(&leader, &format!("LEAVE {}", self.request.self_id));
        if outcome.0 != 0 {
            return outcome;
        }
        match Self::send_command(&self.own_address(), "RETIRE") {
            Ok(_) => outcome,
            Err(error) => refused(31, "EngineSilent", &error.to_string()),
        }
    }

    pub fn forget(&self) -> Outcome {
        let Some(subject) = &self.request.subject else {
            return refused(20, "NoSubject", "forget needs a subject");
        };
        let Some(leader) = self.leader() else {
            return later("the cluster has no leader");
        };
        if self.manifest.membership.quorum && !breaks("forgets-anybody") {
            let (_, members) = match self.members() {
                Ok(members) => members,
                Err(error) => return refused(30, "EngineSilent", &error.to_string()),
            };
            let stay = members
                .iter()
                .filter(|known| known.id.as_ref() != Some(subject));
            let up = stay.clone().filter(|known| known.up == Some(true)).count();
            if up * 2 <= stay.count() {
                return refused(22, "NoMajority", "too few other members are running");
            }
        }
        Self::change_membership(&leader, &format!("LEAVE {subject}"))
    }

    fn members(&self) -> io::Result<(String, Vec<EngineMember>)> {
        let info = self.info()?;
        let members: std::collections::BTreeMap<String, files::Peer> =
            serde_json::from_value(info["members"].clone())?;
        let seen = members.into_iter().map(|(engine_id, peer)| EngineMember {
            up: Some(Self::send_command(&peer.address, "ROLE").is_ok()),
            id: Some(peer.member),
            engine_id,
            vote: true,
        });
        Ok((info["version"].to_string(), seen.collect()))
    }

    pub fn membership(&self) -> Outcome {
        match self.members() {
            Ok((version, members)) => done(false, &MembershipOutput { version, members }),
            Err(error) => refused(30, "EngineSilent", &error.to_string()),
        }
    }

    pub fn can_disrupt(&self) -> Outcome {
        let members = match self.members() {
            Ok((_, members)) => members,
            Err(error) => return refused(30, "EngineSilent", &error.to_string()),
        };
        let requested = self
            .request
            .params
            .get("members")
            .and_then(Value::as_array)
            .cloned()
            .unwrap_or_default();
        let mut allowed: Vec<String> = vec![];
        for member in requested.iter().filter_map(Value::as_str) {
            let left = members.iter().filter(|known| {
                let id = known.id.as_deref().unwrap_or_default();
                known.up == Some(true) && id != member && !allowed.iter().any(|gone| gone == id)
            });
            if !self.manifest.membership.quorum || left.count() * 2 > members.len() {
                allowed.push(member.to_owned());
            }
        }
        let (code, mut result) = done(
            false,
            &CanDisruptOutput {
                allowed: allowed.clone(),
            },
        );
        if allowed.is_empty() {
            result.blockers = vec![backlot_standard::result::Blocker {
                object: "majority".to_owned(),
                reason: "would be lost".to_owned(),
                hint: "bring the other members up".to_owned(),
            }];
        }
        (code, result)
    }
}
