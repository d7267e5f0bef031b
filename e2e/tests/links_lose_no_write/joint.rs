//! Stretch and peer links, in which both sides accept writes.

use anyhow::Result;
use backlot_e2e::link::Link;
use backlot_e2e::link::Side::{Source, Target};
use backlot_standard::link::Topology;

use crate::ends::{release, unlink};
use crate::fixture::{while_sites_partitioned, while_source_isolated};

/// Checks that the source Database stays writable during a network partition between the sites, and
/// that replication resumes afterwards. Both sides must detect the partition themselves.
pub fn source_outlasts_a_cut(link: &Link<'_>) -> Result<()> {
    while_sites_partitioned(link, || {
        link.kubectl().run(&[
            "wait",
            "databaselink",
            &link.name,
            "--for=condition=Ready=False",
            "--timeout=3m",
        ])?;
        println!("{}", link.status()?["summary"]);
        // A stretch member is not required to serve without its source.
        if link.end(Target).profile.family() == Some(Topology::Peer) {
            link.write(Target)?;
        }
        link.write(Source)
    })?;
    link.wait_for_replication(Source)
}

/// Promotes the target after the loss of the source site. The source returns as an independent
/// Database.
pub fn target_is_promoted_without_source(link: &Link<'_>) -> Result<()> {
    let (target, own) = (link.end(Target), link.unused());
    while_source_isolated(link, || release(link, own))?;
    link.wait_for_message("Released:")?;
    unlink(link)?;
    link.write(Source)?;
    link.end(Source).verify(1, link.last())?;
    target.verify(own, own)
}
