//! `backlot adopt`: recreates the claims and the Secret of a Database from its retained volumes.
//!
//! Invariants: the command is idempotent. It never binds a volume that another claim uses, and only
//! replaces a Secret that is an older copy from the same cluster.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, bail, ensure};
use backlot_api::{Database, DatabaseImage, DatabaseImageSpec, labels};
use backlot_core::class;
use backlot_core::model::names;
use backlot_core::model::platform::Platform;
use backlot_core::model::snapshot::{belongs_to, label};
use backlot_core::planning::build;
use backlot_core::security::credentials;
use backlot_core::security::escrow::Escrow;
use backlot_standard::layout::STATE_DIR;
use backlot_standard::view::{ClusterView, SignedView};
use clap::Args;
use k8s_openapi::api::core::v1::{
    ObjectReference, PersistentVolume, PersistentVolumeClaim, Pod, Secret,
};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt as _};
use serde_json::json;

use crate::cluster::DatabaseRef;
use crate::kubectl::Kubectl;

/// Arguments of `backlot adopt`.
#[derive(Args, Debug)]
pub struct Arguments {
    #[command(flatten)]
    database_ref: DatabaseRef,
    /// Cluster UID of the Database to adopt. Required if several deleted Databases with this name have retained volumes.
    #[arg(long)]
    cluster_uid: Option<String>,
    /// Namespace of the operator. Its pod defaults apply to the temporary pod that reads the retained volumes.
    #[arg(long, default_value = backlot_client::operator::DEFAULT_NAMESPACE)]
    operator_namespace: String,
}

/// The retained volumes and Secret copy of a deleted database cluster.
struct Retained {
    cluster_uid: String,
    escrow: Escrow,
    /// Member volumes, by claim name.
    volumes: BTreeMap<String, PersistentVolume>,
}

fn claim_ref(volume: &PersistentVolume) -> Option<&ObjectReference> {
    volume.spec.as_ref()?.claim_ref.as_ref()
}

impl Retained {
    /// Selects one cluster's volumes from all volumes labelled with the Database's name.
    fn select(mut all: Vec<PersistentVolume>, namespace: &str, uid: Option<&str>) -> Result<Self> {
        all.retain(|volume| {
            claim_ref(volume).is_some_and(|it| it.namespace.as_deref() == Some(namespace))
                && uid.is_none_or(|uid| belongs_to(volume, uid))
        });
        let mut copies: Vec<_> = all
            .iter()
            .filter_map(|it| Some((label(it, labels::CLUSTER_UID)?.to_owned(), Escrow::of(it)?)))
            .collect();
        copies.sort_by_key(|(_, escrow)| escrow.written);
        let mut newest = BTreeMap::from_iter(copies);
        let choices: Vec<_> = newest
            .iter()
            .map(|(uid, it)| format!("{uid} (last changed {:.0})", it.written))
            .collect();
        ensure!(
            choices.len() <= 1,
            "retained volumes of several earlier Databases exist. Choose one with --cluster-uid: \
             {}",
            choices.join(", ")
        );
        let (cluster_uid, escrow) = newest.pop_first().with_context(|| {
            format!("cannot adopt: found no retained PersistentVolume of this Database in namespace {namespace} that has a saved copy of its credentials. Check the Database name and the namespace with kubectl get pv --show-labels")
        })?;
        // A claim name is used again when a member is replaced.
        all.sort_by_key(PersistentVolume::creation_timestamp);
        let own = all.into_iter().filter(|it| belongs_to(it, &cluster_uid));
        let by_claim = own.filter_map(|it| Some((claim_ref(&it)?.name.clone()?, it)));
        let volumes = by_claim
            .filter(|(name, _)| escrow.claims.contains(name))
            .collect();
        Ok(Self {
            cluster_uid,
            escrow,
            volumes,
        })
    }
}

struct Adoption {
    client: Client,
    kubectl: Kubectl,
    database_ref: DatabaseRef,
    platform: Platform,
    retained: Retained,
}

