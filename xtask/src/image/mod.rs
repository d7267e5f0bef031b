//! Container images on a machine without a container engine and without a registry.
//!
//! Every image is an ordinary Containerfile, so the same folders build anywhere. Here they are
//! built by podman in a store of the project's own under the cache, on a Debian base made from
//! packages. The machine's own engine configuration is never touched, and locks keep several
//! checkouts on one machine apart.

mod archive;
mod base;
mod binaries;
mod build;
mod conform;
mod conform_selftest;
mod engine;
mod lint;
mod list;
mod load;
mod outdated;
mod portability;
mod source;
mod store;
mod user_engine;

use backlot_dev_cluster::{packages, process};
use clap::Subcommand;

pub use binaries::{build_with as build_binaries, profile as cargo_profile, use_release_profile};
pub use build::{build, build_all};
pub use load::load;
pub use source::find as find_source;
pub use store::Store;
pub use user_engine::{UserEngine, native_platform};

/// Builds an image, and runs a command in it to its end, without a network.
///
/// # Errors
///
/// Fails if the build or command fails.
pub fn run_once(
    store: &Store,
    name: &str,
    options: &[&str],
    command: &[&str],
) -> anyhow::Result<()> {
    let (engine, built) = (engine::Engine::ready(store)?, build(store, name)?);
    engine.give(&built)?;
    let mut run = std::process::Command::new(store.path("engine/podman"));
    run.args(["run", "--rm", "--network", "none"]).args(options);
    process::capture(run.arg(built.by_content()).args(command)).map(drop)
}

/// Image commands.
#[derive(Subcommand)]
pub enum Command {
    /// Build images unless they are cached, and print their digests.
    Build {
        /// Folder names: `images/NAME`, `dev/images/NAME`, or `operator`; `NAME@VERSION` selects
        /// a version from the folder's versions.yaml.
        #[arg(required_unless_present = "all")]
        names: Vec<String>,
        /// Build every image of the checkout.
        #[arg(long)]
        all: bool,
    },
    /// Show every image of the checkout with its reference pinned by digest.
    List {
        /// Print JSON, for scripts.
        #[arg(long)]
        json: bool,
    },
    /// Build images, load them into every node of a local cluster, and print them pinned by digest.
    Load {
        /// Folder names, as for `build`.
        #[arg(required = true)]
        names: Vec<String>,
        /// Name of the local cluster.
        #[arg(long, default_value = "dev")]
        cluster: String,
    },
    /// Build images and run test/extra with a few fast conformance checks. Needs no Kubernetes.
    Test {
        /// Folder names, as for `build`.
        #[arg(required = true)]
        names: Vec<String>,
    },
    /// Build images and run the conformance kit on them.
    Conform {
        /// Folder names, as for `build`.
        #[arg(required = true)]
        names: Vec<String>,
        /// Arguments of `backlot-image conform`, after `--`.
        #[arg(last = true)]
        arguments: Vec<String>,
    },
    /// Check the formatting of the images' Python and shell scripts.
    Lint {
        /// Reformat the scripts.
        #[arg(long)]
        fix: bool,
    },
    /// Check that a plain `podman build` compiles a working operator image. This is a full
    /// compilation.
    CheckPlainBuild,
    /// Cross-compile the operator image's binaries for arm64 and start them under qemu-user. This
    /// is a full compilation.
    CheckArm64,
    /// Write the Debian base (base.tar) and the operator's binaries (bin/), for builds in another
    /// container engine.
    ExportInputs {
        /// An existing folder.
        folder: std::path::PathBuf,
    },
    /// Show newer patch releases of the images' pinned dependencies.
    Outdated,
    /// Test the conformance kit: images that break one rule each, and the check that must catch it.
    ConformSelftest {
        /// Names of rules or checks; all when absent.
        names: Vec<String>,
    },
    /// Run the container engine on the project's own store, for instance `cargo xtask image engine
    /// images`.
    Engine {
        /// Arguments of the engine.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
}

/// Runs one of the image commands.
///
/// # Errors
///
/// Fails if the build or command fails.
pub fn run(command: Command) -> anyhow::Result<()> {
    let store = Store::open()?;
    match command {
        Command::Build { all: true, .. } => build_all(&store).map(drop),
        Command::Build { names, all: false } => {
            crate::parallel::map(&names, |name| build(&store, name)).map(drop)
        }
        Command::List { json } => list::list(&store, json),
        Command::Load { names, cluster } => names.iter().try_for_each(|name| {
            load(&store, &cluster, name).map(|built| println!("{}", built.pinned()))
        }),
        Command::Test { names } => conform::conform(&store, &names, &conform::quick()),
        Command::Conform { names, arguments } => conform::conform(&store, &names, &arguments),
        Command::Lint { fix } => lint::lint(&store, fix),
        Command::CheckPlainBuild => portability::check_plain_build(&store),
        Command::CheckArm64 => portability::check_arm64(&store),
        Command::ExportInputs { folder } => portability::export_inputs(&store, &folder),
        Command::Outdated => outdated::outdated(&store),
        Command::ConformSelftest { names } => conform_selftest::selftest(&store, &names),
        Command::Engine { arguments } => engine::Engine::ready(&store)?.interactive(&arguments),
    }
}
