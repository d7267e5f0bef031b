//! Checks an import from another Database of the same image (SPEC.md §5.14).

use anyhow::{Context as _, Result, bail, ensure};
use backlot_api::DatabaseOperation;
use backlot_api::import::{ImportMode, ImportPhase};
use serde_json::json;

use super::{max_members, min_members, three};
use crate::claims::Claims;
use crate::kit::{Kit, NAME};
use crate::pair::{self, NAMES};
use crate::world::NAMESPACE;

/// Returns the reason to skip the import check, if any.
pub fn skip_reason(claims: &Claims) -> Option<&'static str> {
    let reason = "the image's manifest does not declare `import`";
    super::no_workload(claims).or(claims.manifest.import.is_none().then_some(reason))
}

/// Imports in each mode, with a restart of the target and further writes before the cutover. Both
/// Databases must then have all records and accept writes.
///
/// # Errors
///
/// Fails if the cutover is aborted, records are lost or a step times out.
pub fn copies_the_data(source: &mut Kit) -> Result<()> {
    let support = source.claims.manifest.import.clone().context("no import")?;
    source.edit(|database| {
        let settings = support.source_config.iter();
        (database.spec.config)
            .extend(settings.map(|(key, value)| (key.clone(), value.as_str().into())));
    })?;
    let fewest = min_members(&source.claims);
    source.wait_ready(fewest)?;
    source.write(source.records + 100)?;
    let replicated = three(&source.claims).min(max_members(&source.claims));
    let mut cases = support.modes.into_iter().zip([replicated, fewest]);
    let outcome = cases.try_for_each(|(mode, members)| {
        let mut target = source.for_database(NAMES[1]);
        import(source, &mut target, mode, members)
            .with_context(|| format!("{mode:?} import: {}", target.diagnostics()))
    });
    outcome.and(pair::clear(source))
}

fn import(source: &mut Kit, target: &mut Kit, mode: ImportMode, members: u32) -> Result<()> {
    target.create_with(&json!({
        "className": NAME, "members": members, "deletionPolicy": "Delete",
        "importFrom": {"databaseName": source.name, "mode": mode},
    }))?;
    wait_for_phase(target, ImportPhase::AwaitingCutover)?;
    let leader = target.database()?.status.and_then(|it| it.leader);
    let importer = leader.or(target.bound_members().into_iter().next());
    target.delete_pods(importer.as_slice(), None)?;
    source.write_more()?;
    wait_for_phase(target, ImportPhase::AwaitingCutover)?;
    ensure!(
        target.binding().is_err(),
        "clients have access before the cutover"
    );

    let cutover: DatabaseOperation = serde_json::from_value(json!({
        "metadata": {"name": format!("cutover-{mode:?}").to_lowercase(), "namespace": NAMESPACE},
        "spec": {"databaseName": target.name, "cutover": {"writesStopped": true}},
    }))?;
    target.world.server.create(&cutover)?;
    wait_for_phase(target, ImportPhase::Completed)?;
    target.wait_ready(members)?;
    target.records = source.records;
    target.verify()?;
    target.write_more()?;
    source.write_more()?;
    target.delete()
}

/// Waits until the import is in `phase` without blockers, and all members are ready.
fn wait_for_phase(target: &Kit, phase: ImportPhase) -> Result<()> {
    target.wait(&format!("the import is {phase:?}"), target.timeout, || {
        let status = target.database()?.status.unwrap_or_default();
        let import = status.import.unwrap_or_default();
        if let Some(why) = import.cutover.and_then(|it| it.failure) {
            bail!("the cutover was aborted: {why}");
        }
        let is_ready = |member: &String| target.world.machine(|it| it.is_ready_now(member));
        let is_reached = import.phase == phase
            && import.blockers.is_empty()
            && status.ready_members == status.desired_members
            && target.members().iter().all(is_ready);
        Ok(is_reached.then_some(()))
    })
}
