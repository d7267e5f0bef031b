//! The preflight check and the package installer, run against a simulated host.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::ffi::OsStr;
use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::process::Command;

use backlot_dev_cluster::checkout;
use backlot_dev_cluster::process::{capture, find};

/// A folder that stands in for `/`. Its `bin` is the whole `PATH`.
struct Host(tempfile::TempDir);

impl Host {
    /// An unprivileged user on an old, small Linux host that has only the standard utilities.
    fn unsuitable() -> Self {
        let host = Self(tempfile::tempdir().unwrap());
        host.program("id", "echo 1000");
        host.program("uname", "[ $1 = -s ] && echo Linux || echo 5.4.0");
        host.program("df", "echo; echo disk 0 0 1048576");
        host.file("proc/meminfo", "MemTotal: 2097152 kB");
        host.file("sys/fs/cgroup/cgroup.controllers", "cpuset memory pids");
        host.file(
            "boot/config-5.4.0",
            "CONFIG_VETH=y\n# CONFIG_XFS_FS is not set",
        );
        for name in "awk cat chmod dirname echo grep make mkdir rm sort xargs".split(' ') {
            symlink(find(name).unwrap(), host.0.path().join("bin").join(name)).unwrap();
        }
        host
    }

    fn suitable() -> Self {
        let host = Self::unsuitable();
        host.program("id", "echo 0");
        host.program("uname", "[ $1 = -s ] && echo Linux || echo 6.1.0");
        host.program("df", "echo; echo disk 0 0 104857600");
        host.program("go", "echo go version go1.100.0 linux/amd64");
        host.file("proc/meminfo", "MemTotal: 16777216 kB");
        host.file("sys/fs/cgroup/cgroup.controllers", "cpu cpuset memory pids");
        host.file("dev/loop-control", "");
        for name in ["rustup", "cc", "unshare", "apt-get", "mkfs.xfs"] {
            host.program(name, "");
        }
        host
    }

    fn file(&self, path: &str, content: &str) {
        let path = self.0.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, content).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }

    fn program(&self, name: &str, script: &str) {
        self.file(&format!("bin/{name}"), &format!("#!/bin/sh\n{script}\n"));
    }

    /// Runs a shell command in the checkout; returns whether it succeeded, and all its output.
    fn run(&self, script: &str) -> (bool, String) {
        let output = self
            .command("/bin/sh")
            .args(["-c", script])
            .output()
            .unwrap();
        (
            output.status.success(),
            String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
        )
    }

    fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let root = self.0.path();
        let mut command = Command::new(program);
        command
            .current_dir(checkout())
            .env_clear()
            .env("PATH", root.join("bin"));
        command.env("HOME", root).env("BACKLOT_HOST_ROOT", root);
        command
    }
}

fn assert_mentions(output: &str, phrases: &[&str]) {
    for phrase in phrases {
        assert!(output.contains(phrase), "no {phrase:?} in:\n{output}");
    }
}

#[test]
fn preflight_reports_all_failures_together_with_remedies() {
    let host = Host::unsuitable();
    host.program("go", "echo go version go1.9.2 linux/amd64");
    host.file("var/lib/kubelet/config.yaml", "");
    let (passed, output) = host.run("dev/preflight");
    assert!(!passed);
    let (_, problems) = output.split_once("not met:").unwrap();
    assert_mentions(
        problems,
        &[
            "needs root",
            "Rust 1.",
            "C compiler",
            "found: 1.9.2",
            "controller cpu is",
            "Linux 5.4.0",
            "XFS_FS",
            "loop-control",
            "2 GiB of memory",
            "1 GiB of free disk",
            "is a Kubernetes node",
            "containerd",
        ],
    );
    assert!(!problems.contains("VETH"), "{problems}");
    assert_eq!(
        problems.matches("  - ").count(),
        problems.matches("To fix: ").count()
    );
}

#[test]
fn preflight_does_not_ask_again_for_the_space_that_the_first_run_used() {
    let host = Host::suitable();
    host.program("df", "echo; echo disk 0 0 6291456");
    assert_mentions(&host.run("dev/preflight").1, &["needs 10 GiB"]);
    host.file(".cache/backlot/programs/etcd", "");
    let (passed, output) = host.run("dev/preflight");
    assert!(passed, "{output}");
}

