//! `backlot fleet`: lists Databases across Kubernetes clusters through the hub, and controls
//! rollouts and replication links.

use anyhow::{Result, bail, ensure};
use backlot_api::DatabaseRollout;
use backlot_api::fleet::{FleetDatabase, FleetSite, FleetUsage};
use backlot_core::fleet::query::{Filter, Version};
use backlot_core::fleet::rollout::{RolloutCommand, is_finished};
use backlot_core::fleet::{columns, usage};
use clap::{Args, Subcommand};
use http::StatusCode;
use jiff::Timestamp;
use kube::api::{ObjectList, Patch, PatchParams};
use kube::client::Body;
use kube::{Api, Client, Resource, ResourceExt as _};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::cluster::POLL_INTERVAL;
use crate::link;
use crate::progress::ProgressPrinter;
use crate::table::{Output, table};

/// Arguments of `backlot fleet`.
#[derive(Args, Debug)]
pub struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    query: Query,
    /// Only show this namespace. Defaults to all namespaces.
    #[arg(long, short, global = true)]
    namespace: Option<String>,
    #[command(flatten)]
    output: Output,
}

#[derive(Args, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
struct Query {
    /// Only show Databases at this site.
    #[arg(long)]
    site: Option<String>,
    /// Only show Databases of this class.
    #[arg(long)]
    class: Option<String>,
    /// Only show Databases with an engine version older than this.
    #[arg(long, value_name = "VERSION")]
    below: Option<Version>,
    /// Only show Databases without a successful restore verification in the last eight days.
    #[arg(long)]
    unverified: bool,
    /// Only show Databases whose members span fewer than two zones.
    #[arg(long)]
    one_zone: bool,
    /// Only show Databases that do not run the version their class recommends.
    #[arg(long)]
    behind: bool,
    /// Only show Databases that are neither ready nor stopped.
    #[arg(long)]
    not_ready: bool,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the Kubernetes clusters (sites) in the fleet, and show why any are unreachable.
    Sites,
    /// Show the resources that each namespace reserves now, or its usage in a month.
    Usage {
        /// Month to show the usage for: `last`, `this`, or a value such as 2026-11.
        #[arg(long, value_parser = month)]
        month: Option<String>,
    },
    /// Show a replication link between two Databases, or switch over to the other Database.
    Link {
        /// Name of the DatabaseLink.
        name: String,
        #[command(subcommand)]
        subcommand: Option<link::LinkSubcommand>,
    },
    /// Show the progress of a DatabaseRollout, or control it.
    Rollout {
        /// Name of the DatabaseRollout.
        name: String,
        #[command(subcommand)]
        subcommand: Option<RolloutSubcommand>,
    },
}

#[derive(Debug, Subcommand)]
enum RolloutSubcommand {
    /// Wait until the rollout is complete. Fails if it halts.
    Wait,
    /// Pause the rollout, so that no further Databases are updated.
    Pause,
    /// Resume a paused rollout.
    Resume,
    /// Continue the rollout from the canary Databases to the remaining Databases.
    Promote,
    /// Retry the Databases whose update failed or was refused.
    Retry,
    /// Revert the rollout's changes to the Databases.
    Rollback,
    /// Exclude a site, namespace or Database from the rollout.
    Skip {
        /// Site, namespace or Database to exclude, as SITE, SITE/NAMESPACE or SITE/NAMESPACE/NAME.
        place: String,
    },
}

