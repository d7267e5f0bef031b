//! Links whose ends both take writes.

use anyhow::Result;
use backlot_e2e::link::Link;
use backlot_e2e::link::Side::{Source, Target};
use backlot_standard::link::Family;

use crate::ends::{release, unlink};
use crate::scene::{apart, while_cut};

/// Nobody is told of the cut: the ends have to notice it.
pub fn source_outlasts_a_cut(link: &Link<'_>) -> Result<()> {
    apart(link, || {
        link.kubectl().run(&[
            "wait",
            "databaselink",
            &link.name,
            "--for=condition=Ready=False",
            "--timeout=3m",
        ])?;
        println!("{}", link.status()?["summary"]);
        // A guest need not serve without its source.
        if link.end(Target).profile.family() == Some(Family::Peer) {
            link.write(Target)?;
        }
        link.write(Source)
    })?;
    link.flows_from(Source)
}

/// The way out when the source's site is lost. When it is back, it is a Database of its own, too.
pub fn target_goes_on_alone(link: &Link<'_>) -> Result<()> {
    let (target, own) = (link.end(Target), link.unused());
    while_cut(link, || release(link, own))?;
    link.wait_says("Released:")?;
    unlink(link)?;
    link.write(Source)?;
    link.end(Source).verify(1, link.last())?;
    target.verify(own, own)
}
