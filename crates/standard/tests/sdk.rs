//! Tests the shell and Python SDKs that images copy. A result must be valid JSON for any message,
//! and a verb must never report success if a full disk prevents it from writing the result.
//!
//! The Python tests are skipped if `python3` is not installed.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use backlot_standard::result::{
    ClusterHealth, DataState, Exit, HealthOutput, PrepareOutput, ProcessHealth, RetryNeed,
    VerbResult,
};

const MEMBERS: &str = "a-0\t1\ta-0.a.svc\t-\tdata\t0\t0\tjoined\ttrue\t-
a-1\t2\ta-1.a.svc\t10.0.0.2\tdata\t0\t1\tleft\tfalse\te1
a-front-0\t9\ta-front-0.a.svc\t-\tfront\t0\t0\tnew\tfalse\t-
";
const SETTINGS: &str = "cache\tlive\tbytes\t8388608
factor\trestart\tnumber\t0.5
heap\trestart\tbytes
motto\tlive\tstring\ta = b
quiet\tlive\tboolean\ttrue
";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Language {
    Shell,
    Python,
}

/// Returns the languages whose interpreter is installed.
fn languages() -> Vec<Language> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let has_python = std::env::split_paths(&path).any(|folder| folder.join("python3").exists());
    let python = has_python.then_some(Language::Python);
    [Language::Shell].into_iter().chain(python).collect()
}

/// A fixture that runs a script as a verb.
struct Call {
    directory: tempfile::TempDir,
    text: String,
}

impl Call {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("members"), MEMBERS).unwrap();
        fs::write(directory.path().join("settings"), SETTINGS).unwrap();
        fs::create_dir_all(directory.path().join("secrets/app")).unwrap();
        fs::write(directory.path().join("secrets/app/current"), "hush\n").unwrap();
        Self {
            directory,
            text: String::new(),
        }
    }

    fn file_path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Runs `script` and returns its exit status and its result, if it wrote one.
    fn run(&self, language: Language, script: &str) -> (Exit, Option<VerbResult>) {
        let sdk = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../standard/sdk");
        let mut command = match language {
            Language::Shell => {
                let mut shell = Command::new("/bin/sh");
                let sdk = sdk.join("sdk.sh");
                shell.args(["-euc", &format!(". '{}'\n{script}", sdk.display())]);
                shell
            }
            Language::Python => {
                let mut python = Command::new("python3");
                let start = "import sys\nsys.path.insert(0, sys.argv[1])\nfrom sdk import *\n";
                python.args(["-B", "-c", &format!("{start}{script}")]);
                python.arg(sdk);
                python
            }
        };
        let files = ["result", "members", "settings", "secrets", "scratch"];
        for name in files {
            command.env(format!("DB_{}", name.to_uppercase()), self.file_path(name));
        }
        let scalars = [
            ("DB_VERB", "can-disrupt"),
            ("DB_SELF_COMPONENT", "data"),
            ("DB_SELF_SHARD", "0"),
            ("DB_MEMORY_BYTES", "100000000"),
            ("TEXT", &self.text),
        ];
        let output = command.envs(scalars).output().unwrap();
        let result = fs::read_to_string(self.file_path("result")).ok();
        let result = result.map(|text| {
            serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"))
        });
        let exit = Exit::from_code(output.status.code());
        if exit == Exit::Unknown && result.is_none() {
            // Show stderr to help diagnose a test failure.
            eprintln!("{}", String::from_utf8_lossy(&output.stderr));
        }
        (exit, result)
    }
}

/// Runs a verb in each language and asserts that the outcomes are identical.
fn run(shell: &str, python: &str) -> (Exit, VerbResult) {
    let outcomes = languages().into_iter().map(|language| {
        let script = match language {
            Language::Shell => shell,
            Language::Python => python,
        };
        let (exit, result) = Call::new().run(language, script);
        (exit, result.unwrap())
    });
    let outcomes: Vec<_> = outcomes.collect();
    assert!(
        outcomes.iter().all(|outcome| *outcome == outcomes[0]),
        "{outcomes:?}"
    );
    outcomes.into_iter().next().unwrap()
}