/// Runs `backlot adopt`: recreates the claims and the Secret of a deleted Database from its
/// retained volumes.
///
/// # Errors
///
/// Fails if no single cluster matches, an existing object conflicts, no volume has a usable key, or
/// an API request fails.
pub async fn adopt(client: Client, kubectl: Kubectl, arguments: Arguments) -> Result<()> {
    let database_ref = arguments.database_ref;
    let selector =
        ListParams::default().labels(&format!("{}={}", labels::DATABASE, database_ref.database));
    let volumes = Api::all(client.clone()).list(&selector).await?.items;
    let namespace = database_ref
        .namespace
        .as_deref()
        .unwrap_or(client.default_namespace());
    let adoption = Adoption {
        retained: Retained::select(volumes, namespace, arguments.cluster_uid.as_deref())?,
        platform: crate::platform::read(&client, &arguments.operator_namespace).await?,
        client,
        kubectl,
        database_ref,
    };
    Box::pin(adoption.run()).await
}

impl Adoption {
    async fn run(&self) -> Result<()> {
        let (database, secrets) = (
            &self.database_ref.database,
            self.database_ref.api::<Secret>(&self.client),
        );
        let name = names::cluster_secret(database);
        let existing = secrets.get_opt(&name).await?;
        ensure!(
            existing
                .as_ref()
                .is_none_or(|it| belongs_to(it, &self.retained.cluster_uid)),
            "Secret {name} belongs to a different database than the retained volumes. If Database {database} was recreated and holds no data that you need, delete that Database, its volume claims and the Secret, which discards its data. Then run this command again"
        );
        for (claim, volume) in &self.retained.volumes {
            self.bind(claim, volume).await?;
            println!(
                "PersistentVolumeClaim {claim} refers to the retained volume {}",
                volume.name_any()
            );
        }
        let mut secret = self.decrypt_secret().await?;
        match existing {
            None => drop(secrets.create(&PostParams::default(), &secret).await?),
            Some(old) if credentials::serial(&old) < credentials::serial(&secret) => {
                secret.metadata.resource_version = old.resource_version();
                secrets
                    .replace(&name, &PostParams::default(), &secret)
                    .await?;
            }
            Some(_) => {}
        }
        println!(
            "Secret {name} is in place. Apply the manifest of Database {database} without spec.restoreFrom and spec.importFrom to start it on the retained volumes."
        );
        Ok(())
    }

    /// Creates the claim `name` and binds the retained volume to it. The volume is never available
    /// to other claims.
    async fn bind(&self, name: &str, volume: &PersistentVolume) -> Result<()> {
        let claims = self.database_ref.api::<PersistentVolumeClaim>(&self.client);
        let claim = if let Some(claim) = claims.get_opt(name).await? {
            claim
        } else {
            let claim = serde_json::from_value(build::claim_for_volume(volume))?;
            claims.create(&PostParams::default(), &claim).await?
        };
        ensure!(
            claim.spec.as_ref().and_then(|it| it.volume_name.as_ref())
                == volume.metadata.name.as_ref(),
            "volume claim {name} exists and does not refer to the retained volume {}. Delete the \
             claim if its data is not needed",
            volume.name_any()
        );
        if claim_ref(volume).is_some_and(|it| it.uid != claim.uid()) {
            let patch = json!({
                "metadata": {"resourceVersion": volume.resource_version()},
                "spec": {"claimRef": {"uid": claim.uid(), "resourceVersion": null}},
            });
            Api::<PersistentVolume>::all(self.client.clone())
                .patch(
                    &volume.name_any(),
                    &PatchParams::default(),
                    &Patch::Merge(patch),
                )
                .await?;
        }
        Ok(())
    }

    /// Decrypts the saved copy of the Database's Secret, trying the recovery key from each member's
    /// first volume in turn.
    async fn decrypt_secret(&self) -> Result<Secret> {
        let Retained {
            escrow, volumes, ..
        } = &self.retained;
        let images = Api::<DatabaseImage>::all(self.client.clone())
            .list(&ListParams::default())
            .await?;
        // The image only has to read a file, so any version of the engine will do.
        let engines: BTreeSet<_> = volumes
            .values()
            .filter_map(|it| label(it, labels::NAME))
            .collect();
        let usable = images
            .iter()
            .filter(|it| engines.contains(&*it.spec.manifest.engine));
        let image = usable.max_by_key(|it| class::is_record_of(it, &escrow.image));
        let image = &image
            .context("no image is installed for the database engine of the retained volumes. Create its DatabaseClass first")?
            .spec;
        let first = image
            .manifest
            .volumes
            .first()
            .context("the database image declares no volumes, so there is no data to adopt")?;
        for (member, volume) in volumes {
            if label(volume, labels::VOLUME) != Some(&first.name) {
                continue;
            }
            let view = self.read_view(member, image, &first.path).await;
            match view.map(|view| escrow.open(&view.recovery_key?)) {
                Ok(Some(secret)) => return Ok(secret),
                Ok(None) => eprintln!(
                    "warning: the volume of member {member} has an outdated key, which cannot decrypt \
                     the saved copy of the Database's Secret"
                ),
                Err(error) => {
                    eprintln!("warning: cannot read the volume of member {member}: {error:#}");
                }
            }
        }
        bail!(
            "no volume has a readable key to decrypt the saved copy of the Database's Secret. \
             Resolve the warnings above and run the command again"
        )
    }

