//! A standalone binary that is equivalent to `cargo xtask cluster`.

use backlot_dev_cluster::{Arguments, run};
use clap::Parser as _;

fn main() -> anyhow::Result<()> {
    run(Arguments::parse())
}
