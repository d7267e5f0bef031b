//! The `TLSRoute`s of a Database: one for each Service with the Gateway annotation.
//!
//! Invariant: the annotation is set before the route is created and removed after the route is
//! deleted. No route is therefore orphaned, even if the chart values change.

use backlot_api::labels::GATEWAY;
use backlot_api::tls_route::TlsRoute;
use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt as _;

use crate::model::snapshot::{ExposurePolicy, Gateway, Snapshot, annotation, named};
use crate::planning::build::{self, Kind, Object};
use crate::planning::plan::{Target, Write};

pub(super) fn is_routed(service: &Service) -> bool {
    annotation(service, GATEWAY).is_some()
}

/// Value of a Service's Gateway annotation. It changes with the Gateway and the domain, because
/// either change produces a different external endpoint.
pub(super) fn annotation_value(policy: &ExposurePolicy) -> String {
    let Gateway {
        namespace,
        name,
        port,
    } = &policy.gateway;
    format!("{namespace}/{name}:{port} {}", policy.domain)
}

fn removal(route: &TlsRoute) -> Write {
    Write::Delete {
        target: Target::of(Kind::TlsRoute, route),
        why: "the Service is no longer exposed through the Gateway",
    }
}

/// Deletes `TLSRoute`s whose Service lacks the Gateway annotation. A route can be orphaned if its
/// creation races with the removal of the annotation.
pub(super) fn orphans(snapshot: &Snapshot) -> impl Iterator<Item = Write> {
    let objects = &snapshot.objects;
    let routes = objects.tls_routes.iter().flatten();
    let orphans =
        routes.filter(|it| !named(&objects.services, &it.name_any()).is_some_and(is_routed));
    orphans.map(|it| removal(it))
}

/// Returns the `TLSRoute` with this name, if it exists and the routes have been read.
fn live<'a>(snapshot: &'a Snapshot, name: &str) -> Option<&'a TlsRoute> {
    named(snapshot.objects.tls_routes.as_ref()?, name)
}

/// Returns the write that creates or updates a `TLSRoute`, if one is required.
pub(super) fn reconcile(snapshot: &Snapshot, route: Object) -> Option<Write> {
    snapshot.objects.tls_routes.as_ref()?;
    named(&snapshot.objects.services, &route.name).filter(|it| is_routed(it))?;
    let Some(live) = live(snapshot, &route.name) else {
        return Some(Write::Create(route));
    };
    let live = serde_json::to_value(live).ok()?;
    (!build::covers(&live, &route.body)).then(|| Write::Apply(route.into_patch(&live)))
}

/// Returns a write that deletes the Service's `TLSRoute` while the route exists. Afterwards,
/// returns the follow-up write `then`.
pub(super) fn after_removal(
    snapshot: &Snapshot,
    service: &Service,
    then: Option<Write>,
) -> Option<Write> {
    if !is_routed(service) {
        return then;
    }
    snapshot.objects.tls_routes.as_ref()?;
    live(snapshot, &service.name_any()).map(removal).or(then)
}

/// Explains, from the route's status, why the Gateway does not route to the Service `name`.
pub(super) fn unreachable(snapshot: &Snapshot, name: &str) -> Option<String> {
    let Some(route) = live(snapshot, name) else {
        return Some(format!(
            "TLSRoute {name} does not exist yet. If this persists, check that Gateway API 1.5 or later is installed"
        ));
    };
    let parents = route.status.iter().flat_map(|it| &it.parents);
    let conditions = parents.flat_map(|it| &it.conditions);
    let conditions = conditions.filter(|it| it.observed_generation == route.metadata.generation);
    ["Accepted", "ResolvedRefs"].into_iter().find_map(|kind| {
        match conditions.clone().find(|it| it.type_ == kind) {
            Some(it) if it.status == "True" => None,
            Some(it) => Some(format!(
                "the Gateway rejected TLSRoute {name}: {}: {}",
                it.reason, it.message
            )),
            None => Some(format!("the Gateway has not accepted TLSRoute {name} yet")),
        }
    })
}
