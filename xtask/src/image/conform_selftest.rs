//! The conformance kit tested with an image that breaks each rule on purpose: every check must
//! catch its violation.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs;
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::thread;

use anyhow::{Result, anyhow, bail};
use serde_json::Value;

use super::build::{Built, build};
use super::conform::Kit;
use super::engine::Engine;
use super::process;
use super::store::Store;

/// Number of images tested concurrently. Most of the time is spent waiting for timeouts.
const CONCURRENCY: usize = 3;
const FAKE: &str = "fake";

/// An image derived from `base` by Containerfile lines, and the check that must detect its
/// violation.
struct Case {
    base: &'static str,
    rule: &'static str,
    lines: &'static str,
    check: &'static str,
    /// Whether the image conforms to the standard and must pass.
    is_conformant: bool,
}

const fn by_lines(rule: &'static str, lines: &'static str, check: &'static str) -> Case {
    Case {
        base: FAKE,
        rule,
        lines,
        check,
        is_conformant: false,
    }
}

const fn conformant(kind: &'static str, lines: &'static str, check: &'static str) -> Case {
    Case {
        is_conformant: true,
        ..by_lines(kind, lines, check)
    }
}

/// Returns a test case for a violation that is built into the fake engine and needs no extra
/// Containerfile lines. See `test/testkit/src/bin/fake-engine/breaks.rs`.
const fn by_itself(rule: &'static str, check: &'static str) -> Case {
    by_lines(rule, "", check)
}

/// Reads the cases that need TLS, accounts or links, which the fake engine lacks. Each line of a
/// type's `test/broken` has a rule name, a check and a `sed` script for the verbs.
fn by_edits(store: &Store) -> Result<Vec<Case>> {
    let mut cases = vec![];
    for folder in fs::read_dir(store.checkout().join("images"))? {
        let folder = folder?;
        let text = fs::read_to_string(folder.path().join("test/broken")).unwrap_or_default();
        let base = &*folder.file_name().display().to_string().leak();
        for line in text.replace("\\\n", "").leak().lines() {
            let [rule, check, script] = line.splitn(3, ' ').collect::<Vec<_>>()[..] else {
                bail!("test/broken of {base}: `{line}` is not RULE CHECK SCRIPT");
            };
            cases.push(Case {
                base,
                ..by_lines(rule, script, check)
            });
        }
    }
    Ok(cases)
}

/// Containerfile lines that add backup and restore support to the fake database image.
const BACKS_UP: &str = "LABEL dev.backlot.standard=0.3\n\
    RUN for verb in backup restore; do ln /db/fake-engine /db/verbs/$verb; done \
    && sed -i 's/^standard:.*/standard: \"0.3\"/' /db/manifest.yaml \
    && echo 'backup: {methods: [{name: log, from: leader, consistency: exact}]}' >> /db/manifest.yaml";