#[test]
fn exit_functions_set_the_exit_code_and_result() {
    let (exit, result) = run("done_", "done()");
    assert_eq!((exit, result), (Exit::Done, VerbResult::default()));
    let (exit, result) = run(
        r#"done_ true '{"engineId": "7", "deep": [1, null, true]}'"#,
        "done(True, {'engineId': '7', 'deep': [1, None, True]})",
    );
    assert_eq!((exit, result.changed), (Exit::Done, true));
    assert_eq!(result.output.unwrap()["engineId"], "7");

    let (exit, result) = run(
        "pending 'copied a quarter' 0.25",
        "pending('copied a quarter', 0.25)",
    );
    assert_eq!(
        (exit, result.progress.unwrap().note.as_str()),
        (Exit::Pending, "copied a quarter")
    );

    let (exit, result) = run(
        "later 'the leader is away' 5 otherMember",
        "later('the leader is away', 5, 'otherMember')",
    );
    let retry = result.retry.unwrap();
    assert_eq!(
        (exit, retry.after_seconds, retry.need),
        (Exit::Later, 5, RetryNeed::OtherMember)
    );
    assert_eq!(result.error.unwrap().message, "the leader is away");

    let (exit, result) = run(
        "refuse 'table x' 'one copy' 'add a copy'",
        "refuse(('table x', 'one copy', 'add a copy'))",
    );
    let blocker = &result.blockers[0];
    assert_eq!((exit, blocker.object.as_str()), (Exit::Unsafe, "table x"));
    assert_eq!(
        (blocker.reason.as_str(), blocker.hint.as_str()),
        ("one copy", "add a copy")
    );

    let (exit, result) = run(
        "fail 20 TooSmall 'give it more'",
        "fail(20, 'TooSmall', 'give it more')",
    );
    assert_eq!(
        (exit, result.error.unwrap().code.as_str()),
        (Exit::Invalid, "TooSmall")
    );
}

#[test]
fn prepare_and_health_outputs_match_the_standard() {
    let output = |shell: &str, python: &str| run(shell, python).1.output.unwrap();
    let prepared = output(
        "holds stale 'too far behind'",
        "holds('stale', 'too far behind')",
    );
    let prepared: PrepareOutput = serde_json::from_value(prepared).unwrap();
    assert_eq!(
        (prepared.state, prepared.message.as_str()),
        (DataState::Stale, "too far behind")
    );

    let healthy = output("report up true ok", "report('ok')");
    let healthy: HealthOutput = serde_json::from_value(healthy).unwrap();
    assert_eq!((healthy.process, healthy.ready), (ProcessHealth::Up, true));
    assert_eq!(
        (healthy.cluster, healthy.reasons),
        (ClusterHealth::Ok, vec![])
    );

    let isolated = output(
        "report up false noQuorum NoLeader 'votes 1 of 3'",
        "report('noQuorum', 'NoLeader', 'votes 1 of 3')",
    );
    let isolated: HealthOutput = serde_json::from_value(isolated).unwrap();
    assert_eq!(
        (isolated.ready, isolated.cluster),
        (false, ClusterHealth::NoQuorum)
    );
    assert_eq!(
        (isolated.reasons[0].as_str(), isolated.message.as_str()),
        ("NoLeader", "votes 1 of 3")
    );
}

#[test]
fn insufficient_memory_error_names_the_minimum() {
    if !languages().contains(&Language::Python) {
        return;
    }
    let run = |script| Call::new().run(Language::Python, script);
    assert_eq!(
        run("assert memory(64 << 20) == 100000000\ndone()").0,
        Exit::Done
    );
    let (exit, result) = run("memory(128 << 20)");
    let message = result.unwrap().error.unwrap().message;
    assert_eq!(exit, Exit::Invalid);
    assert_eq!(
        message,
        "the memory limit of 95Mi is too low; set at least 128Mi"
    );
}