    /// Reads the cluster configuration stored on a member's volume. Uses the member's pod if it is
    /// running, and a temporary pod otherwise.
    async fn read_view(
        &self,
        member: &str,
        image: &DatabaseImageSpec,
        mount: &str,
    ) -> Result<ClusterView> {
        let pods = self.database_ref.api::<Pod>(&self.client);
        let file = format!("{mount}/{STATE_DIR}/view.json");
        let read = async |pod: &str, container: &str| {
            let command = ["exec", pod, "-c", container, "--", "cat", &file];
            let text = self
                .kubectl
                .capture(self.database_ref.namespace.as_deref(), &command, "")
                .await?;
            anyhow::Ok(serde_json::from_str(
                &serde_json::from_str::<SignedView>(&text)?.payload,
            )?)
        };
        if let Ok(view) = read(member, "engine").await {
            return Ok(view);
        }
        // An existing Database contributes its tolerations and labels.
        let database = match self
            .database_ref
            .api::<Database>(&self.client)
            .get_opt(&self.database_ref.database)
            .await?
        {
            Some(database) => database,
            None => Database::new(
                &self.database_ref.database,
                serde_json::from_value(json!({"className": ""}))?,
            ),
        };
        let mut pod = build::shell_pod(&database, image, &self.platform);
        let spec = &mut pod["spec"];
        spec["activeDeadlineSeconds"] = json!(600);
        spec["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": member}}]);
        spec["containers"][0]["volumeMounts"] =
            json!([{"name": "data", "mountPath": mount, "readOnly": true}]);
        let pod = pods
            .create(&PostParams::default(), &serde_json::from_value(pod)?)
            .await?
            .name_any();
        let view = match crate::connect::wait_until_running(&pods, &pod).await {
            Ok(()) => read(&pod, "shell").await,
            Err(error) => Err(error),
        };
        pods.delete(&pod, &DeleteParams::default()).await?;
        view
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(name: &str, claim: &str, uid: &str, year: u32, claims: &[&str]) -> PersistentVolume {
        let time = format!("{year}-01-01T00:00:00Z");
        let escrow = json!({"written": time, "claims": claims, "image": "", "sealed": {"content": "", "keys": {}}});
        let (namespace, claim) = claim.split_once('/').unwrap();
        serde_json::from_value(json!({
            "metadata": {"name": name, "creationTimestamp": time, "labels": {labels::CLUSTER_UID: uid}, "annotations": {labels::ESCROW: escrow.to_string()}},
            "spec": {"claimRef": {"namespace": namespace, "name": claim}},
        }))
        .unwrap()
    }

    #[test]
    fn only_the_current_members_of_one_cluster_in_the_namespace_are_adopted() {
        let all = vec![
            volume("current", "shop/db-0", "a", 2022, &["db-0"]),
            volume("replaced", "shop/db-0", "a", 2020, &["db-0", "db-1"]),
            volume("removed", "shop/db-1", "a", 2021, &["db-0", "db-1"]),
            volume("copied", "stage/db-0", "a", 2023, &["db-0"]),
            volume("recreated", "shop/db-0", "b", 2024, &["db-0"]),
        ];
        let error = Retained::select(all.clone(), "shop", None).err().unwrap();
        assert!(
            error
                .to_string()
                .contains("--cluster-uid: a (last changed 2022")
        );
        let volumes = Retained::select(all, "shop", Some("a")).unwrap().volumes;
        let names: Vec<_> = volumes.values().map(PersistentVolume::name_any).collect();
        assert_eq!(names, ["current"]);
    }
}
