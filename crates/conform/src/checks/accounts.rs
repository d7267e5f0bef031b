//! Accounts (SPEC §5.8). Each refusal stands beside a success of the same workload, so that it is not the machine's.

use anyhow::{Context as _, Result, anyhow, ensure};
use backlot_api::DatabaseAccount;
use backlot_standard::accounts::{Access, Grant, GrantKind};
use backlot_standard::refusal::Refusal;
use backlot_standard::tls::AUTHORITIES;
use serde_json::json;

use super::member::REFUSAL;
use super::single;
use crate::application::{Client, missing_in};
use crate::claims::Claims;
use crate::kit::{Kit, NAME};
use crate::world::NAMESPACE;

/// Why an image is not asked.
pub fn none(claims: &Claims) -> Option<&'static str> {
    single(claims).or_else(|| {
        grants(claims, Access::Write)
            .is_empty()
            .then_some("the manifest has no `accounts.grants[].workload`")
    })
}

/// What the workload needs; of a kind that lacks this access, `Write`.
fn grants(claims: &Claims, access: Access) -> Vec<Grant> {
    let grant = |it: &GrantKind| {
        Some(Grant {
            kind: it.kind.clone(),
            name: it.workload.clone()?,
            access: Some(access)
                .filter(|access| it.access.contains(access))
                .unwrap_or(Access::Write),
        })
    };
    let kinds = claims.manifest.accounts.iter().flat_map(|it| &it.grants);
    kinds.filter_map(grant).collect()
}

/// An Account of the Database under test.
struct User<'a> {
    kit: &'a Kit,
    name: &'static str,
}

impl<'a> User<'a> {
    fn create(kit: &'a Kit, name: &'static str) -> Result<Self> {
        let account: DatabaseAccount = serde_json::from_value(json!({
            "apiVersion": "backlot.dev/v1beta1", "kind": "DatabaseAccount", "metadata": {"name": name, "namespace": NAMESPACE},
            "spec": {"databaseName": NAME, "grants": grants(&kit.claims, Access::Write)},
        }))?;
        let created = kit.world.server.create(&account);
        created.map_err(|refused| anyhow!("{refused}"))?;
        Ok(Self { kit, name })
    }

    fn get(&self) -> Option<DatabaseAccount> {
        self.kit.world.server.get(NAMESPACE, self.name)
    }

    fn edit(&self, change: impl Fn(&mut DatabaseAccount)) -> Result<()> {
        self.kit.edit_named(self.name, change)
    }

    /// Waits until it is Ready with these words, and answers what its binding has then.
    fn ready(&self, words: &str) -> Result<Client> {
        let mut said = String::new();
        let what = format!("DatabaseAccount {} {words}", self.name);
        let waited = self.kit.wait(&what, self.kit.patience, || {
            let account = self.get().context("the DatabaseAccount is gone")?;
            let mut conditions = account.status.iter().flat_map(|it| &it.conditions);
            let ready = conditions.find(|it| it.observed_generation == account.metadata.generation);
            said = ready.map(|it| it.message.clone()).unwrap_or_default();
            Ok(ready
                .filter(|it| it.status == "True" && said.contains(words))
                .map(drop))
        });
        waited.with_context(|| format!("the DatabaseAccount says: {said}"))?;
        let secret = self.get().and_then(|it| it.status?.binding);
        let mut binding = self
            .kit
            .entries(&secret.context("the DatabaseAccount names no binding")?.name)?;
        Ok(Client {
            authority: binding.remove(AUTHORITIES),
            user: binding.remove("username"),
            password: binding.remove("password").unwrap_or_default(),
        })
    }

    fn can(&self, client: &Client, mode: &str) -> Result<()> {
        let (kit, hosts) = (self.kit, self.kit.hosts(&self.kit.bound_members()));
        kit.workload_as(client, (mode, kit.records), &hosts, kit.patience)
            .map(drop)
            .with_context(|| format!("account {} cannot {mode}", self.name))
    }

    /// That no member lets it read.
    fn is_locked_out(&self, client: &Client, what: &str) -> Result<()> {
        let hosts = self.kit.hosts(&self.kit.bound_members());
        let said = self.kit.workload_as(client, ("verify", 1), &hosts, REFUSAL);
        self.kit
            .expect_refusal(Refusal::Authentication, what, said)?;
        self.kit.verify()
    }

    fn delete(&self) -> Result<()> {
        let deleted = self
            .kit
            .world
            .server
            .delete::<DatabaseAccount>(NAMESPACE, self.name, None);
        deleted.map_err(|refused| anyhow!("{refused}"))?;
        self.kit
            .wait("the DatabaseAccount is deleted", self.kit.patience, || {
                Ok(self.get().is_none().then_some(()))
            })
    }
}

/// `Write` writes; what is taken back is gone; an account that is deleted cannot read.
pub fn keep_to_their_grants(kit: &mut Kit) -> Result<()> {
    let user = User::create(kit, "granted")?;
    user.can(&user.ready("can connect")?, "write")?;
    user.edit(|it| it.spec.grants = grants(&kit.claims, Access::Read))?;
    let reader = user.ready("can connect")?;
    user.can(&reader, "verify")?;
    let (hosts, more) = (kit.hosts(&kit.bound_members()), kit.records + 1);
    let wrote = kit.workload_as(&reader, ("write", more), &hosts, REFUSAL);
    kit.expect_refusal(Refusal::Authorization, "a write with a Read grant", wrote)?;
    let found = kit.workload("verify", more, &hosts, &kit.password()?, kit.patience);
    let found = found.unwrap_or_else(|error| error.to_string());
    ensure!(
        missing_in(&found) == Some(1),
        "the one record that an account with Read has tried to write is not missing: {found}"
    );
    user.delete()?;
    user.is_locked_out(&reader, "an account that was deleted")
}

/// During the overlap both passwords work, and after it the new one.
pub fn passwords_overlap(kit: &mut Kit) -> Result<()> {
    let user = User::create(kit, "rotated")?;
    let old = user.ready("can connect")?;
    user.edit(|it| it.spec.rotation.request_id = Some("kit".to_owned()))?;
    let new = user.ready("has a new password")?;
    ensure!(
        old.password != new.password,
        "the binding has the old password"
    );
    user.can(&old, "write")
        .context("with the old password, during the overlap")?;
    user.can(&new, "write").context("with the new password")?;
    user.edit(|it| it.spec.rotation.overlap = Some("0s".to_owned()))?;
    user.can(&user.ready("can connect")?, "write")?;
    user.is_locked_out(&old, "the old password")?;
    user.delete()?;
    kit.passwords.extend([old.password, new.password]);
    Ok(())
}