#[test]
fn result_is_valid_json_for_any_message() {
    for text in [
        r#"a "quoted" \ word"#,
        "two\nlines\r\n and a\ttab",
        "bell \u{7} and escape \u{1b}[0m",
        "größer als 5 %s $(reboot) `reboot` ${HOME}",
        "-n",
        r"\",
        "",
    ] {
        for language in languages() {
            let call = Call {
                text: text.to_owned(),
                ..Call::new()
            };
            let (exit, result) = match language {
                Language::Shell => call.run(language, r#"fail 30 Example "$TEXT""#),
                Language::Python => call.run(language, "fail(30, 'Example', env['TEXT'])"),
            };
            assert_eq!(exit, Exit::Failed);
            // The shell SDK replaces control characters with spaces.
            let normalize = |text: &str| text.replace(char::is_control, " ").trim_end().to_owned();
            let message = result.unwrap().error.unwrap().message;
            assert_eq!(normalize(&message), normalize(text), "{language:?}");
        }
    }
}

#[test]
fn full_disk_is_never_reported_as_success() {
    let exit_calls = [
        ("done_ true", "done(True)"),
        ("pending x", "pending('x')"),
        ("later x", "later('x')"),
        ("refuse x x x", "refuse(('x', 'x', 'x'))"),
        ("fail 20 X x", "fail(20, 'X', 'x')"),
    ];
    for (shell, python) in exit_calls {
        for language in languages() {
            let call = Call::new();
            std::os::unix::fs::symlink("/dev/full", call.file_path("result.new")).unwrap();
            let script = match language {
                Language::Shell => shell,
                Language::Python => python,
            };
            assert_eq!(
                call.run(language, script),
                (Exit::Unknown, None),
                "{script}"
            );
        }
    }
}

#[test]
fn a_verb_reads_members_settings_and_secrets() {
    let (exit, _) = run(
        r#"[ "$(members)" = 'a-0 a-0.a.svc joined' ]
        [ "$(members front)" = 'a-front-0 a-front-0.a.svc new' ]
        [ -z "$(members data 1)" ]
        [ "$(setting cache 1)" = 8388608 ]
        [ "$(setting motto)" = 'a = b' ]
        [ "$(setting heap 7)" = 7 ]
        [ -z "$(setting hea)" ]
        [ "$(cat "$(secret app)")" = hush ]
        done_"#,
        "assert [one['id'] for one in members()] == ['a-0', 'a-front-0']
assert members('data')[0]['address'] == ''
assert settings() == {'cache': 8388608, 'factor': 0.5, 'heap': None, 'motto': 'a = b', 'quiet': True}
assert settings('restart') == {'factor': 0.5, 'heap': None}
assert secret('app') == 'hush'
done()",
    );
    assert_eq!(exit, Exit::Done);
}

#[test]
fn python_exceptions_map_to_exit_codes() {
    if !languages().contains(&Language::Python) {
        return;
    }
    let run = |body: &str| {
        let script = format!(
            "def can_disrupt():\n    {body}\nrun(globals(), lost=ConnectionError, refused=ValueError)"
        );
        let (exit, result) = Call::new().run(Language::Python, &script);
        (
            exit,
            result
                .and_then(|result| result.error)
                .map(|error| error.code),
        )
    };
    let code = |code: &str| Some(code.to_owned());
    assert_eq!(run("done()"), (Exit::Done, None));
    assert_eq!(run("raise ConnectionError"), (Exit::Later, code("NotNow")));
    assert_eq!(
        run("raise ValueError('no')"),
        (Exit::Unknown, code("EngineError"))
    );
    // A missing result or an unexpected exception must not count as success either.
    assert_eq!(run("return"), (Exit::Unknown, code("NoAnswer")));
    assert_eq!(run("raise KeyError"), (Exit::Unknown, None));
}

#[test]
fn auxiliary_process_is_detached_and_oom_killed_first() {
    let call = Call::new();
    fs::create_dir(call.file_path("scratch")).unwrap();
    let script = r#"cd "$DB_SCRATCH"
        beside sh -c 'cat /proc/self/oom_score_adj > score; echo $PPID > new; mv new loop'
        until [ -e loop ]; do sleep 0.02; done
        loop=$(cat loop)
        parent=$(cut -d ' ' -f 4 "/proc/$loop/stat")
        kill "$loop"
        [ "$parent" != $$ ]
        [ "$(cat score)" = 1000 ]
        done_"#;
    assert_eq!(call.run(Language::Shell, script).0, Exit::Done);
}
