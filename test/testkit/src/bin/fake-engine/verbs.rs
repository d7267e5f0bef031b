//! The verbs of the fake image.
//!
//! Invariant: every call is recorded in `calls.jsonl`, next to the data directory, before it runs.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use backlot_standard::manifest::{Elections, Manifest};
use backlot_standard::request::{Member, Request};
use backlot_standard::result::{
    ClusterHealth, DataState, HealthOutput, Position, PrepareOutput, ProcessHealth,
    ReconfigureOutput, RenderOutput, RenderedFile, Role, RoleOutput, VerbError, VerbResult,
};
use backlot_standard::verb::Verb;
use serde::Serialize;
use serde_json::{Value, json};

use super::breaks;
use super::client;
use super::files::{self, Cluster, Config};

/// A verb's outcome: exit code and result.
pub type Outcome = (u8, VerbResult);

/// One call of a verb.
pub struct Call {
    pub request: Request,
    pub manifest: Manifest,
    root: PathBuf,
    pub data: PathBuf,
}

/// Reads the request and the manifest for a call.
pub fn open(root: &Path) -> io::Result<Call> {
    let path =
        std::env::var_os("DB_REQUEST").ok_or_else(|| io::Error::other("DB_REQUEST is not set"))?;
    let request = serde_json::from_slice(&fs::read(path)?)?;
    let manifest = fs::read_to_string(root.join("db/manifest.yaml"))?;
    let manifest = serde_norway::from_str(&manifest).map_err(io::Error::other)?;
    Ok(Call {
        request,
        manifest,
        root: root.to_owned(),
        data: root.join("data/db"),
    })
}

pub fn refused(code: u8, reason: &str, message: &str) -> Outcome {
    let error = VerbError {
        code: reason.to_owned(),
        message: message.to_owned(),
    };
    (
        code,
        VerbResult {
            error: Some(error),
            ..VerbResult::default()
        },
    )
}

pub fn done<T: Serialize>(changed: bool, output: &T) -> Outcome {
    (
        0,
        VerbResult {
            changed,
            output: serde_json::to_value(output).ok(),
            ..VerbResult::default()
        },
    )
}

impl Call {
    pub fn record(&self, verb: Verb) {
        let request = &self.request;
        let line = json!({
            "verb": verb.name(), "operation": request.operation_id, "attempt": request.attempt,
            "reason": request.reason, "subject": request.subject, "epoch": request.intent.epoch,
        });
        if let Err(error) =
            files::append_line(&self.data.with_file_name("calls.jsonl"), &line.to_string())
        {
            eprintln!("cannot record the call: {error}");
        }
    }

    /// Path of the raw request file.
    pub fn request_file(&self) -> PathBuf {
        std::env::var_os("DB_REQUEST").map_or_else(|| self.data.join("request"), PathBuf::from)
    }

    pub fn run(&self, verb: Verb) -> Outcome {
        match verb {
            Verb::Render => self.render(),
            Verb::Prepare => self.prepare(),
            Verb::Found => self.found(),
            Verb::Join => self.join(),
            Verb::Leave => self.leave(),
            Verb::Forget => self.forget(),
            Verb::Rebalance => done(false, &Value::Null),
            Verb::Role => self.role(),
            Verb::Health => self.health(),
            Verb::Membership => self.membership(),
            Verb::CanDisrupt => self.can_disrupt(),
            Verb::Reconfigure => self.reconfigure(),
            Verb::Backup => self.backup(),
            Verb::Restore => self.restore(),
            Verb::Promote => self.promote(),
            Verb::Demote => self.plain("DEMOTE"),
            Verb::Follow => self.plain(&format!(
                "FOLLOW {}",
                self.request.intent.leader.as_deref().unwrap_or("-")
            )),
            _ => refused(21, "Unsupported", "the fake image has no such verb"),
        }
    }

    pub fn own(&self) -> Option<&Member> {
        self.request.self_member()
    }

    pub fn port(&self) -> u16 {
        let variable = std::env::var("FAKE_PORT")
            .ok()
            .and_then(|text| text.parse().ok());
        variable
            .or_else(|| self.manifest.client_port().map(|port| port.port))
            .unwrap_or(7000)
    }

