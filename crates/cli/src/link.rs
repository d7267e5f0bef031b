//! `backlot fleet link`: shows a DatabaseLink, or patches its spec to switch over or reseed.

use anyhow::{Context as _, Result, bail, ensure};
use backlot_api::Reason;
use backlot_api::link::{DataLossConfirmation, DatabaseLink, DatabaseLinkStatus, Side, Topology};
use clap::Subcommand;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};

use crate::cluster::POLL_INTERVAL;
use crate::progress::ProgressPrinter;
use crate::table::{Output, table};

/// Subcommands of `backlot fleet link`.
#[derive(Debug, Subcommand)]
pub enum LinkSubcommand {
    /// Move writes to the other Database of a DatabaseLink, without losing data.
    Switchover {
        /// Database that will accept writes: the name of its site, `source` or `target`.
        to: String,
        /// Force a failover, losing unreplicated writes. Pass the token from `fleet link NAME`.
        #[arg(long, value_name = "TOKEN")]
        force: Option<String>,
    },
    /// Delete all data of the mirror, and replace it with a copy of the writer's data.
    Reseed {
        /// Token that confirms the data loss, as shown by `fleet link NAME`.
        token: String,
    },
}

/// Reasons of the Ready condition that clear without intervention.
const TRANSIENT_REASONS: [Reason; 7] = [
    Reason::CatchingUp,
    Reason::Connecting,
    Reason::Lagging,
    Reason::MembersNotReady,
    Reason::Seeding,
    Reason::SwitchingOver,
    Reason::WaitingForSite,
];

const PENDING_SWITCHOVER_HINT: &str = "A requested switchover stays pending and starts as soon as possible. To cancel it, switch over to the Database that currently accepts writes.";

/// Shows a DatabaseLink, or runs `subcommand` on it and waits for the result.
///
/// # Errors
///
/// Fails if the request is invalid, the link reports a lasting problem, or an API request fails.
pub async fn run(
    api: &Api<DatabaseLink>,
    name: &str,
    subcommand: Option<LinkSubcommand>,
    output: Output,
) -> Result<()> {
    let link = api.get(name).await?;
    let status = link.status.as_ref().context(
        "the hub has not processed this DatabaseLink yet. Check that the hub is running in the current cluster",
    )?;
    let Some(subcommand) = subcommand else {
        return output.print(&link, |_| text(&link, status));
    };
    let patch =
        json!({"metadata": {"uid": link.uid()}, "spec": spec_patch(&link, status, &subcommand)?});
    // The hub only retries an abandoned switchover after a spec change.
    let is_abandoned = status.abandoned_generation == link.metadata.generation;
    if let Some(decision) = status.decision.as_ref().filter(|_| is_abandoned) {
        let reset_writer = Patch::Merge(json!({"spec": {"writer": decision.writer}}));
        api.patch(name, &PatchParams::default(), &reset_writer)
            .await?;
    }
    let edited = api
        .patch(name, &PatchParams::default(), &Patch::Merge(patch))
        .await?;
    let is_forced = matches!(
        subcommand,
        LinkSubcommand::Switchover { force: Some(_), .. }
    );
    let mut progress = ProgressPrinter::default();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let status = api
            .get(name)
            .await?
            .status
            .filter(|it| it.observed_generation >= edited.metadata.generation);
        let Some(status) = status else {
            progress.print("DatabaseLink updated; waiting for the hub".to_owned());
            continue;
        };
        let reason = status
            .condition("Ready")
            .map_or(Reason::Unrecognized, Reason::of);
        let is_done = reason
            == if is_forced {
                Reason::NeedsReseed
            } else {
                Reason::Replicating
            };
        if !is_done && !TRANSIENT_REASONS.contains(&reason) {
            match subcommand {
                LinkSubcommand::Switchover { .. } => {
                    bail!("{}\n{PENDING_SWITCHOVER_HINT}", status.summary)
                }
                LinkSubcommand::Reseed { .. } => bail!(status.summary),
            }
        }
        progress.print(status.summary);
        if is_done {
            return Ok(());
        }
    }
}

fn spec_patch(
    link: &DatabaseLink,
    status: &DatabaseLinkStatus,
    subcommand: &LinkSubcommand,
) -> Result<Value> {
    ensure!(
        link.spec.topology == Topology::Mirror,
        "cannot switch over or reseed: both Databases of a Peer link accept writes"
    );
    let (token, spec) = match subcommand {
        LinkSubcommand::Reseed { token } => (
            Some(token),
            json!({"reseed": DataLossConfirmation::accept(token), "forceFailover": null}),
        ),
        LinkSubcommand::Switchover { to, force } => {
            let is_named = |side: &Side| {
                link.spec.at(*side).site == *to || format!("{side:?}").eq_ignore_ascii_case(to)
            };
            let [side] = Side::BOTH.into_iter().filter(is_named).collect::<Vec<_>>()[..] else {
                bail!(
                    "cannot identify the Database to switch over to: specify the new writer as source ({}) or target ({})",
                    link.spec.source,
                    link.spec.target
                );
            };
            (
                force.as_ref(),
                json!({"writer": side, "forceFailover": force.as_deref().map(DataLossConfirmation::accept), "reseed": null}),
            )
        }
    };
    let name = link.name_any();
    ensure!(
        token.is_none_or(|it| *it == status.confirmation_token),
        "the confirmation token is wrong or has expired. To see the current one, run: kubectl backlot fleet link {name}"
    );
    Ok(spec)
}

fn text(link: &DatabaseLink, status: &DatabaseLinkStatus) -> String {
    let writer = status
        .decision
        .as_ref()
        .map_or(link.spec.writer, |it| it.writer);
    let risk = status
        .condition("SplitBrainRisk")
        .filter(|it| it.status == "True");
    let (first, second) = match link.spec.topology {
        Topology::Mirror => ("Writer", "Mirror"),
        Topology::Peer => ("Peer", "Peer"),
    };
    let rows = [
        Some((first, link.spec.at(writer).to_string())),
        Some((second, link.spec.at(writer.other()).to_string())),
        Some(("Status", status.summary.clone())),
        risk.map(|it| ("Warning", it.message.clone())),
        Some(("Lag", status.lag.clone().unwrap_or_default().to_string())),
        (link.spec.topology == Topology::Mirror)
            .then(|| ("Confirmation token", status.confirmation_token.clone())),
    ];
    table(
        ["Link", " "],
        rows.into_iter()
            .flatten()
            .map(|(key, value)| [key.to_owned(), value]),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn planned_switchover_clears_old_token() {
        let at = |site| json!({"site": site, "namespace": "shop", "name": "orders"});
        let spec = json!({"source": at("east"), "target": at("west"), "forceFailover": DataLossConfirmation::accept("now")});
        let link = DatabaseLink::new("geo", serde_json::from_value(spec).unwrap());
        let status = DatabaseLinkStatus {
            confirmation_token: "now".to_owned(),
            ..DatabaseLinkStatus::default()
        };
        let switch = |to: &str, force: Option<&str>| {
            spec_patch(
                &link,
                &status,
                &LinkSubcommand::Switchover {
                    to: to.to_owned(),
                    force: force.map(str::to_owned),
                },
            )
            .ok()
        };
        assert_eq!(
            switch("west", None),
            Some(json!({"writer": "Target", "forceFailover": null, "reseed": null}))
        );
        assert_eq!(
            switch("source", Some("now")).unwrap()["forceFailover"],
            json!({"confirmationToken": "now", "acceptDataLoss": true})
        );
        assert_eq!(
            [switch("north", None), switch("west", Some("then"))],
            [None, None]
        );
    }
}