#[test]
fn preflight_lists_changes_without_making_them() {
    let host = Host::suitable();
    host.program("apt-get", "echo APT WAS CALLED");
    let (passed, output) = host.run("dev/preflight");
    assert!(passed, "{output}");
    assert_mentions(
        &output,
        &["containerd", "podman", "kernel.panic=10", ".cache/backlot"],
    );
    assert!(
        !output.contains("xfsprogs") && !output.contains("CALLED"),
        "{output}"
    );
    assert!(!host.0.path().join(".cache").exists());
}

#[test]
fn make_runs_the_preflight_before_compiling() {
    let host = Host::unsuitable();
    host.program("cargo", "[ $1 = --version ] || echo COMPILING");
    for target in ["demo", "demo-fleet", "cluster", "test", "qualify"] {
        let (passed, output) = host.run(&format!("make {target}"));
        assert!(!passed && !output.contains("COMPILING"), "{output}");
        assert_mentions(&output, &["needs root"]);
    }
}

#[test]
fn other_clusters_need_neither_root_nor_go_nor_linux() {
    let host = Host::unsuitable();
    host.program("uname", "echo Darwin");
    host.program("df", "echo; echo disk 0 0 104857600");
    assert_mentions(&host.run("dev/preflight cluster").1, &["needs Linux"]);
    let (_, output) = host.run("CLUSTER=kind dev/preflight cluster");
    assert_mentions(
        &output,
        &[
            "kubectl is not",
            "helm is not",
            "kind is not",
            "container engine",
        ],
    );

    for name in ["kubectl", "helm", "kind", "docker"] {
        host.program(name, "echo from PATH");
    }
    assert_mentions(
        &host.run("CLUSTER=current dev/preflight").1,
        &["set REGISTRY"],
    );
    for provider in ["current", "kind"] {
        let (passed, output) = host.run(&format!(
            "CLUSTER={provider} REGISTRY=a.example dev/preflight cluster images"
        ));
        assert!(passed && !output.contains("sysctl"), "{output}");
        let mut cluster = host.command(env!("CARGO_BIN_EXE_backlot-dev-cluster"));
        cluster
            .env("CLUSTER", provider)
            .args(["kubectl", "version"]);
        assert_eq!(capture(&mut cluster).unwrap(), "from PATH\n");
    }
}

#[test]
fn installing_packages_starts_no_service_and_restores_the_policy() {
    let host = Host::suitable();
    let policy = host.0.path().join("usr/sbin/policy-rc.d");
    fs::create_dir_all(policy.parent().unwrap()).unwrap();
    host.program(
        "apt-get",
        "cd; usr/sbin/policy-rc.d; echo $?; cat run/systemd/system-preset/*; exit 1",
    );
    assert_eq!(
        host.run("dev/install-packages server"),
        (false, "101\ndisable *\n".to_owned())
    );
    assert!(!policy.exists());
    let presets = fs::read_dir(host.0.path().join("run/systemd/system-preset"));
    assert_eq!(presets.unwrap().count(), 0);

    host.file("usr/sbin/policy-rc.d", "# the administrator's");
    host.run("dev/install-packages server");
    assert_eq!(fs::read_to_string(policy).unwrap(), "# the administrator's");
}

#[test]
fn every_package_that_the_code_installs_is_announced() {
    let listed = fs::read_to_string(checkout().join("dev/prerequisites.txt")).unwrap();
    let mut grep = Command::new("grep");
    grep.args([
        "-rhzoP",
        r"packages::ensure\(&\[[^]]*",
        "xtask/src",
        "e2e",
        "dev/cluster/src",
    ]);
    let calls = capture(grep.current_dir(checkout())).unwrap();
    for name in calls.split('"').skip(1).step_by(2) {
        assert!(
            listed.split_whitespace().any(|word| word == name),
            "add {name} to dev/prerequisites.txt"
        );
    }
}
