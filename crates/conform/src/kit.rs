//! What checks work with: one Database of the image under test, a client that writes and verifies,
//! and the ways to disturb it.
//!
//! Invariant: nothing here knows an engine. What is asked of it is in its manifest, what it answers
//! is in the standard's words.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use backlot_api::labels::{COMPONENT, DATABASE};
use backlot_api::{Database, DatabaseClass};
use backlot_standard::layout;
use backlot_standard::result::{Exit, VerbResult};
use backlot_standard::verb::Verb;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::claims::Claims;
use crate::engine::Engine;
use crate::interruption;
use crate::stage::Stage;
use crate::world::{NAMESPACE, World};

/// Name of the Database under test, and of its class.
pub const NAME: &str = "db";
/// Pause between two looks at something that is waited for.
const LOOK: Duration = Duration::from_millis(200);
/// Time after which a wait is looked at for whether it is in vain.
const IN_VAIN: Duration = Duration::from_secs(30);

/// Answer of a verb that was called by hand.
#[derive(Debug, Deserialize)]
pub struct Answer {
    /// Meaning of the exit code.
    pub exit: Exit,
    /// The result.
    pub result: VerbResult,
}

/// What checks work with.
#[derive(Clone)]
pub struct Kit {
    /// Name of its Database.
    pub name: &'static str,
    /// Members of each Database of a link.
    pub link_members: u32,
    /// The container engine.
    pub engine: Engine,
    /// The cluster.
    pub world: Arc<World>,
    /// What the image claims.
    pub claims: Claims,
    /// The image.
    pub image: String,
    /// Longest time that anything is waited for.
    pub patience: Duration,
    /// Records that were acknowledged and must be there.
    pub records: u32,
    /// Passwords that accounts have had.
    pub passwords: Vec<String>,
    /// What could not be set up with a new Database.
    pub broken_stage: Option<Stage>,
    /// Identity of the run, for names and labels.
    pub run: String,
}

impl Kit {
    /// A kit for `image` in `world`.
    pub fn new(
        engine: Engine,
        world: World,
        claims: Claims,
        image: &str,
        run: &str,
        patience: Duration,
    ) -> Self {
        Self {
            engine,
            world: Arc::new(world),
            name: NAME,
            link_members: 1,
            claims,
            image: image.to_owned(),
            patience,
            records: 0,
            passwords: vec![],
            broken_stage: None,
            run: run.to_owned(),
        }
    }

    /// A kit for the Database of this name in the same world.
    pub fn about(&self, name: &'static str) -> Self {
        Self {
            name,
            ..self.clone()
        }
    }

    /// Waits until `look` answers something; an error tells what was waited for, and the state of
    /// things.
    pub fn wait<T>(
        &self,
        what: &str,
        limit: Duration,
        mut look: impl FnMut() -> Result<Option<T>>,
    ) -> Result<T> {
        let (start, end) = (Timestamp::now(), Instant::now() + limit);
        let mut next_search = Instant::now() + IN_VAIN;
        loop {
            if interruption::is_interrupted() {
                bail!("interrupted");
            }
            if let Some(broken) = self.world.machine(|machine| machine.broken.clone()) {
                bail!("the kit cannot go on: {broken}");
            }
            let began = Instant::now();
            if let Some(found) = look()? {
                return Ok(found);
            }
            if Instant::now() > end {
                bail!("waited {} s for: {what}. {}", limit.as_secs(), self.story());
            }
            if Instant::now() > next_search {
                next_search += IN_VAIN;
                if let Some(member) = self.member_that_never_starts(start) {
                    let story = self.story();
                    bail!(
                        "waits in vain for: {what}. The engine of {member} ends at every start. {story}"
                    );
                }
            }
            // Looks may start processes: the database needs the machine, too.
            std::thread::sleep(LOOK.max(began.elapsed() * 2));
        }
    }

