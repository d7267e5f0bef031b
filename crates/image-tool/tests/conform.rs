//! Startup errors of `backlot-image conform`. The checks themselves are tested by `cargo xtask
//! image conform-selftest`.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Output};

fn conform(arguments: &[&str], path: &str) -> Output {
    let folder = tempfile::tempdir().unwrap();
    let agent = folder.path().join("agent");
    fs::write(&agent, "").unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_backlot-image"));
    command
        .args(["conform", "localhost/acme:1"])
        .args(arguments)
        .env("BACKLOT_AGENT", &agent)
        .env("PATH", path);
    command.current_dir(folder.path()).output().unwrap()
}

fn startup_error(output: &Output) -> String {
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Creates a fake container engine that accepts `version` and runs `rest` for any other command.
fn engine(folder: &Path, rest: &str) -> String {
    let file = folder.join("podman");
    fs::write(
        &file,
        format!("#!/bin/sh\n[ \"$1\" = version ] && exit 0\n{rest}\n"),
    )
    .unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).unwrap();
    file.to_str().unwrap().to_owned()
}

#[test]
fn missing_container_engine_lists_supported_engines() {
    let stderr = startup_error(&conform(&[], "/nowhere"));
    assert!(
        stderr
            .contains("no working container engine found: install one of podman, docker, nerdctl"),
        "{stderr}"
    );
    let stderr = startup_error(&conform(&["--engine", "/nowhere/podman"], "/usr/bin:/bin"));
    assert!(
        stderr.contains("--engine /nowhere/podman: `/nowhere/podman version` failed"),
        "{stderr}"
    );
}

#[test]
fn unknown_check_and_missing_agent_fail_early() {
    let stderr = startup_error(&conform(
        &["--only", "crash-loses-everything"],
        "/usr/bin:/bin",
    ));
    assert!(
        stderr.contains("--only crash-loses-everything: unknown check. Available checks: "),
        "{stderr}"
    );
    assert!(stderr.contains("crash-loses-nothing"), "{stderr}");
    let stderr = startup_error(&conform(&["--agent", "/nowhere/agent"], "/usr/bin:/bin"));
    assert!(
        stderr.contains("cannot find the agent binary at /nowhere/agent"),
        "{stderr}"
    );
}

#[test]
fn missing_image_reports_the_pull_error() {
    let folder = tempfile::tempdir().unwrap();
    let engine = engine(folder.path(), "echo 'Error: no such host' >&2; exit 125");
    let stderr = startup_error(&conform(&["--engine", &engine], "/usr/bin:/bin"));
    assert!(
        stderr.contains("the image localhost/acme:1 is not available locally and cannot be pulled"),
        "{stderr}"
    );
    assert!(stderr.contains("no such host"), "{stderr}");
}

#[test]
fn unwritable_results_directory_fails_early() {
    let folder = tempfile::tempdir().unwrap();
    let engine = engine(folder.path(), "touch $0.ran; exit 125");
    let results = folder.path().join("podman/results");
    let stderr = startup_error(&conform(
        &["--engine", &engine, "--results", results.to_str().unwrap()],
        "/usr/bin:/bin",
    ));
    assert!(
        stderr.contains(
            "podman/results/probe: free up space, or choose another directory with --results"
        ),
        "{stderr}"
    );
    assert!(!folder.path().join("podman.ran").exists());
}

#[test]
fn the_names_of_checks_are_listed() {
    let output = Command::new(env!("CARGO_BIN_EXE_backlot-image"))
        .args(["conform", "--list"])
        .output()
        .unwrap();
    let listed = String::from_utf8(output.stdout).unwrap();
    assert!(
        output.status.success() && listed.lines().any(|name| name == "crash-loses-nothing"),
        "{listed}"
    );
}
