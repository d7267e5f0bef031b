//! Attributes each write for backups and restores to the object that reports its rejection.

use backlot_api::job::Task;
use backlot_api::{Database, DatabaseOperation};
use backlot_core::backup::mover::Work;
use backlot_core::backup::{Act, wants_archive};
use backlot_core::health::Source;
use backlot_core::model::names;
use backlot_core::records::staging;
use backlot_kubeio::cache::Key;
use backlot_kubeio::writes::WriteOutcome;
use kube::ResourceExt as _;

use crate::runtime::context::Operator;
use crate::runtime::status;

/// The Database that an Operation restores, if it does.
pub(crate) fn restored(operation: &DatabaseOperation) -> Option<Key> {
    operation.spec.restore.as_ref().map(|_| Key {
        name: operation.spec.database_name.clone(),
        ..Key::of(operation)
    })
}

/// The acts of one reconcile that failed.
#[derive(Default)]
pub(crate) struct FailedActs(Vec<(Act, WriteOutcome)>);

impl FailedActs {
    /// Adds a failed act.
    pub(crate) fn add(&mut self, act: &Act, error: &anyhow::Error) {
        self.0.push((act.clone(), WriteOutcome::of_error(&**error)));
    }

    /// Removes the matching acts and returns their combined outcome.
    fn take(&mut self, matches: impl Fn(&Act) -> bool) -> WriteOutcome {
        let outcome = self.outcome(&matches);
        self.0.retain(|(act, _)| !matches(act));
        outcome
    }

    /// The combined outcome of the matching acts.
    pub(crate) fn outcome(&self, matches: impl Fn(&Act) -> bool) -> WriteOutcome {
        let mut combined = WriteOutcome::default();
        for (_, outcome) in self.0.iter().filter(|(act, _)| matches(act)) {
            combined.merge(outcome.clone());
        }
        combined
    }

    /// Reports on the DatabaseBackups and restore Operations of a Database, and the rest on the Database.
    ///
    /// Unless the step `is_complete`, some writes were not attempted and no rejection is cleared.
    pub(crate) async fn report<A>(
        mut self,
        operator: &Operator<A>,
        key: &Key,
        is_complete: bool,
    ) -> kube::Result<()> {
        let (client, caches) = (&operator.client, &operator.caches);
        let mut take = |matches: &dyn Fn(&Act) -> bool| match self.take(matches) {
            WriteOutcome::Accepted if !is_complete => WriteOutcome::Inconclusive,
            outcome => outcome,
        };
        let mut result = Ok(());
        for backup in caches.backups.group(key) {
            let outcome = take(&|act| match act {
                Act::Snapshot(snapshot) => snapshot.name_any() == backup.name_any(),
                Act::Approve(snapshot, _) => snapshot.name_any() == backup.name_any(),
                _ => is_for(act, backup.uid()),
            });
            result = result.and(status::report(client, &*backup, Source::Main, &outcome).await);
        }
        let mut restores = caches.operations.in_namespace(&key.namespace);
        restores.retain(|it| restored(it).as_ref() == Some(key));
        for restore in restores {
            let outcome = take(&|act| !restore.is_over() && is_for(act, restore.uid()));
            result = result.and(status::report(client, &*restore, Source::Main, &outcome).await);
        }
        if let Some(database) = caches.databases.get(key) {
            let outcome = take(&|_| true);
            result =
                result.and(status::report(client, &*database, Source::Backups, &outcome).await);
        }
        result
    }

    /// Reports on every Database the writes for the archiver of its log.
    pub(crate) async fn report_archivers<A>(&self, operator: &Operator<A>) -> kube::Result<()> {
        let mut result = Ok(());
        for database in operator.caches.databases.all() {
            let outcome = self.outcome(|act| is_for_archiver_of(act, &database));
            let reported = status::report(&operator.client, &*database, Source::Archive, &outcome);
            result = result.and(reported.await);
        }
        result
    }
}

/// Whether an act writes the status, or starts the mover, of the object with this UID.
fn is_for(act: &Act, uid: Option<String>) -> bool {
    match act {
        Act::Record(backup) => backup.uid() == uid,
        Act::Answer(operation) => operation.uid() == uid,
        Act::Try(database) => uid.is_some() && staging::operation(database) == uid.as_deref(),
        Act::Start(mover) => uid.is_some_and(|uid| mover.job.ends_with(&uid)),
        _ => false,
    }
}

fn is_for_archiver_of(act: &Act, database: &Database) -> bool {
    let Key { namespace, name } = Key::of(database);
    match act {
        Act::Start(mover) if mover.namespace == namespace => {
            matches!(&mover.work, Work::Task(Task::Archive(all)) if all.iter().any(|it| it.name == name))
        }
        Act::Stop(pod) => wants_archive(database)
            .is_some_and(|it| pod.name_any() == names::archiver(&namespace, &it.store_name)),
        _ => false,
    }
}
