//! `backlot`: the command line. It parses what was typed, resolves what is meant, and runs it.

mod acts;
mod adopt;
mod backups;
mod cluster;
mod connect;
mod dashboard;
mod explain;
mod fleet;
mod kubectl;
mod link;
mod look;
mod plan;
mod platform;
mod report;
mod restore_log;
mod status;
mod table;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, CommandFactory as _, Parser, Subcommand};
use clap_complete::Shell;
use kube::Client;
use serde_json::{Value, json};

use crate::cluster::{Named, Way};
use crate::kubectl::Kubectl;

/// One Kubernetes operator for every database.
#[derive(Parser)]
#[command(name = "backlot", version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

/// Arguments of a command that needs a cluster.
#[derive(Args)]
struct On<T: Args> {
    #[command(flatten)]
    what: T,
    #[command(flatten)]
    way: Way,
}

impl<T: Args> On<T> {
    fn run<F: Future<Output = Result<()>>>(self, work: impl FnOnce(Client, T) -> F) -> ExitCode {
        self.run_with(|client, _, what| work(client, what))
    }

    fn run_with<F: Future<Output = Result<()>>>(
        self,
        work: impl FnOnce(Client, Kubectl, T) -> F,
    ) -> ExitCode {
        self.way
            .run(|client, kubectl| work(client, kubectl, self.what))
    }
}

impl On<Named> {
    fn operate(self, act: Value) -> ExitCode {
        self.run(|client, named| acts::operate(client, named, act))
    }
}

#[derive(Subcommand)]
enum Command {
    /// Show a Database: its members, what goes on, and what it waits for.
    Status(On<look::Look>),
    /// Show what an edit will do, before it is made: who restarts or moves, in which order, and what is refused.
    Plan(On<plan::PlanArguments>),
    /// Show the plan, then apply the file unless it would be refused.
    Apply(On<plan::ApplyArguments>),
    /// Let a plan begin that waits for a person, and wait for its end.
    Approve {
        #[command(flatten)]
        on: On<Named>,
        /// Its hash, as plan and status show it.
        hash: String,
    },
    /// List the settings of a type: values, defaults, and whether members restart for them.
    Explain(On<explain::Question>),
    /// Ask about the Databases of all sites, and steer rollouts. Your context must be the hub's cluster.
    Fleet(On<fleet::Arguments>),
    /// Print a Grafana dashboard for the Databases of a type.
    Dashboard(On<explain::Class>),
    /// Wait until a Database is as its spec says: ready with nothing in progress, or stopped.
    Wait(On<Named>),
    /// Give every member a new pod, one at a time.
    Restart(On<Named>),
    /// Have another member lead, without the loss of a write.
    Switchover {
        #[command(flatten)]
        on: On<Named>,
        /// Who is to lead; the follower with the most data when absent.
        #[arg(long)]
        to: Option<String>,
    },
    /// Have a new member with new volumes take the place of one.
    Rebuild {
        #[command(flatten)]
        on: On<Named>,
        /// The member, e.g. orders-1.
        member: String,
    },
    /// Run a task of the type, as explain lists them.
    Maintain {
        #[command(flatten)]
        on: On<Named>,
        /// Name of the task.
        task: String,
    },
    /// Begin nothing more for a Database's Operations.
    Cancel {
        #[command(flatten)]
        on: On<Named>,
        /// Only this one.
        operation: Option<String>,
    },
    /// Open the engine's own shell, as the application, in a pod that goes with it.
    Connect(On<connect::Arguments>),
    /// Print the logs of all members, or of one.
    Logs(On<look::Logs>),
    /// Print what has happened to a Database and its members.
    Events(On<look::Look>),
    /// Show what members use of CPU, memory and volumes.
    Top(On<look::Look>),
    /// Print a script that completes commands and options in a shell.
    Completion {
        /// The shell.
        shell: Shell,
    },
    /// Stop all members. Volumes and credentials stay.
    Stop(On<Named>),
    /// Start a Database that is stopped.
    Start(On<Named>),
    /// Recreate the claims and the Secret of a Database from its retained volumes, for example after its namespace
    /// was deleted. For administrators: it patches the volumes.
    Adopt(On<adopt::Arguments>),
    /// Back up a Database now, and wait until that is complete.
    Backup(On<backups::Order>),
    /// List what a BackupStore has, also of Databases and namespaces that are gone. For administrators: it runs a
    /// pod in the operator's namespace.
    Backups(On<backups::Question>),
    /// Download one archived log segment without Kubernetes, for use as an engine's restore command.
    RestoreLog(restore_log::Arguments),
}

fn main() -> ExitCode {
    if let Err(error) = backlot_kubeio::proxy::normalize_environment() {
        eprintln!("warning: cannot remove the empty entries of NO_PROXY: {error}");
    }
    match Arguments::parse().command {
        Command::Adopt(on) => on.run_with(adopt::adopt),
        Command::RestoreLog(arguments) => restore_log::run(&arguments),
        Command::Backup(on) => on.run(backups::order),
        Command::Backups(on) => on.run(backups::list),
        Command::Completion { shell } => {
            clap_complete::generate(
                shell,
                &mut Arguments::command(),
                "backlot",
                &mut std::io::stdout(),
            );
            ExitCode::SUCCESS
        }
        Command::Status(on) => on.run_with(status::print),
        Command::Plan(on) => on.run_with(plan::print),
        Command::Apply(on) => on.run_with(plan::apply),
        Command::Connect(mut on) => {
            // It removes its pod also then.
            let limit = on.way.take_limit();
            on.run_with(|client, kubectl, what| connect::connect(client, kubectl, what, limit))
        }
        Command::Logs(on) => on.run_with(look::logs),
        Command::Top(on) => on.run_with(look::top),
        Command::Events(on) => on.run(look::events),
        Command::Approve { on, hash } => on.run(|it, named| plan::approve(it, named, hash)),
        Command::Cancel { on, operation } => on.run(|it, named| acts::cancel(it, named, operation)),
        Command::Rebuild { on, member } => on.operate(json!({"rebuild": {"member": member}})),
        Command::Maintain { on, task } => on.operate(json!({"maintain": {"task": task}})),
        Command::Fleet(on) => on.run(fleet::run),
        Command::Explain(on) => on.run(explain::print),
        Command::Dashboard(on) => on.run(dashboard::print),
        Command::Wait(on) => on.run(acts::wait),
        Command::Restart(on) => on.operate(json!({"restart": {}})),
        Command::Switchover { on, to } => on.operate(json!({"switchover": {"to": to}})),
        Command::Stop(on) => on.run(|it, named| acts::set_stopped(it, named, true)),
        Command::Start(on) => on.run(|it, named| acts::set_stopped(it, named, false)),
    }
}