/// Runs `backlot fleet`.
///
/// # Errors
///
/// Fails if the arguments conflict, the hub is unavailable, or the requested action fails.
pub async fn run(client: Client, arguments: Arguments) -> Result<()> {
    let Arguments {
        command,
        query,
        namespace,
        output,
    } = arguments;
    let namespace = namespace.as_deref();
    let filters = query.filters();
    let now = Timestamp::now();
    ensure!(
        command.is_none() || filters.is_empty(),
        "filters only apply to the list of Databases and cannot be combined with a subcommand. Remove the filter or the subcommand"
    );
    match command {
        None => {
            let mut all = list::<FleetDatabase>(&client, namespace).await?;
            warn_of_unknown_names(&filters, &all, now);
            let count = all.len();
            all.retain(|it| filters.iter().all(|filter| filter.matches(it, now)));
            all.sort_by_cached_key(FleetDatabase::address);
            let rows = all
                .iter()
                .map(|it| (it.address().to_string(), columns::database(it, now)));
            let footer = format!("{} of {count} databases\n", all.len());
            output.print(&all, |_| {
                named_table("Database", columns::DATABASE, rows) + &footer
            })
        }
        Some(Command::Sites) => {
            let all = list::<FleetSite>(&client, None).await?;
            let rows = all.iter().map(|it| (it.name_any(), columns::site(it, now)));
            output.print(&all, |_| named_table("Site", columns::SITE, rows))
        }
        Some(Command::Usage { month: None }) => {
            let all = list::<FleetDatabase>(&client, namespace).await?;
            output.print(&all, |_| {
                table(columns::FOOTPRINT, columns::footprints(&all))
            })
        }
        Some(Command::Usage { month: Some(month) }) => {
            let mut all = list::<FleetUsage>(&client, namespace).await?;
            all.retain(|it| it.spec.month == month);
            ensure!(
                !all.is_empty(),
                "the hub has no usage records for {month} that you have access to"
            );
            let team = |it: &FleetUsage| {
                format!("{}/{}", it.spec.site, it.namespace().unwrap_or_default())
            };
            let rows = all.iter().map(|it| (team(it), columns::usage(it)));
            output.print(&all, |_| named_table(&month, columns::USAGE, rows))
        }
        Some(Command::Link { name, subcommand }) => {
            link::run(&Api::all(client), &name, subcommand, output).await
        }
        Some(Command::Rollout { name, subcommand }) => {
            ensure!(
                namespace.is_none(),
                "a DatabaseRollout is cluster-scoped. Omit -n"
            );
            rollout(&Api::all(client), &name, subcommand, output).await
        }
    }
}

impl Query {
    fn filters(self) -> Vec<Filter> {
        let all = [
            self.site.map(Filter::Site),
            self.class.map(Filter::Class),
            self.below.map(Filter::Below),
            self.unverified.then_some(Filter::Unverified),
            self.one_zone.then_some(Filter::OneZone),
            self.behind.then_some(Filter::Behind),
            self.not_ready.then_some(Filter::NotReady),
        ];
        all.into_iter().flatten().collect()
    }
}

/// Warns about site and class filters that match nothing, so that the empty result of a typo is not
/// mistaken for a healthy fleet.
fn warn_of_unknown_names(filters: &[Filter], all: &[FleetDatabase], now: Timestamp) {
    for filter in filters {
        if let Filter::Site(name) | Filter::Class(name) = filter
            && !all.iter().any(|it| filter.matches(it, now))
        {
            eprintln!(
                "warning: no Database that you have access to matches the site or class {name}"
            );
        }
    }
}

fn month(text: &str) -> Result<String> {
    match text {
        "this" => Ok(usage::month(Timestamp::now())),
        "last" => Ok(usage::last_month(Timestamp::now())),
        _ if format!("{text}-01").parse::<jiff::civil::Date>().is_ok() => Ok(text.to_owned()),
        _ => bail!("the month must be `last`, `this`, or a value such as 2026-11"),
    }
}

fn named_table<const N: usize>(
    first: &str,
    head: [&str; N],
    rows: impl Iterator<Item = (String, [String; N])>,
) -> String {
    table(
        [&[first], &head[..]].concat(),
        rows.map(|(name, row)| [&[name], &row[..]].concat()),
    )
}

