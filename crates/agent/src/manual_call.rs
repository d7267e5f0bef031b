//! The `call` subcommand: calls one verb exactly as the agent's runtime process would. Used for
//! debugging and by the conformance kit.
//!
//! The request is built from the view on the member's volume and the session on tmpfs. The agent's
//! state is never written. A manual call may overlap with a call by the runtime, which breaks the
//! "one at a time" rule (SPEC §7.3), so verbs that modify state require `--changing`.

use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use backlot_standard::layout;
use backlot_standard::manifest::Manifest;
use backlot_standard::request::{CallReason, Request};
use backlot_standard::verb::{Lane, Verb};
use ring::digest::{SHA256, digest};
use serde_json::{Map, Value, json};

use crate::args::CallArguments;
use crate::paths::Paths;
use crate::runtime::api::tls;
use crate::runtime::disk;
use crate::runtime::engine::supervisor_link;
use crate::runtime::state::LAST_GOOD;
use crate::runtime::verb::directory::CallDirectory;
use crate::runtime::verb::request::{self, Call, RequestContext};
use crate::runtime::{MemberName, base_env, identity, image, marks, view};
use crate::volume_lock;

/// Why a manual call failed. An unsuccessful verb is not an error.
#[derive(Debug, thiserror::Error)]
enum ManualCallError {
    #[error("unknown verb `{0}`: the Database Image Standard defines no command with that name")]
    UnknownVerb(String),
    #[error(transparent)]
    Image(#[from] image::ImageError),
    #[error("the image does not implement the `{}` command", .verb.name())]
    Unsupported { verb: Verb },
    #[error(
        "the `{}` command modifies state and may overlap with a call by the agent: add --changing to confirm",
        .verb.name()
    )]
    Unconfirmed { verb: Verb },
    #[error(transparent)]
    Identity(#[from] tls::IdentityError),
    #[error("this member has not received its configuration from the operator yet")]
    NoView,
    #[error("this member is not listed in the operator's configuration")]
    NotInView,
    #[error(transparent)]
    Serialize(serde_json::Error),
    #[error("invalid request for the image's command: {0}")]
    InvalidRequest(serde_json::Error),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("cannot read the generated configuration file {path}: {error}")]
    UnreadableFile { path: String, error: std::io::Error },
}

