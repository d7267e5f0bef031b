//! Runs a verb, and applies the selected fault or violation of the standard to its result.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use backlot_standard::request::MemberState;
use backlot_standard::verb::Verb;
use serde_json::{Value, json};

use super::breaks::{breaks, exits_with_unknown_code};
use super::misbehave::{self, NextStep};
use super::verbs::{Call, Outcome, open, refused};

/// Verbs that take a lock under the `one-at-a-time` and `stale-lock` violations.
const LOCKING: &[Verb] = &[
    Verb::Backup,
    Verb::Found,
    Verb::Join,
    Verb::Leave,
    Verb::Reconfigure,
    Verb::Rebalance,
];
/// How long a lock is held.
const LOCK_DURATION: Duration = Duration::from_millis(700);
/// CPU time that each poll consumes under the `greedy-polls` violation.
const POLL_CPU_TIME: Duration = Duration::from_millis(60);

/// Runs a verb as the agent calls it.
pub fn run(verb: Verb, root: &Path) -> ExitCode {
    let (code, result) = match open(root) {
        Ok(call) => {
            let requested = call
                .request
                .config
                .get("misbehave")
                .map_or("", String::as_str);
            let requested = if breaks("answers-nonsense") {
                "join:garbage:1"
            } else {
                requested
            };
            let file = result_file();
            call.record(verb);
            match misbehave::misbehave(verb.name(), &call.data, requested, file.as_deref()) {
                NextStep::End(code) => return ExitCode::from(code),
                NextStep::Continue => run_with_violation(&call, verb),
            }
        }
        Err(error) => refused(20, "RequestUnreadable", &error.to_string()),
    };
    if let Some(file) = result_file()
        && let Err(error) = fs::write(file, serde_json::to_vec(&result).unwrap_or_default())
    {
        eprintln!("cannot write the result: {error}");
        return ExitCode::from(31);
    }
    ExitCode::from(
        if code == 0 && verb == Verb::Found && exits_with_unknown_code(root) {
            1
        } else {
            code
        },
    )
}

fn result_file() -> Option<PathBuf> {
    std::env::var_os("DB_RESULT").map(PathBuf::from)
}

/// Runs a verb and applies the selected violation, if any.
fn run_with_violation(call: &Call, verb: Verb) -> Outcome {
    let changes = LOCKING.contains(&verb);
    if breaks("unknown-fields")
        && fs::read_to_string(call.request_file()).is_ok_and(|text| text.contains("surprise"))
    {
        return refused(
            20,
            "UnknownField",
            "the request has a field that is not known",
        );
    }
    if verb == Verb::Join
        && breaks("knows-one-component")
        && call.own().is_some_and(|own| own.component != "data")
    {
        return refused(
            20,
            "UnknownComponent",
            "the member is not in component data",
        );
    }
    let lock = call.data.join("lock");
    if changes && (breaks("one-at-a-time") || breaks("stale-lock")) {
        if fs::OpenOptions::new()
            .write(true)
            .create_new(true)
            .open(&lock)
            .is_err()
        {
            let code = if breaks("stale-lock") { 12 } else { 30 };
            return refused(code, "Locked", "another call is in progress");
        }
        std::thread::sleep(LOCK_DURATION);
    }
    let mut outcome = call.run(verb);
    if changes {
        // The lock file exists only under the two locking violations.
        drop(fs::remove_file(&lock));
    }
    if changes && breaks("says-changed") {
        outcome.1.changed = true;
    }
    match verb {
        Verb::Render => break_render(call, outcome.1.output.as_mut()),
        Verb::Prepare if breaks("founds-again") && has_joined(call) => {
            outcome.1.output = Some(json!({"state": "existing", "message": "never looked"}));
        }
        Verb::Role => break_role(call, outcome.1.output.as_mut()),
        Verb::Health if breaks("tells-secrets") => println!("the password is {}", Call::secret()),
        Verb::CanDisrupt if breaks("allows-nothing") => {
            outcome.1.output = Some(json!({"allowed": []}));
        }
        Verb::Reconfigure => break_reconfigure(call, outcome.1.output.as_mut()),
        _ => {}
    }
    outcome
}

fn break_reconfigure(call: &Call, output: Option<&mut Value>) {
    let Some(output) = output else { return };
    if breaks("live-by-restart") {
        output["pendingRestart"] = json!(["greeting"]);
    }
    if breaks("ignores-a-live-setting") {
        output["values"]["maxClients"] = json!("100");
    }
    if breaks("keeps-settings") {
        let kept = call.data.join("kept-settings");
        if !call.request.config.is_empty() {
            drop(fs::write(&kept, json!(call.request.config).to_string()));
        }
        if let Ok(text) = fs::read_to_string(kept) {
            output["values"] = Value::from(text);
        }
    }
}

fn has_joined(call: &Call) -> bool {
    call.own()
        .is_some_and(|own| own.state == MemberState::Joined)
}

fn break_render(call: &Call, output: Option<&mut Value>) {
    let Some(output) = output else { return };
    if breaks("render-changes") {
        output["env"] = json!({"RENDERED": format!("{:?}", std::time::SystemTime::now())});
    }
    if breaks("ignores-a-restart-setting") {
        let content = &mut output["files"][0]["content"];
        if let Ok(mut config) = serde_json::from_str::<Value>(content.as_str().unwrap_or_default())
        {
            config["settings"]["cacheSize"] = json!("1Mi");
            *content = config.to_string().into();
        }
    }
    if breaks("starts-not-with-nonsense") {
        // Store a marker on the volume. Otherwise the agent would recover the engine by starting it
        // with the previous settings.
        let kept = call.data.join("nonsense");
        if call.request.config.contains_key("greeting") {
            drop(fs::write(&kept, ""));
        }
        if kept.exists() {
            output["argv"] = json!(["/bin/false"]);
        }
    }
    if breaks("ignores-sigterm") {
        let argv = output["argv"].take();
        let words: Vec<&str> = argv
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .collect();
        output["argv"] = json!([
            "/bin/sh",
            "-c",
            format!("trap '' TERM; exec {}", words.join(" "))
        ]);
    }
    if breaks("founds-again") && has_joined(call) {
        output["env"] = json!({"FAKE_FOUNDS": call.request.cluster.uid});
    }
}

fn break_role(call: &Call, output: Option<&mut Value>) {
    let Some(output) = output else { return };
    if breaks("no-leader") {
        output["role"] = json!("follower");
    }
    if breaks("greedy-polls") {
        let started = Instant::now();
        while started.elapsed() < POLL_CPU_TIME {}
    }
    if breaks("rejoins") && has_joined(call) {
        drop(call.run(Verb::Join));
    }
}