    /// The host for local clients. Members that share a machine each have their own loopback
    /// address.
    fn local_host(&self) -> String {
        let address = self.own().map_or("", |own| own.address.as_str());
        if address.starts_with("127.") {
            address.to_owned()
        } else {
            "127.0.0.1".to_owned()
        }
    }

    pub fn own_address(&self) -> String {
        format!("{}:{}", self.local_host(), self.port())
    }

    /// The host at which peers reach `member`: its DNS name, or its address in loopback tests.
    pub fn host(member: &Member) -> String {
        if breaks::breaks("keeps-addresses") {
            return member.address.clone();
        }
        if member.address.starts_with("127.") {
            member.address.clone()
        } else {
            member.name.clone()
        }
    }

    pub fn secret() -> String {
        let folder = std::env::var_os("DB_SECRETS")
            .map(PathBuf::from)
            .unwrap_or_default();
        fs::read_to_string(folder.join("admin/current"))
            .unwrap_or_default()
            .trim()
            .to_owned()
    }

    pub fn send_command(address: &str, command: &str) -> io::Result<String> {
        let answer = client::send_command(address, &Self::secret(), command)?;
        match answer.strip_prefix("ERR ") {
            Some(error) => Err(io::Error::other(error.to_owned())),
            None => Ok(answer),
        }
    }

    pub fn info(&self) -> io::Result<Value> {
        Ok(serde_json::from_str(&Self::send_command(
            &self.own_address(),
            "INFO",
        )?)?)
    }

    fn render(&self) -> Outcome {
        let run = self.root.join("run/db");
        let (config, secret) = (run.join("fake.json"), run.join("admin.password"));
        let own = self.own();
        let loopback = own.is_some_and(|own| own.address.starts_with("127."));
        let content = Config {
            data: self.data.clone(),
            secret: secret.clone(),
            listen: if loopback {
                self.local_host()
            } else {
                "::".to_owned()
            },
            port: self.port(),
            member: self.request.self_id.clone(),
            address: own.map(Self::host).unwrap_or_default(),
            led: self.manifest.elections == Elections::Agent,
            quorum: self.manifest.membership.quorum,
            settings: self.request.config.clone(),
        };
        let file = |path: &Path, content: String| RenderedFile {
            path: path.to_string_lossy().into_owned(),
            content: Some(content),
            from: None,
            mode: "0600".to_owned(),
            owner: backlot_standard::result::FileOwner::Standard,
        };
        let text = serde_json::to_string_pretty(&content).unwrap_or_default();
        // The engine must not be started through a verb's path, because it would run as that verb.
        let installed = self.root.join("db/fake-engine");
        let program = if installed.exists() {
            installed
        } else {
            std::env::current_exe().unwrap_or_default()
        };
        let output = RenderOutput {
            argv: vec![
                program.to_string_lossy().into_owned(),
                "serve".to_owned(),
                config.to_string_lossy().into_owned(),
            ],
            files: vec![
                file(&config, text),
                file(&secret, "${secret:admin}".to_owned()),
            ],
            ..RenderOutput::default()
        };
        done(false, &output)
    }

    fn prepare(&self) -> Outcome {
        let state = |state: DataState, message: &str| {
            done(
                false,
                &PrepareOutput {
                    state,
                    message: message.to_owned(),
                },
            )
        };
        match Cluster::read(&self.data) {
            Ok(None) => state(DataState::Fresh, "no cluster file"),
            Ok(Some(cluster)) if cluster.retired => state(DataState::Retired, "the member left"),
            Ok(Some(cluster))
                if cluster.uid != self.request.cluster.uid
                    || cluster.member != self.request.self_id =>
            {
                state(
                    DataState::Foreign,
                    &format!("data of {} in cluster {}", cluster.member, cluster.uid),
                )
            }
            Ok(Some(_)) => state(DataState::Existing, "data of this member"),
            Err(error) => state(DataState::Unreadable, &error.to_string()),
        }
    }

