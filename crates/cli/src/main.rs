//! `backlot`: the command-line client, also installed as the plugin `kubectl-backlot`.

// First, because its macros apply only to the modules that follow.
#[macro_use]
mod terminal;

mod adopt;
mod backups;
mod cluster;
mod connect;
mod create;
mod dashboard;
mod diagnostics;
mod explain;
mod fleet;
mod import;
mod kubectl;
mod kubectl_flags;
mod link;
mod operations;
mod plan;
mod plan_text;
mod platform;
mod progress;
mod redact;
#[cfg(test)]
mod reference_tests;
mod report;
mod restore;
mod restore_log;
mod status;
mod table;
mod ui;

use std::process::ExitCode;

use clap::{CommandFactory as _, Parser, Subcommand};
use clap_complete::Shell;
use serde_json::{Value, json};

use crate::cluster::{ClusterOptions, DatabaseRef};

/// One Kubernetes operator for all your databases.
#[derive(Parser)]
#[command(name = "backlot", version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    options: ClusterOptions,
}

#[derive(Subcommand)]
enum Command {
    /// Open the console in a browser, with your own credentials. It runs on this machine.
    Ui(ui::Arguments),
    /// Create a Database from a size preset, with backups if a BackupStore is available.
    Create(create::Arguments),
    /// Show the members, operations and conditions of a Database.
    Status(diagnostics::ShowArguments),
    /// Preview a Database change: whether it is allowed, and which members restart or move.
    Plan(plan::PlanArguments),
    /// Preview the changes in a file of Database manifests, and apply them if they are allowed.
    Apply(plan::ApplyArguments),
    /// Approve the pending change plan of a Database and wait for it to complete.
    Approve {
        #[command(flatten)]
        database_ref: DatabaseRef,
        /// Hash of the change plan to approve, as shown by the `plan` and `status` commands.
        hash: String,
    },
    /// Describe a DatabaseClass: its settings, upgrade paths, maintenance tasks, grants and object
    /// types.
    Explain(explain::QueryArguments),
    /// Manage Databases, rollouts and replication links across clusters. Run it against the hub
    /// cluster.
    Fleet(fleet::Arguments),
    /// Print a Grafana dashboard for all Databases of one engine.
    Dashboard(explain::Class),
    /// Wait until a Database matches its spec: ready with no change in progress, or stopped.
    Wait(DatabaseRef),
    /// Perform a rolling restart of a Database, replacing one pod at a time.
    Restart {
        #[command(flatten)]
        database_ref: DatabaseRef,
        /// Proceed although the leader change loses data that the engine has not replicated.
        #[arg(long)]
        accept_data_loss: bool,
    },
    /// Make another member the leader of a Database, without losing writes.
    Switchover {
        #[command(flatten)]
        database_ref: DatabaseRef,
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
        database_ref: DatabaseRef,
        /// Name of the member to replace, for example orders-1.
        member: String,
    },
    /// Run a maintenance task on a Database. Use `explain` to list the available tasks.
    Maintain {
        #[command(flatten)]
        database_ref: DatabaseRef,
        /// Name of the maintenance task to run.
        task: String,
    },
    /// Cancel the unfinished operations of a Database. Running steps are not interrupted, and
    /// in-place restores are not cancelled.
    Cancel {
        #[command(flatten)]
        database_ref: DatabaseRef,
        /// Name of the DatabaseOperation to cancel. Defaults to all unfinished operations.
        operation: Option<String>,
    },
    /// Open the database's command-line client in a temporary pod, with the application's
    /// credentials.
    Connect(connect::Arguments),
    /// Print the logs of one or all members of a Database.
    Logs(diagnostics::Logs),
    /// Print the events of a Database and its members.
    Events(diagnostics::ShowArguments),
    /// Show the CPU, memory and volume usage of each member.
    Top(diagnostics::ShowArguments),
    /// Print a shell completion script.
    Completion {
        /// Shell for which to print the completion script.
        shell: Shell,
    },
    /// Stop all members of a Database. Volumes and credentials are kept.
    Stop(DatabaseRef),
    /// Start a Database that is stopped.
    Start(DatabaseRef),
    /// Recreate the PersistentVolumeClaims and the Secret of a Database from its retained volumes,
    /// for example after its namespace was deleted. Requires permission to patch PersistentVolumes.
    Adopt(adopt::Arguments),
    /// Move the data of an existing server into a Database that has `spec.importFrom`.
    Import(import::Arguments),
    /// Back up a Database now and wait for the backup to complete.
    Backup(backups::BackupArguments),
    /// Restore a backup or a point in time into a new Database (a clone), or in place.
    Restore(restore::Arguments),
    /// Write a support bundle about a Database, with passwords redacted.
    Report(report::Arguments),
    /// List the backups in a BackupStore, including those of deleted Databases and namespaces.
    /// Requires permission to run a pod in the operator's namespace.
    Backups(backups::QueryArguments),
    /// Download one archived log segment without Kubernetes, for use as an engine's restore
    /// command.
    RestoreLog(restore_log::Arguments),
}

