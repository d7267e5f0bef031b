//! The definition of a change to an existing Database, and the state from which it is derived.

use backlot_api::{BackupStore, DatabaseBackup, DatabaseOperation, Shared};
use backlot_client::class::{Class, backup_stores};
use backlot_client::manifests;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::dialog::{Form, REQUEST_ID};
use super::proposal::{Proposal, Write};
use crate::backend::Purpose;
use crate::caller::Caller;
use crate::failure::Failure;
use crate::html::fields::FormValues;
use crate::html::layout::path;
use crate::loaded_database::LoadedDatabase;

/// Something that a user can do with a Database.
pub struct Change {
    /// The last segment of the change's URL.
    pub path: &'static str,
    pub label: &'static str,
    pub purpose: Purpose,
    /// Whether the change is possible in the Database's state.
    pub applies: fn(&LoadedDatabase) -> bool,
    /// Builds the form, given the values of the request.
    pub form: fn(&Context, &FormValues) -> Result<Form, Failure>,
    pub propose: fn(&Context, &FormValues) -> Result<Proposal, Failure>,
}

/// The `form` of a change that has no parameters.
#[expect(clippy::unnecessary_wraps, reason = "the signature of `Change::form`")]
pub fn no_form(_: &Context, _: &FormValues) -> Result<Form, Failure> {
    Ok(Form::default())
}

/// Whether the members of the Database are supposed to run.
pub fn is_running(loaded: &LoadedDatabase) -> bool {
    !loaded.database.spec.stopped && loaded.database.metadata.deletion_timestamp.is_none()
}

/// A Database and its related objects. A failure to read one of them affects only the changes that
/// need it, so a Database with a broken class can still be deleted.
pub struct Context {
    pub loaded: LoadedDatabase,
    /// Whether the backend allows the purpose `Administer`.
    pub may_administer: bool,
    class: Result<Class, Failure>,
    backups: Result<Vec<DatabaseBackup>, Failure>,
    operations: Result<Vec<DatabaseOperation>, Failure>,
    stores: Result<Vec<Shared<BackupStore>>, Failure>,
}

impl Context {
    pub async fn load(caller: &Caller, loaded: LoadedDatabase) -> Self {
        let (class, backups, operations, stores) = tokio::join!(
            Class::of(&loaded.client, &loaded.database),
            loaded.backups(),
            loaded.operations(),
            backup_stores(&loaded.client, &loaded.at.namespace),
        );
        Self {
            may_administer: caller.client(Purpose::Administer, &loaded.at).await.is_ok(),
            class: class.map_err(Failure::from),
            stores: stores.map_err(Failure::from),
            loaded,
            backups,
            operations,
        }
    }

    pub fn class(&self) -> Result<&Class, Failure> {
        self.class.as_ref().map_err(Failure::clone)
    }

    pub fn backups(&self) -> Result<&[DatabaseBackup], Failure> {
        self.backups.as_deref().map_err(Failure::clone)
    }

    pub fn operations(&self) -> Result<&[DatabaseOperation], Failure> {
        self.operations.as_deref().map_err(Failure::clone)
    }

    pub fn stores(&self) -> Result<&[Shared<BackupStore>], Failure> {
        self.stores.as_deref().map_err(Failure::clone)
    }

    /// Identifies the Database, its spec and its data. A change is applied only to the revision for
    /// which its form was shown.
    pub fn revision(&self) -> String {
        let LoadedDatabase {
            database, status, ..
        } = &self.loaded;
        format!(
            "{}/{}/{}",
            database.uid().unwrap_or_default(),
            database.metadata.generation.unwrap_or_default(),
            status.cluster_uid.as_deref().unwrap_or_default()
        )
    }

    /// Proposes a write, after which the user returns to the Database's page.
    pub fn propose(&self, write: Write) -> Proposal {
        Proposal::new(write, path(&self.loaded.at))
    }

    /// Proposes a merge patch of the Database.
    pub fn patch(&self, patch: Value) -> Proposal {
        let current = json!(self.loaded.database);
        self.propose(Write::Patch { current, patch })
    }

    /// Proposes a DatabaseOperation or DatabaseBackup. Its name is fixed when the form is shown, so
    /// submitting the form twice creates it once.
    pub fn request(
        &self,
        kind: &str,
        verb: &str,
        values: &FormValues,
        mut spec: Value,
    ) -> Proposal {
        let at = &self.loaded.at;
        spec["databaseName"] = json!(at.name);
        let name = format!("{}-{verb}-{}", at.name, values.get(REQUEST_ID));
        self.propose(Write::Create(manifests::object(
            kind,
            &at.namespace,
            &name,
            spec,
        )))
    }
}
