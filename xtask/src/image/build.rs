//! Builds one image, or finds that it is built.
//!
//! Invariant: an image is identified by the content hash of its folder; the same hash is never
//! built twice on one machine.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result};

pub use super::archive::Built;
use super::engine::Engine;
use super::source::{self, Source};
use super::store::Store;
use super::{archive, base, binaries, process};

/// Template that reads the engine version label of an image.
const VERSION_LABEL: &str = "{{ index .Labels \"dev.backlot.version\" }}";

/// Directory of locally added CAs on Debian. Installing `ca-certificates` adds them to the trust
/// store.
pub const LOCAL_CA_DIRECTORY: &str = "/usr/local/share/ca-certificates";

/// Podman 4.3 considers a stage unused if only a build argument names it, as `ENGINE_IMAGE` does.
pub const BUILD_ALL_STAGES: &str = "--skip-unused-stages=false";

/// Name of the lock on image layers. Builds hold it shared, and the removal of old layers holds it
/// exclusively.
const LAYERS_LOCK: &str = "layers";

/// Builds every image of the checkout.
///
/// # Errors
///
/// Fails if an input is missing or a build command fails.
pub fn build_all(store: &Store) -> Result<Vec<Built>> {
    let (sources, elsewhere): (Vec<_>, Vec<_>) = source::all(store)?
        .into_iter()
        .partition(|source| !source.needs_vendor());
    for source in elsewhere {
        eprintln!(
            "{}: left out, its server comes from a vendor's repository; `image build {0}` tries",
            source.name
        );
    }
    sources
        .iter()
        .map(|source| build_source(store, source))
        .collect()
}

/// Builds the image `name` or `name@version`, unless it is cached.
///
/// # Errors
///
/// Fails if an input is missing or a build command fails.
pub fn build(store: &Store, name: &str) -> Result<Built> {
    build_source(store, &source::find(store, name)?)
}

/// Builds an image, unless it is cached.
///
/// # Errors
///
/// Fails if an input is missing or a build command fails.
pub fn build_source(store: &Store, source: &Source) -> Result<Built> {
    let programs = binaries::build(&source.binaries)?;
    let hash = source.hash(&programs)?;
    let started = Instant::now();
    let (built, verb) = match archive::read(store, &source.name, &hash) {
        Some(built) => {
            archive::touch(&built)?;
            (built, "is built")
        }
        None => (build_new(store, source, &programs, &hash)?, "built"),
    };
    let seconds = started.elapsed().as_secs_f32();
    eprintln!(
        "{}: {verb} ({} MB, {seconds:.1} s) {}",
        source.name,
        built.bytes / 1_000_000,
        built.pinned()
    );
    Ok(built)
}