fn main() -> ExitCode {
    if let Err(error) = backlot_kubeio::proxy::normalize_environment() {
        eprintln!("warning: cannot remove the empty entries of NO_PROXY: {error}");
    }
    let Arguments {
        command,
        mut options,
    } = Arguments::parse();
    match command {
        Command::Completion { shell } => {
            // The generator panics if it cannot write, for example to a closed pipe.
            let mut script = vec![];
            clap_complete::generate(shell, &mut Arguments::command(), "backlot", &mut script);
            print!("{}", String::from_utf8_lossy(&script));
            ExitCode::SUCCESS
        }
        Command::RestoreLog(arguments) => restore_log::run(&arguments),
        Command::Connect(arguments) => {
            // `connect` enforces the timeout itself, so that it can still delete its pod.
            let timeout = options.take_timeout();
            options.run(|client, kubectl| connect::connect(client, kubectl, arguments, timeout))
        }
        Command::Adopt(it) => options.run(|client, kubectl| adopt::adopt(client, kubectl, it)),
        Command::Apply(it) => options.run(|client, kubectl| plan::apply(client, kubectl, it)),
        Command::Logs(it) => options.run(|client, kubectl| diagnostics::logs(client, kubectl, it)),
        Command::Plan(it) => options.run(|client, kubectl| plan::print(client, kubectl, it)),
        Command::Backup(it) => options.run(|client, _| backups::create(client, it)),
        Command::Backups(it) => options.run(|client, _| backups::list(client, it)),
        Command::Create(it) => options.run(|client, _| create::run(client, it)),
        Command::Dashboard(it) => options.run(|client, _| dashboard::print(client, it)),
        Command::Events(it) => options.run(|client, _| diagnostics::events(client, it)),
        Command::Explain(it) => options.run(|client, _| explain::print(client, it)),
        Command::Fleet(it) => options.run(|client, _| fleet::run(client, it)),
        Command::Import(it) => options.run(|client, _| import::run(client, it)),
        Command::Report(it) => options.run(|client, _| report::run(client, it)),
        Command::Restore(it) => options.run(|client, _| restore::run(client, it)),
        Command::Start(it) => options.run(|client, _| operations::set_stopped(client, it, false)),
        Command::Status(it) => options.run(|client, _| status::print(client, it)),
        Command::Stop(it) => options.run(|client, _| operations::set_stopped(client, it, true)),
        Command::Top(it) => options.run(|client, _| diagnostics::top(client, it)),
        Command::Ui(it) => options.run(|client, _| ui::run(client, it)),
        Command::Wait(it) => options.run(|client, _| operations::wait(client, it)),
        Command::Approve { database_ref, hash } => {
            options.run(|client, _| plan::approve(client, database_ref, hash))
        }
        Command::Cancel {
            database_ref,
            operation,
        } => options.run(|client, _| operations::cancel(client, database_ref, operation)),
        Command::Rebuild {
            database_ref,
            member,
        } => operate(
            options,
            database_ref,
            json!({"rebuild": {"member": member}}),
        ),
        Command::Maintain { database_ref, task } => {
            operate(options, database_ref, json!({"maintain": {"task": task}}))
        }
        Command::Restart {
            database_ref,
            accept_data_loss,
        } => {
            let spec = json!({"restart": {"acceptDataLoss": accept_data_loss}});
            operate(options, database_ref, spec)
        }
        Command::Switchover {
            database_ref,
            to,
            accept_data_loss,
        } => {
            let spec = json!({"switchover": {"to": to, "acceptDataLoss": accept_data_loss}});
            operate(options, database_ref, spec)
        }
    }
}

fn operate(options: ClusterOptions, database_ref: DatabaseRef, spec: Value) -> ExitCode {
    options.run(|client, _| operations::operate(client, database_ref, spec))
}