    fn role(&self) -> Outcome {
        let answer = match Self::send_command(&self.own_address(), "ROLE") {
            Ok(answer) => answer,
            Err(error) => return refused(30, "EngineSilent", &error.to_string()),
        };
        let words: Vec<&str> = answer.split_whitespace().collect();
        let [role, term, offset, writable] = words.as_slice() else {
            return refused(30, "AnswerUnreadable", &answer);
        };
        let role = match *role {
            "leader" => Role::Leader,
            "follower" => Role::Follower,
            _ => Role::Unknown,
        };
        let position = offset.parse().ok().map(|offset| Position {
            offset,
            history: self.request.cluster.uid.clone(),
        });
        done(
            false,
            &RoleOutput {
                role,
                writable: *writable == "true",
                term: term.parse().ok(),
                position,
            },
        )
    }

    fn health(&self) -> Outcome {
        let Ok(info) = self.info() else {
            let output = HealthOutput {
                process: ProcessHealth::Starting,
                ready: false,
                cluster: ClusterHealth::Unknown,
                reasons: vec!["NotListening".to_owned()],
                message: "the engine does not answer yet".to_owned(),
                stuck_seconds: None,
                data_version: None,
                minimum_memory_bytes: None,
                pending_restart: vec![],
            };
            return done(false, &output);
        };
        let joined = info["joined"] == true;
        let leader = !info["leader"].is_null();
        let mut reasons = vec![];
        if !joined {
            reasons.push("NotJoined".to_owned());
        }
        if !leader {
            reasons.push("NoLeader".to_owned());
        }
        let cluster = match (joined, leader) {
            (false, _) => ClusterHealth::Unknown,
            (true, false) => ClusterHealth::NoQuorum,
            (true, true) => ClusterHealth::Ok,
        };
        let message = format!("offset {}", info["offset"]);
        let output = HealthOutput {
            process: ProcessHealth::Up,
            ready: joined && leader,
            cluster,
            reasons,
            message,
            stuck_seconds: None,
            data_version: None,
            minimum_memory_bytes: None,
            pending_restart: vec![],
        };
        done(false, &output)
    }

    fn reconfigure(&self) -> Outcome {
        let info = match self.info() {
            Ok(info) => info,
            Err(error) => return refused(30, "EngineSilent", &error.to_string()),
        };
        let desired = &self.request.config;
        let is_live = |key: &str| {
            self.manifest
                .config
                .get(key)
                .is_some_and(|setting| setting.apply == backlot_standard::config::Apply::Live)
        };
        let mut effective: std::collections::BTreeMap<String, String> =
            serde_json::from_value(info["started"].clone()).unwrap_or_default();
        let started = effective.clone();
        effective.retain(|key, _| !is_live(key));
        effective.extend(
            desired
                .iter()
                .filter(|(key, _)| is_live(key))
                .map(|(key, value)| (key.clone(), value.clone())),
        );
        let keys = desired
            .keys()
            .chain(started.keys())
            .filter(|key| !is_live(key) && desired.get(*key) != started.get(*key));
        let mut pending: Vec<String> = keys.cloned().collect();
        pending.sort();
        pending.dedup();
        let changed = json!(effective) != info["settings"];
        let values = effective
            .clone()
            .into_iter()
            .filter(|(key, _)| desired.contains_key(key))
            .collect();
        match Self::send_command(
            &self.own_address(),
            &format!("SETTINGS {}", json!(effective)),
        ) {
            Ok(_) => done(
                changed,
                &ReconfigureOutput {
                    values,
                    pending_restart: pending,
                    certificate: None,
                },
            ),
            Err(error) => refused(31, "EngineSilent", &error.to_string()),
        }
    }

    fn promote(&self) -> Outcome {
        match Self::send_command(
            &self.own_address(),
            &format!("PROMOTE {}", self.request.intent.epoch),
        ) {
            Ok(answer) => done(answer == "OK", &Value::Null),
            Err(error) if error.to_string().contains("older") => {
                refused(23, "OlderEpoch", &error.to_string())
            }
            Err(error) => refused(30, "EngineSilent", &error.to_string()),
        }
    }

    fn plain(&self, command: &str) -> Outcome {
        match Self::send_command(&self.own_address(), command) {
            Ok(_) => done(true, &Value::Null),
            Err(error) => refused(30, "EngineSilent", &error.to_string()),
        }
    }
}

pub fn later(why: &str) -> Outcome {
    let (code, mut result) = refused(11, "Later", why);
    result.retry = Some(backlot_standard::result::Retry {
        after_seconds: 1,
        need: backlot_standard::result::RetryNeed::Settle,
    });
    (code, result)
}
