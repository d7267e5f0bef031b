//! `backlot`: the command-line client, also installed as the plugin `kubectl-backlot`.

mod adopt;
mod backups;
mod cluster;
mod connect;
mod dashboard;
mod diagnostics;
mod explain;
mod fleet;
mod import;
mod kubectl;
mod link;
mod operations;
mod plan;
mod platform;
#[cfg(test)]
mod reference_tests;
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

use crate::cluster::{ClusterOptions, DatabaseRef};
use crate::kubectl::Kubectl;

/// One Kubernetes operator for all your databases.
#[derive(Parser)]
#[command(name = "backlot", version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

/// Arguments of a command that needs a cluster.
#[derive(Args)]
struct ClusterCommand<T: Args> {
    #[command(flatten)]
    arguments: T,
    #[command(flatten)]
    options: ClusterOptions,
}

impl<T: Args> ClusterCommand<T> {
    fn run<F: Future<Output = Result<()>>>(self, work: impl FnOnce(Client, T) -> F) -> ExitCode {
        self.run_with(|client, _, arguments| work(client, arguments))
    }

    fn run_with<F: Future<Output = Result<()>>>(
        self,
        work: impl FnOnce(Client, Kubectl, T) -> F,
    ) -> ExitCode {
        self.options
            .run(|client, kubectl| work(client, kubectl, self.arguments))
    }
}

impl ClusterCommand<DatabaseRef> {
    fn operate(self, spec: Value) -> ExitCode {
        self.run(|client, database_ref| operations::operate(client, database_ref, spec))
    }
}

#[derive(Subcommand)]
enum Command {
    /// Show the members, operations and conditions of a Database.
    Status(ClusterCommand<diagnostics::ShowArguments>),
    /// Preview a Database change: whether it is allowed, and which members restart or move.
    Plan(ClusterCommand<plan::PlanArguments>),
    /// Preview the changes in a file of Database manifests, and apply them if they are allowed.
    Apply(ClusterCommand<plan::ApplyArguments>),
    /// Approve the pending change plan of a Database and wait for it to complete.
    Approve {
        #[command(flatten)]
        common: ClusterCommand<DatabaseRef>,
        /// Hash of the change plan to approve, as shown by the `plan` and `status` commands.
        hash: String,
    },
    /// List the settings of a DatabaseClass, with allowed values, defaults and restart
    /// requirements.
    Explain(ClusterCommand<explain::QueryArguments>),
    /// Manage Databases, rollouts and replication links across clusters. Run it against the hub
    /// cluster.
    Fleet(ClusterCommand<fleet::Arguments>),
    /// Print a Grafana dashboard for all Databases of one database type.
    Dashboard(ClusterCommand<explain::Class>),
    /// Wait until a Database matches its spec: ready with no change in progress, or stopped.
    Wait(ClusterCommand<DatabaseRef>),
    /// Perform a rolling restart of a Database, replacing one pod at a time.
    Restart {
        #[command(flatten)]
        common: ClusterCommand<DatabaseRef>,
        /// Proceed although the leader change loses data that the engine has not replicated.
        #[arg(long)]
        accept_data_loss: bool,
    },
    /// Make another member the leader of a Database, without losing writes.
    Switchover {
        #[command(flatten)]
        common: ClusterCommand<DatabaseRef>,
        /// Member to promote to leader. Defaults to the most up-to-date follower.
        #[arg(long)]
        to: Option<String>,
        /// Proceed although the leader change loses data that the engine has not replicated.
        #[arg(long)]
        accept_data_loss: bool,
    },
    /// Replace a member with a new member that has new volumes.
    Rebuild {
        #[command(flatten)]
        common: ClusterCommand<DatabaseRef>,
        /// Name of the member to replace, for example orders-1.
        member: String,
    },
    /// Run a maintenance task on a Database. Use `explain` to list the available tasks.
    Maintain {
        #[command(flatten)]
        common: ClusterCommand<DatabaseRef>,
        /// Name of the maintenance task to run.
        task: String,
    },
    /// Cancel the unfinished operations of a Database. Running steps are not interrupted.
    Cancel {
        #[command(flatten)]
        common: ClusterCommand<DatabaseRef>,
        /// Name of the DatabaseOperation to cancel. Defaults to all unfinished operations.
        operation: Option<String>,
    },
    /// Open the database's command-line client in a temporary pod, with the application's
    /// credentials.
    Connect(ClusterCommand<connect::Arguments>),
    /// Print the logs of one or all members of a Database.
    Logs(ClusterCommand<diagnostics::Logs>),
    /// Print the events of a Database and its members.
    Events(ClusterCommand<diagnostics::ShowArguments>),
    /// Show the CPU, memory and volume usage of each member.
    Top(ClusterCommand<diagnostics::ShowArguments>),
    /// Print a shell completion script.
    Completion {
        /// Shell for which to print the completion script.
        shell: Shell,
    },
    /// Stop all members of a Database. Volumes and credentials are kept.
    Stop(ClusterCommand<DatabaseRef>),
    /// Start a Database that is stopped.
    Start(ClusterCommand<DatabaseRef>),
    /// Recreate the PersistentVolumeClaims and the Secret of a Database from its retained volumes,
    /// for example after its namespace was deleted. Requires permission to patch PersistentVolumes.
    Adopt(ClusterCommand<adopt::Arguments>),
    /// Move the data of an existing server into a Database that has `spec.importFrom`.
    Import(ClusterCommand<import::Arguments>),
    /// Back up a Database now and wait for the backup to complete.
    Backup(ClusterCommand<backups::BackupArguments>),
    /// List the backups in a BackupStore, including those of deleted Databases and namespaces.
    /// Requires permission to run a pod in the operator's namespace.
    Backups(ClusterCommand<backups::QueryArguments>),
    /// Download one archived log segment without Kubernetes, for use as an engine's restore
    /// command.
    RestoreLog(restore_log::Arguments),
}

