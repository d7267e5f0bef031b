//! Conformance checks for optional components, whose members are in the same engine cluster as
//! another component's (SPEC §9.11).

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use backlot_api::database::ComponentOverride;
use backlot_standard::manifest::Component;
use backlot_standard::verb::Verb;
use kube::ResourceExt as _;
use serde_json::json;

use super::three;
use crate::claims::Claims;
use crate::kit::Kit;

fn optional(claims: &Claims) -> Vec<Component> {
    claims
        .manifest
        .components
        .iter()
        .filter(|component| component.members.min == 0)
        .cloned()
        .collect()
}

fn is_joined(claims: &Claims, name: &str) -> bool {
    claims
        .manifest
        .components
        .iter()
        .any(|other| other.joins.as_deref() == Some(name))
}

/// Returns the name of the optional component whose cluster the data members join, if any.
pub fn dedicated_voters(claims: &Claims) -> Option<String> {
    let mut names = optional(claims).into_iter().map(|it| it.name);
    names.find(|name| is_joined(claims, name))
}

/// Returns the reason to skip the component check, if any.
pub fn skip_reason(claims: &Claims) -> Option<&'static str> {
    super::no_workload(claims).or_else(|| {
        optional(claims).is_empty().then_some(
            "the image has no optional component: every component has `members.min` of 1 \
                 or more",
        )
    })
}

/// Checks that all components form a single engine cluster. That cluster must survive a member
/// failure in each optional component, and the removal of each optional component on which no other
/// depends.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn join_serve_and_leave(kit: &mut Kit) -> Result<()> {
    kit.delete()?;
    let size = three(&kit.claims);
    let count = |component: &Component| {
        if is_joined(&kit.claims, &component.name) {
            component.members.max.min(3)
        } else {
            1
        }
    };
    let counts: BTreeMap<String, u32> = optional(&kit.claims)
        .iter()
        .map(|component| (component.name.clone(), count(component)))
        .collect();
    let all = size + counts.values().sum::<u32>();
    kit.create_with_components(size, &counts)?;
    kit.wait_ready(all)?;
    kit.write(100)?;
    expect_single_cluster(kit, all)?;
    for component in counts.keys() {
        let members = members(kit, component);
        let member = members
            .last()
            .with_context(|| format!("component {component} has no members"))?;
        kit.kill(member)?;
        kit.wait_ready(all).with_context(|| {
            format!("the Database did not become ready after member {member} was killed")
        })?;
        kit.verify()?;
    }
    for proxy in optional(&kit.claims).iter().filter(|it| it.proxy.is_some()) {
        kit.verify_through(&members(kit, &proxy.name))?;
    }
    let leaves: Vec<_> = counts
        .keys()
        .filter(|name| !is_joined(&kit.claims, name))
        .cloned()
        .collect();
    for (component, members) in leaves.iter().flat_map(|name| [(name, 0), (name, 1)]) {
        kit.edit(|database| {
            let overrides = &mut database.spec.components;
            match overrides.iter_mut().find(|it| it.name == *component) {
                Some(existing) => existing.members = Some(members),
                None => overrides.push(ComponentOverride {
                    name: component.clone(),
                    members: Some(members),
                    ..ComponentOverride::default()
                }),
            }
        })?;
        let left = if members == 0 { all - 1 } else { all };
        kit.wait_ready(left).with_context(|| {
            format!(
                "the Database did not become ready after scaling component {component} to {members} \
                 members"
            )
        })?;
        kit.verify()?;
    }
    kit.write_more()?;
    kit.verify()?;
    expect_single_cluster(kit, all)?;
    kit.delete()
}

fn members(kit: &Kit, component: &str) -> Vec<String> {
    let pods = kit.pods().into_iter();
    let is_of = |pod: &k8s_openapi::api::core::v1::Pod| {
        pod.labels()
            .get(backlot_api::labels::COMPONENT)
            .is_some_and(|label| label == component)
    };
    pods.filter(is_of).map(|pod| pod.name_any()).collect()
}

/// Checks that the engine's membership list has `all` members.
fn expect_single_cluster(kit: &Kit, all: u32) -> Result<()> {
    if !kit.claims.has(Verb::Membership) {
        return Ok(());
    }
    let member = kit
        .bound_members()
        .into_iter()
        .next()
        .context("the Database under test has no members")?;
    let output = super::member::until_done(kit, &member, Verb::Membership)?
        .result
        .output
        .unwrap_or_default();
    let listed = output["members"].as_array().map_or(0, Vec::len);
    ensure!(
        listed == all as usize,
        "expected {all} members, but the image's `membership` command lists {listed}: {}",
        json!(output["members"])
    );
    Ok(())
}
