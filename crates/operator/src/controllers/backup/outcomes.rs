//! Reports rejected API writes on the DatabaseBackup, DatabaseOperation or Database concerned.

use backlot_api::job::Task;
use backlot_api::{Database, DatabaseOperation};
use backlot_core::backup::mover::Work;
use backlot_core::backup::{BackupAction, archive_settings};
use backlot_core::health::Source;
use backlot_core::model::names;
use backlot_core::records::staging;
use backlot_kubeio::cache::Key;
use backlot_kubeio::writes::WriteOutcome;
use kube::ResourceExt as _;

use crate::runtime::context::Operator;
use crate::runtime::status;

/// The target Database of a restore, or `None` for any other DatabaseOperation.
pub(crate) fn restored(operation: &DatabaseOperation) -> Option<Key> {
    operation.spec.restore.as_ref().map(|_| Key {
        name: operation.spec.database_name.clone(),
        ..Key::of(operation)
    })
}

/// The backup and restore API writes that failed in one reconcile.
#[derive(Default)]
pub(crate) struct FailedActions(Vec<(BackupAction, WriteOutcome)>);

impl FailedActions {
    /// Adds a failed action.
    pub(crate) fn add(&mut self, action: &BackupAction, error: &anyhow::Error) {
        self.add_outcome(action.clone(), WriteOutcome::of_error(&**error));
    }

    /// Adds an action unless it has succeeded.
    pub(crate) fn add_outcome(&mut self, action: BackupAction, outcome: WriteOutcome) {
        if !matches!(outcome, WriteOutcome::Accepted) {
            self.0.push((action, outcome));
        }
    }

    /// Removes the failed API writes that `matches` selects and returns their combined outcome.
    fn take(&mut self, matches: impl Fn(&BackupAction) -> bool) -> WriteOutcome {
        let outcome = self.outcome(&matches);
        self.0.retain(|(action, _)| !matches(action));
        outcome
    }

    /// The combined outcome of the failed API writes that `matches` selects.
    pub(crate) fn outcome(&self, matches: impl Fn(&BackupAction) -> bool) -> WriteOutcome {
        let mut combined = WriteOutcome::default();
        for (_, outcome) in self.0.iter().filter(|(action, _)| matches(action)) {
            combined.merge(outcome.clone());
        }
        combined
    }

    /// Reports each failed API write on its DatabaseBackup or DatabaseOperation, or else on the
    /// Database. If `is_complete` is false, the reconcile skipped some writes, so previously
    /// reported rejections are not cleared.
    pub(crate) async fn report<A>(
        mut self,
        operator: &Operator<A>,
        key: &Key,
        is_complete: bool,
    ) -> kube::Result<()> {
        let (client, caches) = (&operator.client, &operator.caches);
        let mut take = |matches: &dyn Fn(&BackupAction) -> bool| match self.take(matches) {
            WriteOutcome::Accepted if !is_complete => WriteOutcome::Inconclusive,
            outcome => outcome,
        };
        let mut result = Ok(());
        for backup in caches.backups.group(key) {
            let outcome = take(&|action| match action {
                BackupAction::CreateVolumeSnapshot(snapshot) => {
                    snapshot.name_any() == backup.name_any()
                }
                BackupAction::MarkVolumeSnapshotCut(snapshot, _) => {
                    snapshot.name_any() == backup.name_any()
                }
                _ => is_for(action, backup.uid()),
            });
            result = result.and(status::report(client, &*backup, Source::Main, &outcome).await);
        }
        let mut restores = caches.operations.in_namespace(&key.namespace);
        restores.retain(|it| restored(it).as_ref() == Some(key));
        for restore in restores {
            let outcome = take(&|action| !restore.is_over() && is_for(action, restore.uid()));
            result = result.and(status::report(client, &*restore, Source::Main, &outcome).await);
        }
        if let Some(database) = caches.databases.get(key) {
            let outcome = take(&|_| true);
            result =
                result.and(status::report(client, &*database, Source::Backups, &outcome).await);
        }
        result
    }

    /// Reports the outcome of writes for log archivers on the Databases that they serve.
    pub(crate) async fn report_archivers<A>(&self, operator: &Operator<A>) -> kube::Result<()> {
        let mut result = Ok(());
        for database in operator.caches.databases.all() {
            let outcome = self.outcome(|action| is_for_archiver_of(action, &database));
            let reported = status::report(&operator.client, &*database, Source::Archive, &outcome);
            result = result.and(reported.await);
        }
        result
    }
}

/// Whether `action` is performed for the DatabaseBackup or DatabaseOperation with this UID: it
/// updates that object's status, starts its pod or creates its temporary Database.
fn is_for(action: &BackupAction, uid: Option<String>) -> bool {
    match action {
        BackupAction::UpdateBackupStatus(backup) => backup.uid() == uid,
        BackupAction::UpdateOperationStatus(operation) => operation.uid() == uid,
        BackupAction::CreateTemporaryDatabase(database) => {
            uid.is_some() && staging::operation(database) == uid.as_deref()
        }
        BackupAction::StartMover(mover) => uid.is_some_and(|uid| mover.job.ends_with(&uid)),
        _ => false,
    }
}

fn is_for_archiver_of(action: &BackupAction, database: &Database) -> bool {
    let Key { namespace, name } = Key::of(database);
    match action {
        BackupAction::StartMover(mover) if mover.namespace == namespace => {
            matches!(&mover.work, Work::Task(Task::Archive(all)) if all.iter().any(|it| it.name == name))
        }
        BackupAction::StopMover(pod) => archive_settings(database).is_some_and(|settings| {
            let owner = (namespace.as_str(), settings.store_name.as_str());
            names::parse_archiver(&pod.name_any()).is_some_and(|it| it.0 == owner)
        }),
        _ => false,
    }
}