fn build_new(store: &Store, source: &Source, programs: &[PathBuf], hash: &str) -> Result<Built> {
    let _lock = store.lock(&format!("image-{}", source.name))?;
    // Another process may have built it while this one waited.
    if let Some(built) = archive::read(store, &source.name, hash) {
        return Ok(built);
    }
    let layers_in_use = store.lock_file(LAYERS_LOCK)?;
    layers_in_use.lock_shared()?;
    let engine = Engine::ready(store)?;
    for suite in source.suites()? {
        base::ensure(store, &engine, suite)?;
    }
    let repository = archive::repository(&source.name);
    let by_content = format!("{repository}:{hash}");
    let context = context(store, source, programs, hash)?;
    eprintln!("{}: building", source.name);
    let log = store.subfolder("log")?.join(format!("{}.log", source.name));
    let mut command = engine.build_command();
    // Builds trust the host's additional CAs, for example for a company package mirror.
    if Path::new(LOCAL_CA_DIRECTORY).is_dir() {
        command.args([
            "--volume",
            &format!("{LOCAL_CA_DIRECTORY}:{LOCAL_CA_DIRECTORY}:ro"),
        ]);
    }
    if !programs.is_empty() {
        command.arg(prebuilt_option(&context));
    }
    command
        .args(source.build_options())
        .args(source.version.as_ref().map(|_| BUILD_ALL_STAGES))
        .args(["--tag", &by_content, "--file"])
        .arg(context.join(source.containerfile()))
        .arg(&context);
    process::logged(&mut command, &log)
        .with_context(|| format!("cannot build the image {}", source.name))?;

    fs::remove_dir_all(&context)?;

    let label = engine.inspect(&by_content, VERSION_LABEL)?;
    let version = match (&source.version, &*label) {
        (Some(row), _) => row.version.clone(),
        (None, "" | "<no value>") => env!("CARGO_PKG_VERSION").to_owned(),
        (None, _) => label,
    };
    let reference = format!("{repository}:{version}");
    process::capture(&mut engine.command(&["tag", &by_content, &reference]))?;
    let digest = engine.inspect(&by_content, "{{ .Digest }}")?;

    let path = archive::path(store, &source.name, hash);
    let part = path.with_extension("part");
    if part.exists() {
        fs::remove_file(&part)?;
    }
    // Without compression, the archive has the same digest as the stored image and imports faster.
    let save = [
        "save",
        "--quiet",
        "--uncompressed",
        "--format",
        "oci-archive",
        "--output",
    ];
    process::capture(engine.command(&save).arg(&part).arg(&reference))?;
    let bytes = fs::metadata(&part)?.len();
    fs::rename(&part, &path).with_context(|| format!("cannot write {}", path.display()))?;

    let built = Built {
        name: source.name.clone(),
        version,
        reference,
        digest,
        hash: hash.to_owned(),
        archive: path,
        bytes,
    };
    archive::write(&built)?;
    drop(layers_in_use);
    remove_older(store, &engine, &repository, &built)?;
    Ok(built)
}

/// Removes earlier builds, except images that a container still uses.
fn remove_older(store: &Store, engine: &Engine, repository: &str, built: &Built) -> Result<()> {
    // A running build may use their layers. A later build removes them.
    let layers = store.lock_file(LAYERS_LOCK)?;
    if layers.try_lock().is_err() {
        return Ok(());
    }
    for old in archive::prune(store, built)? {
        engine
            .command(&["image", "rm", &format!("{repository}:{old}")])
            .output()?;
    }
    // Build stages have no name either. Without them, a one-line edit takes minutes to build.
    let unnamed = ["image", "prune", "--force", "--filter", "until=72h"];
    if let Err(error) = process::capture(&mut engine.command(&unnamed)) {
        eprintln!("earlier builds stay: {error:#}");
    }
    Ok(())
}

/// The build context: a copy of the folder with the workspace's programs in `bin/`.
fn context(store: &Store, source: &Source, programs: &[PathBuf], hash: &str) -> Result<PathBuf> {
    // An edit since hashing would cache the image under the wrong hash.
    let is_same = source.hash(programs)? == hash;
    anyhow::ensure!(is_same, "{} was edited meanwhile: try again", source.name);
    let context = store.subfolder(format!("context/{}-{hash}", source.name))?;
    source.stage(&context)?;
    stage_binaries(programs, &context)?;
    Ok(context)
}

/// Copies binaries to `bin/` of a build context.
///
/// # Errors
///
/// Fails if an input is missing or a build command fails.
pub fn stage_binaries(programs: &[PathBuf], context: &Path) -> Result<()> {
    for program in programs {
        let to = context
            .join("bin")
            .join(program.file_name().context("a program has a file name")?);
        copy(program, &to)?;
        // Symbols are half of an unoptimized binary, and every member pod copies the agent.
        process::capture(std::process::Command::new("strip").arg(&to))?;
        fs::set_permissions(&to, fs::Permissions::from_mode(0o755))?;
    }
    Ok(())
}

/// The build option that replaces a Containerfile's `binaries` stage with a staged context.
pub fn prebuilt_option(context: &Path) -> String {
    format!("--build-context=binaries={}", context.display())
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    if let Some(folder) = to.parent() {
        fs::create_dir_all(folder)?;
    }
    fs::copy(from, to)
        .with_context(|| format!("cannot copy {} to {}", from.display(), to.display()))
        .map(drop)
}
