//! `call`: one verb by hand, exactly as the pilot would call it now. For a person at a member, and
//! for the conformance kit.
//!
//! The request is made of the view that the member holds on its volume, and of the session on
//! tmpfs. Invariants: nothing of the agent's state is written; a call beside the pilot's own is
//! what the standard's rule "one at a time" is for (§7.3), so verbs that change something are
//! called only with `--changing`.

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
use crate::hex;
use crate::paths::Paths;
use crate::pilot::api::tls;
use crate::pilot::disk;
use crate::pilot::engine::keeper_link;
use crate::pilot::state::LAST_GOOD;
use crate::pilot::verb::directory::CallDirectory;
use crate::pilot::verb::request::{self, Call, Situation};
use crate::pilot::{MemberName, base_env, identity, image, marks, view};
use crate::volume_lock;

/// Runs the call and prints `{exit, result, milliseconds}` on one line; exit code 0 whatever the
/// verb answered, 2 when it could not be called.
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

fn call(arguments: &CallArguments) -> Result<Value, String> {
    let paths = &arguments.paths;
    let verb = Verb::from_name(&arguments.verb)
        .ok_or_else(|| format!("`{}` is no verb", arguments.verb))?;
    let image = image::load(paths)?;
    if !image.has(verb) {
        return Err(format!(
            "the image has no verb {}: it is unsupported",
            verb.name()
        ));
    }
    let rule = image.manifest.rule(verb);
    if rule.lane != Lane::Observe && verb != Verb::Render && !arguments.changing {
        return Err(format!(
            "{} changes something: add --changing, and mind that the agent may call it too",
            verb.name()
        ));
    }
    let seconds = rule.timeout_seconds;
    let request = make_request(paths, verb, seconds, &image.manifest, arguments)?;
    let parsed: Request =
        serde_json::from_value(request.clone()).map_err(|error| format!("the request: {error}"))?;

    let name = format!("{}-by-hand-{}", verb.name(), std::process::id());
    let directory = CallDirectory::new(paths, &name).map_err(|error| error.to_string())?;
    let mut env = base_env(paths);
    env.extend(
        directory
            .fill(paths, &request, &parsed)
            .map_err(|error| error.to_string())?,
    );
    let (state, is_volume) = identity::state_directory(paths, &image.manifest);
    let lock = is_volume.then(|| state.join(volume_lock::FILE));
    let mut command = Command::new("/proc/self/exe");
    command
        .args(directory.arguments(paths, verb, rule, lock))
        .env_clear()
        .envs(env);
    let started = Instant::now();
    wait(command, arguments.kill_after).map_err(|error| error.to_string())?;
    let milliseconds = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
    let mut outcome = directory.conclude(verb, seconds);
    if let (Verb::Render, Some(output)) = (verb, &mut outcome.result.output) {
        add_digests(output, &directory.scratch())?;
    }
    Ok(json!({"exit": outcome.exit, "result": outcome.result, "milliseconds": milliseconds}))
}

/// Files that `render` wrote are gone with the call, and may hold secrets: the answer gets their SHA-256, by which two
/// calls can be compared.
fn add_digests(output: &mut Value, scratch: &Path) -> Result<(), String> {
    let files = output.get_mut("files").and_then(Value::as_array_mut);
    for file in files.into_iter().flatten() {
        if let Some(from) = file["from"].as_str() {
            let content = std::fs::read(scratch.join(from))
                .map_err(|error| format!("render names the file {from}: {error}"))?;
            file["sha256"] = hex::encode(digest(&SHA256, &content).as_ref()).into();
        }
    }
    Ok(())
}

/// Closing the process's standard input ends the call and everything that it started.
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
) -> Result<Value, String> {
    let member = MemberName::from_env();
    let (directory, is_volume) = identity::state_directory(paths, manifest);
    let volume = identity::look(&directory, is_volume, &member.cluster_uid, &member.id);
    let trusted = tls::Identity::load(&paths.at(layout::IDENTITY_DIR), None);
    let ca_keys = trusted.map_err(|error| error.to_string())?.ca_keys;
    let held = view::load(&directory, &ca_keys, &member.cluster_uid)
        .filter(|_| view::copied_from(&directory, &member).is_none())
        .ok_or("this member holds no cluster view yet")?;
    let last_good = disk::read_json(&directory.join(LAST_GOOD)).unwrap_or_default();
    let session = keeper_link::read_session(&paths.session());
    let own = held.view.member(&member.id);
    let group = own.and_then(|own| held.view.group_of(own));
    let elects = group.is_some_and(|group| group.lease_milliseconds.is_some());
    let situation = Situation {
        view: &held.view,
        manifest,
        election: session
            .as_ref()
            .filter(|_| elects)
            .map(|session| &session.under),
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
        founding: false,
    };
    let request = request::build(&call, deadline_seconds, &situation)
        .ok_or("the cluster view does not know this member")?;
    let mut request = serde_json::to_value(&request).map_err(|error| error.to_string())?;
    for (path, value) in &arguments.set {
        set(&mut request, path, value.clone());
    }
    let names_settings = |(path, _): &(String, Value)| path.split('.').next() == Some("settings");
    // They say what `config` says, also when the caller changed that. One that is wrong is refused
    // with the whole request.
    if !arguments.set.iter().any(names_settings)
        && let Ok(given) = serde_json::from_value(request["config"].clone())
    {
        request["settings"] = json!(manifest.settings(&given));
    }
    Ok(request)
}

/// Sets the field at a dotted path; objects on the way are made.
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