    /// Makes the class, and waits until the operator has inspected the image; answers what it
    /// refuses.
    pub fn make_class(&self) -> Result<()> {
        let version = &self.claims.manifest.version;
        let class: DatabaseClass = serde_json::from_value(json!({
            "apiVersion": "backlot.dev/v1beta1", "kind": "DatabaseClass", "metadata": {"name": NAME},
            "spec": {"versions": [{"version": version, "image": "backlot/image-under-test:1"}]},
        }))?;
        self.world
            .server
            .create(&class)
            .map_err(|refused| anyhow!("{refused}"))?;
        self.wait("the operator inspects the image", self.patience, || {
            let class: Option<DatabaseClass> = self.world.server.get("", NAME);
            let condition = class.and_then(|class| class.status?.conditions.into_iter().next());
            match condition {
                Some(ready) if ready.status == "True" => Ok(Some(())),
                Some(ready) if ready.reason == "ImageRefused" => {
                    bail!("the operator refuses the image: {}", ready.message)
                }
                _ => Ok(None),
            }
        })
    }

    /// Creates the Database.
    pub fn create(&mut self, members: u32) -> Result<()> {
        self.records = 0;
        self.create_with(
            &json!({"className": NAME, "members": members, "deletionPolicy": "Delete"}),
        )
    }

    /// Creates the Database with a whole spec.
    pub fn create_with(&self, spec: &Value) -> Result<()> {
        let database: Database = serde_json::from_value(json!({
            "apiVersion": "backlot.dev/v1beta1", "kind": "Database",
            "metadata": {"name": self.name, "namespace": NAMESPACE}, "spec": spec,
        }))?;
        self.world
            .server
            .create(&database)
            .map(drop)
            .map_err(|refused| anyhow!("{refused}"))
    }

    /// Creates the Database with members of components that it may do without.
    pub fn create_with_components(
        &mut self,
        members: u32,
        components: &BTreeMap<String, u32>,
    ) -> Result<()> {
        self.records = 0;
        let components: Vec<_> = components
            .iter()
            .map(|(name, members)| json!({"name": name, "members": members}))
            .collect();
        self.create_with(
            &json!({"className": NAME, "members": members, "deletionPolicy": "Delete", "components": components}),
        )
    }

    /// The Database.
    pub fn database(&self) -> Result<Database> {
        self.world
            .server
            .get(NAMESPACE, self.name)
            .context("the Database is gone")
    }

    /// Whether there is a Database.
    pub fn has_database(&self) -> bool {
        self.world
            .server
            .get::<Database>(NAMESPACE, self.name)
            .is_some()
    }

    /// Edits the Database's spec.
    pub fn edit(&self, change: impl Fn(&mut Database)) -> Result<()> {
        self.edit_named(self.name, change)
    }

    /// Edits an object, again if the operator writes its status meanwhile.
    pub fn edit_named<K>(&self, name: &str, change: impl Fn(&mut K)) -> Result<()>
    where
        K: kube::Resource<DynamicType = ()> + Serialize + DeserializeOwned,
    {
        self.edit_in(NAMESPACE, name, change)
    }

    /// The same in any namespace, or none.
    pub fn edit_in<K>(&self, namespace: &str, name: &str, change: impl Fn(&mut K)) -> Result<()>
    where
        K: kube::Resource<DynamicType = ()> + Serialize + DeserializeOwned,
    {
        loop {
            match self.world.server.edit(namespace, name, &change) {
                Ok(edited) => return edited.map(drop).with_context(|| format!("{name} is gone")),
                Err(refused) if refused.status.as_u16() == 409 => {}
                Err(refused) => bail!("{refused}"),
            }
        }
    }

