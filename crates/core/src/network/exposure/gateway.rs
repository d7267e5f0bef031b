//! The `TLSRoute`s of a Database: one for each Service that says so.
//!
//! Invariant: a Service says so before its route is made and until that is gone, so none is left behind, whatever becomes of the installation's values.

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

/// What a Service says of its route: another Gateway or domain is another way in.
pub(super) fn mark(policy: &ExposurePolicy) -> String {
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
        why: "the Gateway is to lead there no more",
    }
}

/// Removes routes of which no Service knows: one may have been made just as its Service gave it up.
pub(super) fn strays(snapshot: &Snapshot) -> impl Iterator<Item = Write> {
    let objects = &snapshot.objects;
    let routes = objects.tls_routes.iter().flatten();
    let strays =
        routes.filter(|it| !named(&objects.services, &it.name_any()).is_some_and(is_routed));
    strays.map(|it| removal(it))
}

/// The route of this name, if routes are known.
fn live<'a>(snapshot: &'a Snapshot, name: &str) -> Option<&'a TlsRoute> {
    named(snapshot.objects.tls_routes.as_ref()?, name)
}

/// The write that a route needs, if any.
pub(super) fn keep(snapshot: &Snapshot, route: Object) -> Option<Write> {
    snapshot.objects.tls_routes.as_ref()?;
    named(&snapshot.objects.services, &route.name).filter(|it| is_routed(it))?;
    let Some(live) = live(snapshot, &route.name) else {
        return Some(Write::Create(route));
    };
    let live = serde_json::to_value(live).ok()?;
    (!build::covers(&live, &route.body)).then(|| Write::Apply(route.at(&live)))
}

/// For a Service that is to have no route: `then`, once it has none.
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

/// Why the Gateway does not lead to the Service with this name, as far as it says.
pub(super) fn unreachable(snapshot: &Snapshot, name: &str) -> Option<String> {
    let Some(route) = live(snapshot, name) else {
        return Some(format!(
            "TLSRoute {name} is not there yet. If this lasts: it needs the Gateway API 1.5 or later"
        ));
    };
    let parents = route.status.iter().flat_map(|it| &it.parents);
    let said = parents.flat_map(|it| &it.conditions);
    let said = said.filter(|it| it.observed_generation == route.metadata.generation);
    ["Accepted", "ResolvedRefs"].into_iter().find_map(|kind| {
        match said.clone().find(|it| it.type_ == kind) {
            Some(it) if it.status == "True" => None,
            Some(it) => Some(format!(
                "the Gateway refuses TLSRoute {name}: {} {}",
                it.reason, it.message
            )),
            None => Some(format!("the Gateway has not taken TLSRoute {name} yet")),
        }
    })
}
