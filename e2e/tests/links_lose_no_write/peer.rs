//! Peer links, in which both sides accept writes.

use anyhow::Result;
use backlot_e2e::link::Link;
use backlot_e2e::link::Side::{Source, Target};

use crate::ends::{release, unlink};
use crate::fixture::{while_sites_partitioned, while_source_isolated};

/// Checks that both Databases stay writable during a network partition between the sites, and
/// that replication resumes afterwards. Both sides must detect the partition themselves.
pub fn both_sides_outlast_a_cut(link: &Link<'_>) -> Result<()> {
    while_sites_partitioned(link, || {
        link.kubectl().run(&[
            "wait",
            "databaselink",
            &link.name,
            "--for=condition=Ready=False",
            "--timeout=3m",
        ])?;
        println!("{}", link.status()?["summary"]);
        link.write(Target)?;
        link.write(Source)
    })?;
    link.wait_for_replication(Source)
}

/// Removes the target from the link after the loss of the source site. The source returns as an
/// independent Database.
pub fn target_leaves_without_source(link: &Link<'_>) -> Result<()> {
    let (target, own) = (link.end(Target), link.unused());
    while_source_isolated(link, || release(link, own))?;
    link.wait_for_message("Released:")?;
    unlink(link)?;
    link.write(Source)?;
    link.end(Source).verify(1, link.last())?;
    target.verify(own, own)
}