    /// Deletes the Database and waits until it and its pods are gone.
    pub fn delete(&self) -> Result<()> {
        // Those that a failed check has left would be taken up by the next Database.
        for account in self
            .world
            .server
            .list::<backlot_api::DatabaseAccount>(NAMESPACE)
        {
            let name = account.name_any();
            drop(
                self.world
                    .server
                    .delete::<backlot_api::DatabaseAccount>(NAMESPACE, &name, None),
            );
        }
        self.world
            .server
            .delete::<Database>(NAMESPACE, self.name, None)
            .map_err(|refused| anyhow!("{refused}"))?;
        self.wait("the Database is deleted", self.patience, || {
            Ok((!self.has_database() && self.pods().is_empty()).then_some(()))
        })
    }

    /// Waits until the Database is Ready with so many members.
    pub fn wait_ready(&self, members: u32) -> Result<()> {
        self.wait(
            &format!("Ready with {members} members"),
            self.patience,
            || {
                let database = self.database()?;
                let Some(status) = database.status else {
                    return Ok(None);
                };
                // An obstacle, such as a restart that the engine does not allow, leaves it Ready
                // and makes it Degraded.
                let is = |kind: &str, wanted: &str| {
                    status.conditions.iter().any(|condition| {
                        (condition.type_ == kind && condition.status == wanted)
                            && condition.observed_generation == database.metadata.generation
                    })
                };
                let count = u32::try_from(self.pods().len()).unwrap_or(u32::MAX);
                let is_settled =
                    is("Ready", "True") && is("Progressing", "False") && is("Degraded", "False");
                Ok((is_settled && count == members).then_some(()))
            },
        )
    }

    /// Sets the number of members, and waits until it is so.
    pub fn resize(&self, members: u32) -> Result<()> {
        self.edit(|database| database.spec.members = Some(members))?;
        self.wait_ready(members)
    }

    /// The members' pods, by ordinal.
    pub fn pods(&self) -> Vec<Pod> {
        let mut pods: Vec<Pod> = self.world.server.list(NAMESPACE);
        pods.retain(|pod| pod.labels().get(DATABASE).is_some_and(|it| it == self.name));
        pods.sort_by_key(|pod| {
            let name = pod.name_any();
            let ordinal = name
                .rsplit('-')
                .next()
                .and_then(|ordinal| ordinal.parse::<u32>().ok());
            (ordinal, name)
        });
        pods
    }

    /// Names of the members.
    pub fn members(&self) -> Vec<String> {
        self.pods()
            .iter()
            .map(kube::ResourceExt::name_any)
            .collect()
    }

    /// Names of the members that applications connect to.
    pub fn bound_members(&self) -> Vec<String> {
        let bound = self.claims.manifest.bound_component();
        let is_bound = |pod: &&Pod| {
            pod.labels()
                .get(COMPONENT)
                .is_some_and(|component| component == bound)
        };
        self.pods()
            .iter()
            .filter(is_bound)
            .map(kube::ResourceExt::name_any)
            .collect()
    }

    /// The last member: the one that leaves first.
    pub fn last(&self) -> Result<String> {
        self.members().pop().context("there is no member")
    }

    /// Kills a member's container; the kubelet starts it again.
    pub fn kill(&self, member: &str) -> Result<()> {
        self.world.machine(|machine| machine.kill(member))
    }

    /// Keeps the containers of these members from being started again, and kills them.
    pub fn hold_down(&self, members: &[String]) -> Result<()> {
        self.world.machine(|machine| {
            machine.held.extend_from_slice(members);
            members.iter().try_for_each(|member| machine.kill(member))
        })
    }

    /// Stops a member as a kubelet does, and keeps it from being started again.
    pub fn hold_stopped(&self, member: &str) -> Result<()> {
        let container = self.world.machine(|machine| {
            machine.held.push(member.to_owned());
            machine.container(member).map(str::to_owned)
        })?;
        let seconds = self.patience.as_secs().to_string();
        self.engine
            .run(["stop", "--time", &seconds, &container])
            .map(drop)
    }

    /// Lets every container be started again.
    pub fn release(&self) {
        self.world.machine(|machine| machine.held.clear());
    }

