//! Account checks (SPEC §5.8). Each expected refusal is paired with a successful run of the same
//! workload, to rule out a problem with the test environment.

use anyhow::{Context as _, Result, anyhow, ensure};
use backlot_api::DatabaseAccount;
use backlot_standard::accounts::{Access, Grant, GrantKind};
use backlot_standard::refusal::Refusal;
use backlot_standard::tls::CA_BUNDLE;
use serde_json::json;

use super::member::REFUSAL_TIMEOUT;
use super::single;
use crate::application::{Client, missing_in};
use crate::claims::Claims;
use crate::kit::{Kit, NAME};
use crate::world::NAMESPACE;

/// Returns the reason to skip the account checks, if any.
pub fn skip_reason(claims: &Claims) -> Option<&'static str> {
    single(claims).or_else(|| {
        grants(claims, Access::Write)
            .is_empty()
            .then_some("the image's manifest declares no account grant for the test workload (`accounts.grants[].workload`)")
    })
}

/// Returns the grants that the test workload needs. Uses `Write` for kinds that do not support
/// `access`.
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

/// A DatabaseAccount of the Database under test.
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

    /// Waits until the account is Ready with `fragment` in its message, and returns its
    /// credentials.
    fn wait_ready(&self, fragment: &str) -> Result<Client> {
        let mut output = String::new();
        let what = format!("DatabaseAccount {} {fragment}", self.name);
        let waited = self.kit.wait(&what, self.kit.timeout, || {
            let account = self.get().context("the DatabaseAccount no longer exists")?;
            let mut conditions = account.status.iter().flat_map(|it| &it.conditions);
            let ready = conditions.find(|it| it.observed_generation == account.metadata.generation);
            output = ready.map(|it| it.message.clone()).unwrap_or_default();
            Ok(ready
                .filter(|it| it.status == "True" && output.contains(fragment))
                .map(drop))
        });
        waited.with_context(|| {
            format!("the DatabaseAccount did not reach the expected state (last status: {output})")
        })?;
        let secret = self.get().and_then(|it| it.status?.binding);
        let mut binding = self.kit.entries(
            &secret
                .context(
                    "the DatabaseAccount's status does not name its binding Secret (connection \
                 details)",
                )?
                .name,
        )?;
        Ok(Client {
            ca: binding.remove(CA_BUNDLE),
            user: binding.remove("username"),
            password: binding.remove("password").unwrap_or_default(),
        })
    }

    fn expect_access(&self, client: &Client, mode: &str) -> Result<()> {
        let (kit, hosts) = (self.kit, self.kit.hosts(&self.kit.bound_members()));
        kit.workload_as(client, (mode, kit.records), &hosts, kit.timeout)
            .map(drop)
            .with_context(|| format!("DatabaseAccount {} cannot {mode} test records", self.name))
    }

    /// Checks that `client` fails authentication while the Database stays readable.
    fn expect_locked_out(&self, client: &Client, what: &str) -> Result<()> {
        let hosts = self.kit.hosts(&self.kit.bound_members());
        let output = self
            .kit
            .workload_as(client, ("verify", 1), &hosts, REFUSAL_TIMEOUT);
        self.kit
            .expect_refusal(Refusal::Authentication, what, output)?;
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
            .wait("the DatabaseAccount is deleted", self.kit.timeout, || {
                Ok(self.get().is_none().then_some(()))
            })
    }
}

/// Checks that `Write` allows writes, a downgrade to `Read` revokes them, and a deleted account
/// cannot read.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn grants_are_enforced(kit: &mut Kit) -> Result<()> {
    let user = User::create(kit, "granted")?;
    user.expect_access(&user.wait_ready("can connect")?, "write")?;
    user.edit(|it| it.spec.grants = grants(&kit.claims, Access::Read))?;
    let reader = user.wait_ready("can connect")?;
    user.expect_access(&reader, "verify")?;
    let (hosts, more) = (kit.hosts(&kit.bound_members()), kit.records + 1);
    let wrote = kit.workload_as(&reader, ("write", more), &hosts, REFUSAL_TIMEOUT);
    kit.expect_refusal(
        Refusal::Authorization,
        "a write by a read-only account",
        wrote,
    )?;
    let found = kit.workload("verify", more, &hosts, &kit.password()?, kit.timeout);
    let found = found.unwrap_or_else(|error| error.to_string());
    ensure!(
        missing_in(&found) == Some(1),
        "a write by a read-only account must not be stored, so the check expected exactly one \
         missing record, but got: {found}"
    );
    user.delete()?;
    user.expect_locked_out(&reader, "a login with a deleted account")
}

/// Checks that both passwords work during the rotation overlap, and only the new one afterwards.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn passwords_overlap(kit: &mut Kit) -> Result<()> {
    let user = User::create(kit, "rotated")?;
    let old = user.wait_ready("can connect")?;
    user.edit(|it| it.spec.rotation.request_id = Some("kit".to_owned()))?;
    let new = user.wait_ready("has a new password")?;
    ensure!(
        old.password != new.password,
        "the account's binding Secret still has the old password after the rotation"
    );
    user.expect_access(&old, "write").context(
        "login failed with the old password during the rotation, while both passwords must \
             be valid",
    )?;
    user.expect_access(&new, "write")
        .context("login failed with the account's new password after the rotation")?;
    user.edit(|it| it.spec.rotation.overlap = Some("0s".to_owned()))?;
    user.expect_access(&user.wait_ready("can connect")?, "write")?;
    user.expect_locked_out(
        &old,
        "a login with the account's old password after the rotation",
    )?;
    user.delete()?;
    kit.passwords.extend([old.password, new.password]);
    Ok(())
}
