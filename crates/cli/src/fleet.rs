//! `backlot fleet`: questions to the hub's view, and orders to its rollouts and links.

use anyhow::{Result, bail, ensure};
use backlot_api::DatabaseRollout;
use backlot_api::fleet::{FleetDatabase, FleetSite, FleetUsage};
use backlot_core::fleet::query::{Filter, Version};
use backlot_core::fleet::rollout::{Order, is_over};
use backlot_core::fleet::{columns, usage};
use clap::{Args, Subcommand};
use http::StatusCode;
use jiff::Timestamp;
use kube::api::{ObjectList, Patch, PatchParams};
use kube::client::Body;
use kube::{Api, Client, Resource, ResourceExt as _};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::cluster::{LOOK, News};
use crate::link;
use crate::table::{Output, table};

/// Arguments of `backlot fleet`.
#[derive(Args, Debug)]
pub struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    query: Query,
    /// Only this namespace; all when absent.
    #[arg(long, short, global = true)]
    namespace: Option<String>,
    #[command(flatten)]
    output: Output,
}

#[derive(Args, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
struct Query {
    /// Only Databases of this site.
    #[arg(long)]
    site: Option<String>,
    /// Only those of this class.
    #[arg(long)]
    class: Option<String>,
    /// Only those that run an engine version before this one.
    #[arg(long, value_name = "VERSION")]
    below: Option<Version>,
    /// Only those of which no backup was restored and found sound in the last eight days.
    #[arg(long)]
    unverified: bool,
    /// Only those whose members are not in two zones.
    #[arg(long)]
    one_zone: bool,
    /// Only those that do not run what their class recommends.
    #[arg(long)]
    behind: bool,
    /// Only those that are neither ready nor stopped.
    #[arg(long)]
    not_ready: bool,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the sites, and why one is away.
    Sites,
    /// Show what each namespace reserves now, or has in a month.
    Usage {
        /// `last`, `this`, or e.g. 2026-11.
        #[arg(long, value_parser = month)]
        month: Option<String>,
    },
    /// Show a link between two Databases, or switch it over.
    Link {
        /// Its name, as in kubectl get dblink.
        name: String,
        #[command(subcommand)]
        verb: Option<link::Verb>,
    },
    /// Show what is left of a DatabaseRollout and what holds it up, or steer it.
    Rollout {
        /// Its name, as in kubectl get dbrollout.
        name: String,
        #[command(subcommand)]
        verb: Option<Verb>,
    },
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Wait until it is complete; fails when it halts.
    Wait,
    /// Edit no further spec.
    Pause,
    /// Go on after a pause.
    Resume,
    /// Let the others follow the canaries.
    Promote,
    /// Try those again that have failed or were refused.
    Retry,
    /// Give the Databases back what they had.
    Rollback,
    /// Leave something as it is.
    Skip {
        /// SITE, SITE/NAMESPACE or SITE/NAMESPACE/NAME.
        place: String,
    },
}

/// Runs it.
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
        "only the list of Databases takes filters"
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
            let sum = format!("{} of {count} databases\n", all.len());
            output.print(&all, |_| {
                named_table("Database", columns::DATABASE, rows) + &sum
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
                "the hub has counted nothing in {month} that you may see"
            );
            let team = |it: &FleetUsage| {
                format!("{}/{}", it.spec.site, it.namespace().unwrap_or_default())
            };
            let rows = all.iter().map(|it| (team(it), columns::usage(it)));
            output.print(&all, |_| named_table(&month, columns::USAGE, rows))
        }
        Some(Command::Link { name, verb }) => {
            link::run(&Api::all(client), &name, verb, output).await
        }
        Some(Command::Rollout { name, verb }) => {
            ensure!(
                namespace.is_none(),
                "a DatabaseRollout belongs to no namespace; leave -n out"
            );
            rollout(&Api::all(client), &name, verb, output).await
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

/// Or a typing mistake would read as "all is well".
fn warn_of_unknown_names(filters: &[Filter], all: &[FleetDatabase], now: Timestamp) {
    for filter in filters {
        if let Filter::Site(name) | Filter::Class(name) = filter
            && !all.iter().any(|it| filter.matches(it, now))
        {
            eprintln!("warning: no database that you see has the site or class {name}");
        }
    }
}

fn month(text: &str) -> Result<String> {
    match text {
        "this" => Ok(usage::month(Timestamp::now())),
        "last" => Ok(usage::last_month(Timestamp::now())),
        _ if format!("{text}-01").parse::<jiff::civil::Date>().is_ok() => Ok(text.to_owned()),
        _ => bail!("use last, this, or e.g. 2026-11"),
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

/// Lists, and prints the warnings that come with it, which `Api::list` drops: they name the sites that are away.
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
            "this cluster has no hub; choose another --context, or set the chart's hub.enabled"
        ),
        StatusCode::SERVICE_UNAVAILABLE => {
            bail!("the hub does not answer; all sites go on without it")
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
    verb: Option<Verb>,
    output: Output,
) -> Result<()> {
    let rollout = api.get(name).await?;
    let order = match verb {
        None => return output.print(&rollout, |_| text(&rollout)),
        Some(Verb::Wait) => return wait(api, name).await,
        Some(Verb::Pause) => Order::Pause,
        Some(Verb::Resume) => Order::Resume,
        Some(Verb::Promote) => Order::Promote,
        Some(Verb::Retry) => Order::Retry,
        Some(Verb::Rollback) => Order::Rollback,
        Some(Verb::Skip { place }) => Order::Skip { place },
    };
    ensure!(
        order == Order::Rollback || !is_over(&rollout),
        "{name} is complete; create another DatabaseRollout"
    );
    if let Some(why) = order.objection(&rollout) {
        bail!(why);
    }
    api.patch(
        name,
        &PatchParams::default(),
        &Patch::Merge(order.patch(&rollout)),
    )
    .await?;
    println!("ordered; to follow it: kubectl backlot fleet rollout {name} wait");
    Ok(())
}

fn text(rollout: &DatabaseRollout) -> String {
    let Some(status) = rollout
        .status
        .as_ref()
        .filter(|it| !it.conditions.is_empty())
    else {
        return "No hub has looked at it yet.\n".to_owned();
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
    let mut news = News::default();
    loop {
        let rollout = api.get(name).await?;
        let status = rollout.status.clone().unwrap_or_default();
        let is_judged = status
            .conditions
            .iter()
            .any(|it| it.observed_generation == rollout.metadata.generation);
        if is_judged || is_over(&rollout) {
            ensure!(!status.is("Halted"), status.summary);
            news.tell(format!("{} {}", status.progress, status.summary));
            if status.is("Complete") {
                return Ok(());
            }
        }
        tokio::time::sleep(LOOK).await;
    }
}