/// Lists objects and prints the response's warnings, which name unreachable sites. `Api::list`
/// would discard the warnings.
async fn list<K: Resource<DynamicType = ()> + Clone + DeserializeOwned>(
    client: &Client,
    namespace: Option<&str>,
) -> Result<Vec<K>> {
    let request = http::Request::get(K::url_path(&(), namespace)).body(Body::empty())?;
    let (head, body) = client.send(request).await?.into_parts();
    for warning in head.headers.get_all(http::header::WARNING) {
        eprintln!(
            "warning: {}",
            warning.to_str()?.split('"').nth(1).unwrap_or_default()
        );
    }
    let body = body.collect_bytes().await?;
    match head.status {
        StatusCode::OK => Ok(serde_json::from_slice::<ObjectList<K>>(&body)?.items),
        StatusCode::NOT_FOUND => bail!(
            "this cluster has no hub for fleet management. Select the hub cluster with --context, or set hub.enabled=true in the Helm chart"
        ),
        StatusCode::SERVICE_UNAVAILABLE => {
            bail!(
                "the hub is unavailable. Check its pods; the databases keep running without \
                 the hub"
            )
        }
        code => {
            let status: Value = serde_json::from_slice(&body).unwrap_or_default();
            bail!("{}", status["message"].as_str().unwrap_or(code.as_str()))
        }
    }
}

async fn rollout(
    api: &Api<DatabaseRollout>,
    name: &str,
    subcommand: Option<RolloutSubcommand>,
    output: Output,
) -> Result<()> {
    let rollout = api.get(name).await?;
    let order = match subcommand {
        None => return output.print(&rollout, |_| text(&rollout)),
        Some(RolloutSubcommand::Wait) => return wait(api, name).await,
        Some(RolloutSubcommand::Pause) => RolloutCommand::Pause,
        Some(RolloutSubcommand::Resume) => RolloutCommand::Resume,
        Some(RolloutSubcommand::Promote) => RolloutCommand::Promote,
        Some(RolloutSubcommand::Retry) => RolloutCommand::Retry,
        Some(RolloutSubcommand::Rollback) => RolloutCommand::Rollback,
        Some(RolloutSubcommand::Skip { place }) => RolloutCommand::Skip { place },
    };
    ensure!(
        order == RolloutCommand::Rollback || !is_finished(&rollout),
        "DatabaseRollout {name} is complete and can only be rolled back. To make further changes, create another DatabaseRollout"
    );
    if let Some(why) = order.validation_error(&rollout) {
        bail!(why);
    }
    api.patch(
        name,
        &PatchParams::default(),
        &Patch::Merge(order.patch(&rollout)),
    )
    .await?;
    println!("Rollout updated. To follow it, run: kubectl backlot fleet rollout {name} wait");
    Ok(())
}

fn text(rollout: &DatabaseRollout) -> String {
    let Some(status) = rollout
        .status
        .as_ref()
        .filter(|it| !it.conditions.is_empty())
    else {
        return "The hub has not processed this DatabaseRollout yet.\n".to_owned();
    };
    let rows = columns::targets(rollout)
        .into_iter()
        .map(|(it, row)| (it.address.to_string(), row));
    let rows = named_table("Database", columns::TARGET, rows);
    format!(
        "{}   {} done   {}\n\n{rows}",
        rollout.name_any(),
        status.progress,
        status.summary
    )
}

async fn wait(api: &Api<DatabaseRollout>, name: &str) -> Result<()> {
    let mut progress = ProgressPrinter::default();
    loop {
        let rollout = api.get(name).await?;
        let status = rollout.status.clone().unwrap_or_default();
        let is_observed = status
            .conditions
            .iter()
            .any(|it| it.observed_generation == rollout.metadata.generation);
        if is_observed || is_finished(&rollout) {
            ensure!(!status.is("Halted"), status.summary);
            progress.print(format!("{} {}", status.progress, status.summary));
            if status.is("Complete") {
                return Ok(());
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
