//! Prepares the built-in cluster for the demo.

use anyhow::Result;
use backlot_dev_cluster::{Layout, Options, check_requirements, prepare_programs, up};
use backlot_e2e::profile::Profile;

use super::target::{NAMESPACE, Target, recreate_namespace};
use crate::install::{self, Types};
use crate::{image, parallel};

/// Builds everything concurrently. The cluster starts afterwards, because even an idle one takes
/// CPU time from the compilers.
///
/// # Errors
///
/// Fails if the cluster setup, a build or the installation fails.
pub fn prepare(name: &str, profiles: &[Profile]) -> Result<Target> {
    let cluster = Layout::new(name)?;
    // Before any build starts or any package is installed.
    check_requirements()?;
    let options = Options {
        basic_storage: true,
        ..Options::default()
    };
    let store = image::Store::open()?;
    let (_, client_image) = std::thread::scope(|scope| {
        let programs = scope.spawn(|| prepare_programs(options));
        let images =
            install::deliver_with_client(profiles, |name| Ok(image::build(&store, name)?.pinned()));
        parallel::join(programs).and(images)
    })?;
    up(&cluster, options)?;
    install::install(&cluster, &Types::of(profiles))?;
    Ok(Target {
        kubectl: recreate_namespace(install::kubectl(&cluster, NAMESPACE))?,
        client_image,
        connect_command: format!("eval \"$(cargo xtask cluster env --name {name})\""),
        removal: format!("make clean-cluster BACKLOT_CLUSTER={name}"),
        _kubeconfig: None,
    })
}