fn main() -> ExitCode {
    if let Err(error) = backlot_kubeio::proxy::normalize_environment() {
        eprintln!("warning: cannot remove the empty entries of NO_PROXY: {error}");
    }
    match Arguments::parse().command {
        Command::Adopt(common) => common.run_with(adopt::adopt),
        Command::RestoreLog(arguments) => restore_log::run(&arguments),
        Command::Backup(common) => common.run(backups::create),
        Command::Backups(common) => common.run(backups::list),
        Command::Completion { shell } => {
            clap_complete::generate(
                shell,
                &mut Arguments::command(),
                "backlot",
                &mut std::io::stdout(),
            );
            ExitCode::SUCCESS
        }
        Command::Status(common) => common.run_with(status::print),
        Command::Plan(common) => common.run_with(plan::print),
        Command::Apply(common) => common.run_with(plan::apply),
        Command::Connect(mut common) => {
            // `connect` enforces the timeout itself, so that it can still delete its pod.
            let timeout = common.options.take_timeout();
            common.run_with(|client, kubectl, arguments| {
                connect::connect(client, kubectl, arguments, timeout)
            })
        }
        Command::Logs(common) => common.run_with(diagnostics::logs),
        Command::Top(common) => common.run_with(diagnostics::top),
        Command::Events(common) => common.run(diagnostics::events),
        Command::Approve { common, hash } => {
            common.run(|it, database_ref| plan::approve(it, database_ref, hash))
        }
        Command::Cancel { common, operation } => {
            common.run(|it, database_ref| operations::cancel(it, database_ref, operation))
        }
        Command::Rebuild { common, member } => {
            common.operate(json!({"rebuild": {"member": member}}))
        }
        Command::Maintain { common, task } => common.operate(json!({"maintain": {"task": task}})),
        Command::Import(common) => common.run(import::run),
        Command::Fleet(common) => common.run(fleet::run),
        Command::Explain(common) => common.run(explain::print),
        Command::Dashboard(common) => common.run(dashboard::print),
        Command::Wait(common) => common.run(operations::wait),
        Command::Restart {
            common,
            accept_data_loss,
        } => common.operate(json!({"restart": {"acceptDataLoss": accept_data_loss}})),
        Command::Switchover {
            common,
            to,
            accept_data_loss,
        } => common.operate(json!({"switchover": {"to": to, "acceptDataLoss": accept_data_loss}})),
        Command::Stop(common) => {
            common.run(|it, database_ref| operations::set_stopped(it, database_ref, true))
        }
        Command::Start(common) => {
            common.run(|it, database_ref| operations::set_stopped(it, database_ref, false))
        }
    }
}