const CASES: &[Case] = &[
    by_lines(
        "manifest-missing",
        "RUN rm /db/manifest.yaml",
        "manifest-keeps-the-standard",
    ),
    by_lines(
        "manifest-lies-about-a-verb",
        "RUN rm /db/verbs/found",
        "verbs-are-there",
    ),
    by_lines(
        "newer-standard",
        "RUN sed -i 's/^standard:.*/standard: \"9.0\"/' /db/manifest.yaml",
        "manifest-keeps-the-standard",
    ),
    by_lines(
        "no-way-out",
        "RUN rm /db/verbs/leave /db/verbs/forget",
        "verbs-are-there",
    ),
    by_lines("no-role", "RUN rm /db/verbs/role", "verbs-are-there"),
    by_lines(
        "misspelled-verb",
        "RUN cp /db/verbs/role /db/verbs/roles",
        "verbs-are-there",
    ),
    by_lines(
        "private-verb",
        "RUN chmod 700 /db/verbs/health",
        "verbs-are-there",
    ),
    by_lines("root", "", "user-is-not-root"),
    by_lines(
        "label",
        "LABEL dev.backlot.version=2",
        "labels-say-what-the-manifest-says",
    ),
    by_lines(
        "agent-inside",
        "RUN mkdir /backlot && touch /backlot/agent",
        "nothing-of-the-callers-inside",
    ),
    by_lines(
        "port-that-stays-shut",
        "RUN sed -i 's/^volumes:/  - {name: admin, port: 7999, purpose: admin}\\nvolumes:/' \
         /db/manifest.yaml",
        "declared-ports-are-open",
    ),
    by_lines(
        "uri-that-leads-elsewhere",
        "RUN sed -i 's/{host}:{port}/{host}:7001/' /db/manifest.yaml",
        "binding-names-the-members",
    ),
    by_lines(
        "example-that-fails",
        "RUN sed -i 's,^binding:,binding:\\n  example: cat /bindings/db/url,' /db/manifest.yaml",
        "client-example-works",
    ),
    by_itself("no-leader", "declared-role-appears"),
    by_itself("accepts-any-password", "wrong-password-is-refused"),
    by_itself("render-changes", "render-is-pure"),
    by_itself("says-changed", "verbs-can-be-repeated"),
    by_itself("one-at-a-time", "verbs-can-be-called-at-once"),
    by_itself("stale-lock", "verbs-can-be-killed"),
    by_itself("unknown-fields", "unknown-fields-are-ignored"),
    by_itself("live-by-restart", "live-setting-restarts-nothing"),
    by_itself("keeps-in-memory", "other-settings-by-restart"),
    by_itself("ignores-a-live-setting", "no-setting-is-ignored"),
    by_itself("ignores-a-restart-setting", "no-setting-is-ignored"),
    by_itself("starts-not-with-nonsense", "serves-with-every-setting"),
    by_itself("keeps-in-memory", "serves-with-every-setting"),
    by_itself("keeps-settings", "serves-with-every-setting"),
    by_itself("keeps-in-memory", "crash-loses-nothing"),
    by_lines(
        "never-fenced",
        "RUN for verb in promote demote follow; do cp -a /db/verbs/role /db/verbs/$verb; done \
         && sed -i -e 's/^elections: .*/elections: agent/' -e 's/level: Quorum/level: Async/' \
         -e 's/quorum: true/quorum: false/' /db/manifest.yaml",
        "starts-fenced",
    ),
    by_itself("ignores-sigterm", "stops-within-its-timeout"),
    by_itself("greedy-polls", "polls-stay-in-their-budget"),
    by_itself("stale-lock", "bootstraps-although-killed-midway"),
    by_itself("stale-lock", "joins-although-killed-midway"),
    by_itself("starts-once", "lost-member-comes-back"),
    by_itself("needs-all", "serves-while-one-is-away"),
    by_itself("acknowledges-alone", "lost-majority-is-reported"),
    by_itself("acknowledges-alone", "stopped-members-still-count"),
    by_itself("keeps-addresses", "all-down-back-with-other-addresses"),
    by_itself("founds-again", "wiped-volume-does-not-bootstrap"),
    by_itself("odd-exit-code", "serves-and-keeps-writes"),
    by_itself("answers-nonsense", "joins-although-killed-midway"),
    by_itself("knows-one-component", "components-join-serve-and-leave"),
    by_itself("allows-nothing", "settings-roll-one-by-one"),
    by_itself("rejoins", "forgotten-member-harms-nothing"),
    by_itself("stale-lock", "leaves-although-killed-midway"),
    by_itself("keeps-in-memory", "retained-volumes-are-adopted"),
    by_itself("tells-secrets", "no-secret-is-seen"),
    by_lines(
        "forgets-anybody",
        "RUN rm /db/verbs/membership",
        "forget-keeps-the-majority",
    ),
    by_lines("stale-lock", BACKS_UP, "backups-can-be-killed"),
    by_lines("skips-a-record", BACKS_UP, "backup-under-load-is-restored"),
    by_lines(
        "copies-the-password",
        BACKS_UP,
        "backup-under-load-is-restored",
    ),
    by_lines(
        "restores-anything",
        BACKS_UP,
        "broken-streams-restore-nothing",
    ),
    conformant("backs-up", BACKS_UP, "backups-can-be-killed"),
    conformant("backs-up", BACKS_UP, "backup-under-load-is-restored"),
    conformant("backs-up", BACKS_UP, "broken-streams-restore-nothing"),
    conformant(
        "counts-votes-itself",
        "RUN rm /db/verbs/membership",
        "forget-keeps-the-majority",
    ),
    conformant(
        "cannot-found-alone",
        "RUN sed -i -e 's/{min: 1, default: 3/{min: 2, default: 3/' \
         -e 's/^membership:/membership:\\n  founding: together/' \
         -e 's/{engine: running,/{engine: running, long: true,/' /db/manifest.yaml",
        "bootstraps-although-killed-midway",
    ),
];

