//! Tests for manual verb calls with `backlot-agent call`.

use serde_json::Value;

use crate::support::{MEMBER, TestMember, UID, agent_binary, view};

/// Runs `backlot-agent call` and returns its exit code, parsed output and standard error.
fn call(member: &TestMember, words: &[&str]) -> (Option<i32>, Value, String) {
    let root = member.path("");
    let output = std::process::Command::new(agent_binary())
        .arg("call")
        .args(words)
        .args(["--root", root.to_str().unwrap()])
        .env("BACKLOT_MEMBER", MEMBER)
        .env("BACKLOT_CLUSTER_UID", UID)
        .output()
        .unwrap();
    let answer = serde_json::from_slice(&output.stdout).unwrap_or_default();
    (
        output.status.code(),
        answer,
        String::from_utf8_lossy(&output.stderr).into_owned(),
    )
}

#[test]
fn a_manual_call_gets_the_agents_request_with_overrides() {
    let mut member = TestMember::usual();
    member.bootstrap();
    let (code, answer, printed) = call(&member, &["health"]);
    assert_eq!(
        (code, &answer["exit"]),
        (Some(0), &"done".into()),
        "{printed}"
    );
    assert_eq!(answer["result"]["output"]["process"], "up");

    member.behave("join", "cp $DB_REQUEST $DB_ROOT/seen; exit 12");
    let (code, answer, _) = call(
        &member,
        &["join", "--changing", "surprise.deep=[1]", "reason=drain"],
    );
    assert_eq!((code, &answer["exit"]), (Some(0), &"busy".into()));
    let seen: Value = serde_json::from_slice(&std::fs::read(member.path("seen")).unwrap()).unwrap();
    assert_eq!(
        (&seen["self"], &seen["verb"], &seen["reason"]),
        (&MEMBER.into(), &"join".into(), &"drain".into())
    );
    assert_eq!(seen["surprise"]["deep"], serde_json::json!([1]));
}

#[test]
fn settings_follow_a_config_that_the_caller_changed() {
    let mut member = TestMember::usual();
    member.bootstrap();
    member.behave("render", "cp $DB_SETTINGS $DB_ROOT/typed");
    let cache = |words: &[&str]| {
        let (_, answer, printed) = call(&member, &[&["render"], words].concat());
        assert_eq!(answer["exit"], "done", "{printed}");
        let typed = std::fs::read_to_string(member.path("typed")).unwrap();
        let line = typed.lines().find(|line| line.starts_with("cache\t"));
        line.unwrap().to_owned()
    };
    assert_eq!(cache(&[]), "cache\trestart\tbytes\t1048576");
    let config = r#"config={"cache": "1Gi"}"#;
    assert_eq!(cache(&[config]), "cache\trestart\tbytes\t1073741824");
    let named = [config, "settings.cache.value=5"];
    assert_eq!(cache(&named), "cache\trestart\tbytes\t5");
}

/// A verb must be able to time out a query to a hung engine.
#[test]
fn a_verb_can_terminate_its_children() {
    let mut member = TestMember::usual();
    member.bootstrap();
    member.behave("join", "timeout 0.1 sleep 60 || exit 12");
    let (_, answer, printed) = call(&member, &["join", "--changing", "--kill-after-ms", "9000"]);
    assert_eq!(answer["exit"], "busy", "{printed}");
}

#[test]
fn rendered_files_are_reported_only_by_digest() {
    let mut member = TestMember::usual();
    member.bootstrap();
    let script = r#"printf abc >$DB_SCRATCH/own
        echo '{"output": {"files": [{"path": "/run/db/own", "from": "own"}]}}' >$DB_RESULT; exit"#;
    member.behave("render", script);
    let (_, answer, printed) = call(&member, &["render"]);
    let sha256 = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
    let file = serde_json::json!({"path": "/run/db/own", "from": "own", "sha256": sha256});
    assert_eq!(answer["result"]["output"]["files"][0], file, "{printed}");
}

#[test]
fn a_killed_manual_call_leaves_nothing_behind() {
    let mut member = TestMember::usual();
    member.bootstrap();
    member.behave("join", "setsid sleep 4711 & echo $! >$DB_ROOT/left; wait");
    let (code, answer, _) = call(&member, &["join", "--changing", "--kill-after-ms", "300"]);
    assert_eq!((code, &answer["exit"]), (Some(0), &"unknown".into()));
    let left: i32 = std::fs::read_to_string(member.path("left"))
        .unwrap()
        .trim()
        .parse()
        .unwrap();
    assert!(!backlot_agent::process::is_alive(
        nix::unistd::Pid::from_raw(left)
    ));
    let calls = std::fs::read_dir(member.path("run/db/.backlot/calls"))
        .unwrap()
        .flatten();
    assert_eq!(
        calls
            .filter(|call| call.file_name().to_string_lossy().contains("by-hand"))
            .count(),
        0
    );
}

#[test]
fn invalid_manual_calls_are_rejected_with_a_reason() {
    let mut member = TestMember::usual();
    member.bootstrap();
    for (words, reason) in [
        (&["jion"][..], "unknown verb `jion`"),
        (
            &["leave"],
            "the image does not implement the `leave` command",
        ),
        (
            &["join"],
            "the `join` command modifies state and may overlap with a call by the agent: add --changing",
        ),
        (
            &["health", "cluster=5"],
            "invalid request for the image's command: ",
        ),
    ] {
        let (code, _, printed) = call(&member, words);
        assert_eq!(code, Some(2), "{printed}");
        assert!(printed.contains(reason), "{printed}");
    }
}

#[test]
fn a_raised_memory_limit_is_applied_and_reported() {
    let mut member = TestMember::new(&["render", "health", "role", "found", "reconfigure"]);
    member.edit_manifest("standard: \"0.1\"", "standard: \"0.5\"\nresize: [memory]");
    member.bootstrap();
    member.behave("reconfigure", "exit 30");
    let mut more = view(3, true);
    more.components
        .entry("data".into())
        .or_default()
        .resources
        .memory_bytes = 2 << 30;
    member.send_view(&more);
    std::fs::create_dir_all(member.path("sys/fs/cgroup")).unwrap();
    std::fs::write(member.path("sys/fs/cgroup/memory.max"), "2147483648\n").unwrap();
    member.wait("an error", || member.status().config.error.is_some());
    assert_eq!(member.status().config.memory_bytes, None);
    member.behave(
        "reconfigure",
        r#"echo '{"output": {}}' >$DB_RESULT; exit 0"#,
    );
    member.wait("the memory limit is applied", || {
        member.status().config.memory_bytes == Some(2 << 30)
    });
    let mut status = std::process::Command::new(agent_binary());
    let printed = status
        .args(["status", "--root"])
        .arg(member.path(""))
        .output()
        .unwrap();
    let printed: Value = serde_json::from_slice(&printed.stdout).unwrap();
    assert_eq!(printed["status"]["config"]["memoryBytes"], 2u64 << 30);
    assert_eq!(printed["status"]["engine"]["starts"], 1);
}