    /// Deletes pods, as a drain does; the operator makes new ones. Answers when the old ones are
    /// gone.
    pub fn delete_pods(&self, members: &[String], grace_seconds: Option<i64>) -> Result<()> {
        let uids: Vec<_> = self
            .pods()
            .iter()
            .map(|pod| (pod.name_any(), pod.uid()))
            .collect();
        for member in members {
            let deleted = self
                .world
                .server
                .delete::<Pod>(NAMESPACE, member, grace_seconds);
            deleted.map_err(|refused| anyhow!("{refused}"))?;
        }
        self.wait("the pods end and new ones are made", self.patience, || {
            let present = self.pods();
            let replaced = |name: &String| {
                let old = uids
                    .iter()
                    .find(|(known, _)| known == name)
                    .map(|(_, uid)| uid.clone());
                present
                    .iter()
                    .any(|pod| &pod.name_any() == name && Some(pod.uid()) != old)
            };
            Ok(members.iter().all(replaced).then_some(()))
        })
    }

    /// Folders of a member's volumes on this machine.
    pub fn volumes(&self, member: &str) -> Result<Vec<PathBuf>> {
        let pod: Pod = self
            .world
            .server
            .get(NAMESPACE, member)
            .with_context(|| format!("no pod {member}"))?;
        let volumes = pod
            .spec
            .into_iter()
            .flat_map(|spec| spec.volumes.unwrap_or_default());
        let claims = volumes.filter_map(|volume| volume.persistent_volume_claim);
        let volume = |claim: String| {
            let claim: Option<PersistentVolumeClaim> = self.world.server.get(NAMESPACE, &claim);
            let name = claim
                .and_then(|claim| claim.spec?.volume_name)
                .context("a claim is not bound")?;
            Ok(self.world.machine(|machine| machine.volume(&name)))
        };
        claims.map(|claim| volume(claim.claim_name)).collect()
    }

    /// Runs a command in a member's container.
    pub fn exec(&self, member: &str, command: &[&str]) -> Result<String> {
        let container = self
            .world
            .machine(|machine| machine.container(member).map(str::to_owned))?;
        self.engine.run(["exec", &container].iter().chain(command))
    }

    /// Calls a verb on a member, as its agent would; `words` are options and `KEY=VALUE` changes of
    /// the request.
    pub fn call(&self, member: &str, verb: Verb, words: &[&str]) -> Result<Answer> {
        let mut command = vec![layout::AGENT_BINARY, "call", verb.name(), "--changing"];
        command.extend(words);
        let said = self.exec(member, &command)?;
        let line = said.lines().last().unwrap_or_default();
        serde_json::from_str(line)
            .with_context(|| format!("{} on {member} answered: {line}", verb.name()))
    }

    /// As [`Kit::call`], and an error unless the answer is `exit`.
    pub fn expect(&self, exit: Exit, member: &str, verb: Verb, words: &[&str]) -> Result<Answer> {
        let answer = self.call(member, verb, words)?;
        let said = answer
            .result
            .error
            .as_ref()
            .map(|error| format!("{}: {}", error.code, error.message));
        ensure!(
            answer.exit == exit,
            "{} on {member} answers {:?} instead of {exit:?} ({})",
            verb.name(),
            answer.exit,
            said.unwrap_or_else(|| "without an error message".to_owned()),
        );
        Ok(answer)
    }

    /// Ends of containers that were asked to stop since the last call: pod, seconds, exit code.
    pub fn take_ends(&self) -> Vec<(String, f64, i32)> {
        self.world
            .machine(|machine| std::mem::take(&mut machine.ends))
    }

    /// Host process id of a container's first process.
    pub fn first_process(&self, member: &str) -> Result<i32> {
        let container = self
            .world
            .machine(|machine| machine.container(member).map(str::to_owned))?;
        self.engine.first_process(&container)
    }
}
