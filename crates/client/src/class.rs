//! Reads a DatabaseClass, and what a namespace can use with it.

use backlot_api::{BackupStore, Database, DatabaseClass, DatabaseImage, Shared};
use backlot_core::backup::stores::StoreAccess;
use backlot_core::class::image_name_of;
use backlot_core::fleet::summary::class_version;
use backlot_kubeio::item::Item;
use backlot_standard::manifest::Manifest;
use k8s_openapi::api::core::v1::Namespace;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};

use crate::error::Error;

/// A DatabaseClass with the image manifest of one of its versions.
pub struct Class {
    /// The DatabaseClass.
    pub object: DatabaseClass,
    /// The manifest of the selected version.
    pub manifest: Shared<Manifest>,
}

impl Class {
    /// Reads the class `name` with the manifest of `version`, or else of its default version.
    ///
    /// # Errors
    ///
    /// Fails if the class or version is unknown, the image has not been inspected, or an API
    /// request fails.
    pub async fn read(client: &Client, name: &str, version: Option<&str>) -> Result<Self, Error> {
        Self::with_manifest(client, find(client, name).await?, version).await
    }

    /// Reads the class of a Database with the manifest of its version. Uses the default version if
    /// the class does not offer that version, so that the Database can still be repaired.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::read`].
    pub async fn of(client: &Client, database: &Database) -> Result<Self, Error> {
        let object = find(client, &database.spec.class_name).await?;
        let version = class_version(database).filter(|it| image_name(&object, it).is_some());
        Self::with_manifest(client, object, version).await
    }

    async fn with_manifest(
        client: &Client,
        object: DatabaseClass,
        version: Option<&str>,
    ) -> Result<Self, Error> {
        let version = version.or(object.spec.default_version().map(|it| &*it.version));
        let version = version.unwrap_or_default();
        let image = image_name(&object, version).ok_or_else(|| {
            let name = object.name_any();
            let offered: Vec<_> = object.spec.versions.iter().map(|it| &*it.version).collect();
            Error::Invalid(format!(
                "version {version} of DatabaseClass {name} is not offered, or its image has not \
                 been inspected yet. Offered versions: {}. To see which are usable, run: kubectl \
                 get databaseclass {name}",
                offered.join(", ")
            ))
        })?;
        let image = Api::<DatabaseImage>::all(client.clone())
            .get(&image)
            .await?;
        let manifest = image.spec.manifest;
        match manifest_problem(&image.spec.image, &manifest) {
            Some(problem) => Err(Error::Invalid(problem)),
            None => Ok(Self { object, manifest }),
        }
    }
}

/// Describes why the manifest of `image` must not be used. The operator has checked it, but the
/// hub does not trust a site, and a manifest without the standard's limits can cause endless work.
pub(crate) fn manifest_problem(image: &str, manifest: &Manifest) -> Option<String> {
    let problem = manifest.check().into_iter().next()?;
    Some(format!(
        "the manifest of image {image} is invalid: {problem}. Upgrade kubectl-backlot or the hub to \
         the operator's version. If the versions match, check the DatabaseImage"
    ))
}

/// Lists the DatabaseClasses.
///
/// # Errors
///
/// Fails if the API request fails.
pub async fn list(client: &Client) -> kube::Result<Vec<DatabaseClass>> {
    let api = Api::<Item<DatabaseClass>>::all(client.clone());
    let all = api.list(&ListParams::default()).await?;
    Ok(all.into_iter().filter_map(|it| it.0.ok()).collect())
}

async fn find(client: &Client, name: &str) -> Result<DatabaseClass, Error> {
    let all = list(client).await?;
    let names: Vec<_> = all.iter().map(ResourceExt::name_any).collect();
    let found = all.into_iter().find(|it| it.name_any() == name);
    found.ok_or_else(|| {
        Error::Invalid(format!(
            "DatabaseClass {name} not found. Available classes: {}",
            names.join(", ")
        ))
    })
}

fn image_name(class: &DatabaseClass, version: &str) -> Option<String> {
    let mut inspected = class.status.iter().flat_map(|status| &status.versions);
    image_name_of(inspected.find(|it| it.version == version)?)
}

/// Lists the BackupStores that `namespace` may use, in name order. A caller that cannot read the
/// namespace gets only the stores that select it by name, or select all namespaces.
///
/// # Errors
///
/// Fails if an API request fails for another reason than a missing permission.
pub async fn backup_stores(
    client: &Client,
    namespace: &str,
) -> kube::Result<Vec<Shared<BackupStore>>> {
    let api = Api::<Item<BackupStore>>::all(client.clone());
    let all = if_permitted(api.list(&ListParams::default()).await)?;
    let readable = all.into_iter().flatten().filter_map(|it| it.0.ok());
    let stores: Vec<_> = readable.map(Shared::from).collect();
    let object = Api::<Namespace>::all(client.clone()).get(namespace).await;
    let by_name = [("kubernetes.io/metadata.name".into(), namespace.into())];
    let labels = if_permitted(object)?.map_or(by_name.into(), |it| it.labels().clone());
    let access = StoreAccess {
        stores: &stores,
        namespace,
        uid: "",
        labels: &labels,
    };
    Ok(access.offered().cloned().collect())
}

fn if_permitted<T>(result: kube::Result<T>) -> kube::Result<Option<T>> {
    match result {
        Err(kube::Error::Api(status)) if status.is_forbidden() => Ok(None),
        other => other.map(Some),
    }
}