/// Runs the call and prints `{exit, result, milliseconds}` on one line. Exits with 0 regardless of
/// the verb's result, or with 2 if the verb could not be called.
pub fn run(arguments: &CallArguments) -> ExitCode {
    match call(arguments) {
        Ok(answer) => {
            println!("{answer}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("backlot-agent: {error}");
            ExitCode::from(2)
        }
    }
}

fn call(arguments: &CallArguments) -> Result<Value, ManualCallError> {
    let paths = &arguments.paths;
    let verb = Verb::from_name(&arguments.verb)
        .ok_or_else(|| ManualCallError::UnknownVerb(arguments.verb.clone()))?;
    let image = image::load(paths)?;
    if !image.has(verb) {
        return Err(ManualCallError::Unsupported { verb });
    }
    let rule = image.manifest.rule(verb);
    if rule.lane != Lane::Observe && verb != Verb::Render && !arguments.changing {
        return Err(ManualCallError::Unconfirmed { verb });
    }
    let seconds = rule.timeout_seconds;
    let request = make_request(paths, verb, seconds, &image.manifest, arguments)?;
    let parsed: Request =
        serde_json::from_value(request.clone()).map_err(ManualCallError::InvalidRequest)?;

    let name = format!("{}-by-hand-{}", verb.name(), std::process::id());
    let directory = CallDirectory::new(paths, &name)?;
    let mut env = base_env(paths);
    env.extend(directory.fill(paths, &request, &parsed)?);
    let (state, is_volume) = identity::state_directory(paths, &image.manifest);
    let lock = is_volume.then(|| state.join(volume_lock::FILE));
    let mut command = Command::new("/proc/self/exe");
    command
        .args(directory.arguments(paths, verb, rule, lock))
        .env_clear()
        .envs(env);
    let started = Instant::now();
    wait(command, arguments.kill_after)?;
    let milliseconds = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
    let mut outcome = directory.read_outcome(verb, seconds);
    if let (Verb::Render, Some(output)) = (verb, &mut outcome.result.output) {
        add_digests(output, &directory.scratch())?;
    }
    Ok(json!({"exit": outcome.exit, "result": outcome.result, "milliseconds": milliseconds}))
}

/// Adds the SHA-256 of each file that the image's `render` verb wrote, so that two calls can be
/// compared. The files themselves may contain secrets and are deleted after the call.
fn add_digests(output: &mut Value, scratch: &Path) -> Result<(), ManualCallError> {
    let files = output.get_mut("files").and_then(Value::as_array_mut);
    for file in files.into_iter().flatten() {
        if let Some(from) = file["from"].as_str() {
            let content = std::fs::read(scratch.join(from)).map_err(|error| {
                ManualCallError::UnreadableFile {
                    path: from.to_owned(),
                    error,
                }
            })?;
            file["sha256"] = hex::encode(digest(&SHA256, &content).as_ref()).into();
        }
    }
    Ok(())
}

/// Runs the verb process. Closing its standard input kills the verb and its descendants.
fn wait(mut command: Command, kill_after: Option<Duration>) -> std::io::Result<()> {
    let mut child = command.stdin(Stdio::piped()).spawn()?;
    let control = child.stdin.take();
    if let Some(time) = kill_after {
        std::thread::sleep(time);
    } else {
        child.wait()?;
    }
    drop(control);
    child.wait().map(drop)
}

fn make_request(
    paths: &Paths,
    verb: Verb,
    deadline_seconds: u32,
    manifest: &Manifest,
    arguments: &CallArguments,
) -> Result<Value, ManualCallError> {
    let member = MemberName::from_env();
    let (directory, is_volume) = identity::state_directory(paths, manifest);
    let volume = identity::read_stamp(&directory, is_volume, &member.cluster_uid, &member.id);
    let trusted = tls::Identity::load(&paths.at(layout::IDENTITY_DIR), None);
    let ca_keys = trusted?.ca_keys;
    let held = view::load(&directory, &ca_keys, &member.cluster_uid)
        .filter(|_| view::copied_from(&directory, &member).is_none())
        .ok_or(ManualCallError::NoView)?;
    let last_good = disk::read_json(&directory.join(LAST_GOOD)).unwrap_or_default();
    let session = supervisor_link::read_session(&paths.session());
    let own = held.view.member(&member.id);
    let group = own.and_then(|own| held.view.group_of(own));
    let elects = group.is_some_and(|group| group.lease_milliseconds.is_some());
    let context = RequestContext {
        view: &held.view,
        manifest,
        election: session
            .as_ref()
            .filter(|_| elects)
            .map(|session| &session.current_order),
        last_good: &last_good,
        member: &member.id,
        address: &member.address,
        volume: &volume,
        history: marks::history(&directory, volume.is_own()),
        memory_limit: member
            .memory_limit
            .max(session.as_ref().map_or(0, |it| it.raised_memory)),
        applied: session.as_ref().map(|session| &session.applied),
        started: session.as_ref().map(|session| session.listeners.stage),
    };
    let call = Call {
        verb,
        operation_id: format!("by-hand/{}", verb.name()),
        attempt: 1,
        reason: CallReason::Restart,
        subject: None,
        via: None,
        params: Map::new(),
        bootstrapping: false,
    };
    let request =
        request::build(&call, deadline_seconds, &context).ok_or(ManualCallError::NotInView)?;
    let mut request = serde_json::to_value(&request).map_err(ManualCallError::Serialize)?;
    for (path, value) in &arguments.set {
        set(&mut request, path, value.clone());
    }
    let names_settings = |(path, _): &(String, Value)| path.split('.').next() == Some("settings");
    // Derive `settings` from `config`, which the caller may have overridden. An invalid `config` is
    // rejected later, when the whole request is parsed.
    if !arguments.set.iter().any(names_settings)
        && let Ok(given) = serde_json::from_value(request["config"].clone())
    {
        request["settings"] = json!(manifest.settings(&given));
    }
    Ok(request)
}

/// Sets the field at a dotted path, creating intermediate objects.
fn set(target: &mut Value, path: &str, value: Value) {
    let mut place = target;
    for key in path.split('.') {
        if !place.is_object() {
            *place = json!({});
        }
        place = &mut place[key];
    }
    *place = value;
}