/// Runs the kit on every broken image, or on those whose rule or check is named in `only`.
///
/// # Errors
///
/// Fails if a name is unknown, the setup fails or a check gives the wrong verdict.
pub fn selftest(store: &Store, only: &[String]) -> Result<()> {
    let edited = by_edits(store)?;
    let all = || CASES.iter().chain(&edited);
    let is_called = |case: &Case, name: &String| name == case.rule || name == case.check;
    let is_known = |name: &&String| all().any(|case| is_called(case, name));
    if let Some(name) = only.iter().find(|name| !is_known(name)) {
        bail!("no broken image has a rule or check {name}");
    }
    let kit = Kit::ready(store)?;
    let engine = Engine::ready(store)?;
    let folder = store.subfolder("conform-selftest")?;
    let named = |case: &&Case| only.is_empty() || only.iter().any(|name| is_called(case, name));
    let mut bases = BTreeMap::new();
    for case in all().filter(named) {
        if let Entry::Vacant(place) = bases.entry(case.base) {
            engine.give(place.insert(build(store, case.base)?))?;
        }
    }
    let waiting = Mutex::new(all().filter(named));
    let next = || {
        let mut waiting = waiting.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.next()
    };
    let work = || {
        let mut missed = vec![];
        while let Some(case) = next() {
            let caught = run_case(&kit, &engine, &bases[case.base], &folder, case);
            let caught = caught.unwrap_or_else(|error| format!("NOT TRIED: {error:#}"));
            println!("{:<28} {:<36} {caught}", case.rule, case.check);
            if !caught.starts_with("caught") && !caught.starts_with("passed") {
                missed.push(format!("{} by {}", case.rule, case.check));
            }
        }
        missed
    };
    let missed = thread::scope(|scope| {
        let workers: Vec<_> = (0..CONCURRENCY).map(|_| scope.spawn(work)).collect();
        let ends = workers.into_iter().map(thread::ScopedJoinHandle::join);
        ends.collect::<Result<Vec<_>, _>>()
    });
    let missed = missed
        .map_err(|_| anyhow!("a test case panicked"))?
        .concat();
    if missed.is_empty() {
        Ok(())
    } else {
        bail!(
            "the conformance kit gave wrong verdicts: {}",
            missed.join(", ")
        )
    }
}

fn run_case(
    kit: &Kit,
    engine: &Engine,
    base: &Built,
    folder: &Path,
    case: &Case,
) -> Result<String> {
    let folder = folder.join(format!("{}-{}", case.rule, case.check));
    let reference = make(engine, base, &folder, case)?;
    let results = folder.join("results");
    // Level 0 checks always run.
    let is_static = !kit.names()?.contains(&case.check.to_owned());
    let arguments: &[&str] = match (is_static, case.is_conformant || case.base != FAKE) {
        (true, _) => &["--level", "0"],
        (_, true) => &["--only", case.check, "--timeout", "120", "--link-members=1"],
        _ => &["--only", case.check, "--timeout", "25"],
    };
    let arguments: Vec<String> = arguments.iter().map(|&word| word.to_owned()).collect();
    let output = kit.command(&reference, &results, &arguments).output()?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    Ok(match (case.is_conformant, output.status.code()) {
        (true, Some(0)) => "passed, as it must".to_owned(),
        (true, _) => format!("FAILED, though nothing is broken: {stdout}"),
        (false, Some(1)) => read_verdict(&results, case.check)?,
        (false, _) => format!("MISSED: the kit ended with {}: {stdout}", output.status),
    })
}

/// Builds the image of a test case and returns its reference.
fn make(engine: &Engine, base: &Built, folder: &Path, case: &Case) -> Result<String> {
    let reference = format!("localhost/backlot/broken:{}-{}", case.rule, case.check);
    let user = if case.rule == "root" {
        "0"
    } else {
        "10001:10001"
    };
    let lines = match case.base {
        FAKE => case.lines.to_owned(),
        _ => format!(
            "RUN sed -i '{}' $(ls /db/lib/*.sh /db/lib/*.py 2>/dev/null) /db/verbs/*",
            case.lines
        ),
    };
    let text = format!(
        "FROM {}\nUSER 0\nENV FAKE_BREAKS={}\n{lines}\nUSER {user}\n",
        base.by_content(),
        case.rule,
    );
    fs::create_dir_all(folder)?;
    fs::write(folder.join("Containerfile"), text)?;
    let options = ["--quiet", "--network", "none", "--pull=never", "--tag"];
    let mut build = engine.command_with_policy(&[&["build"], &options[..], &[&reference]].concat());
    process::capture(build.arg(folder))?;
    Ok(reference)
}

/// Reads the conformance kit's `results.json` and describes whether `check` caught or missed the
/// violation.
fn read_verdict(results: &Path, check: &str) -> Result<String> {
    let found: Value = serde_json::from_slice(&fs::read(results.join("results.json"))?)?;
    let mut outcomes = found["outcomes"].as_array().into_iter().flatten();
    let outcome = outcomes.find(|outcome| outcome["check"] == check);
    let of = |field: &str| outcome.map_or("absent", |it| it[field].as_str().unwrap_or_default());
    let reason: String = of("reason").chars().take(120).collect();
    // A failed setup also counts as detection, because the run fails with the reason.
    Ok(match of("verdict") {
        "failed" => format!("caught: {reason}"),
        "notTested" => format!("caught before it: {reason}"),
        other => format!("MISSED: {other}"),
    })
}
