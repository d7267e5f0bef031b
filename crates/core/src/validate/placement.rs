//! Rules of `spec.placement`.

use k8s_openapi::api::core::v1::Toleration;

use super::draft::Draft;
use crate::reason::{Refusal, refuse};

/// Taints of the nodes that run Kubernetes itself.
const CONTROL_PLANE: [&str; 2] = [
    "node-role.kubernetes.io/control-plane",
    "node-role.kubernetes.io/master",
];

/// Whether Kubernetes takes a text as the value of a label, or as the last part of its name.
fn is_label(text: &str) -> bool {
    let is_inner = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let has_good_ends = || {
        let ends = text.chars().next().into_iter().chain(text.chars().last());
        ends.into_iter().all(|c| c.is_ascii_alphanumeric())
    };
    text.len() <= 63 && text.chars().all(is_inner) && has_good_ends()
}

fn is_label_name(text: &str) -> bool {
    let (prefix, name) = text.split_once('/').unwrap_or(("x", text));
    let is_domain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-.".contains(c);
    prefix.len() <= 253
        && !name.is_empty()
        && is_label(name)
        && !prefix.is_empty()
        && prefix.chars().all(is_domain)
}

/// The API server would refuse the pods, when the old ones are gone.
pub(super) fn is_made_of_labels(draft: &Draft<'_>) -> Vec<Refusal> {
    let placement = &draft.spec.placement;
    let selectors = placement.node_selector.iter();
    let selectors = selectors.map(|(name, value)| ("nodeSelector".to_owned(), &**name, &**value));
    let tolerations = placement.tolerations.iter().enumerate();
    let tolerations = tolerations.filter_map(|(index, toleration)| {
        let value = toleration.value.as_deref().unwrap_or_default();
        let key = toleration.key.as_deref().filter(|key| !key.is_empty())?;
        Some((format!("tolerations[{index}]"), key, value))
    });
    let bad = selectors
        .chain(tolerations)
        .filter(|(_, name, value)| !is_label_name(name) || !is_label(value));
    let refusal = |(field, name, value): (String, &str, &str)| {
        refuse(
            "PlacementRefused",
            format!(
                "spec.placement.{field}: `{name}: {value}` refused: no node can have such a label or \
                 taint. They are made of letters, digits, -, _ and ."
            ),
        )
    };
    bad.map(refusal).collect()
}

/// Who may make a Database is not therefore let onto the nodes of Kubernetes itself.
pub(super) fn is_allowed(draft: &Draft<'_>) -> Vec<Refusal> {
    if draft.snapshot.operator.control_plane {
        return vec![];
    }
    let tolerations = draft.spec.placement.tolerations.iter().enumerate();
    let refusal = |(index, toleration): (usize, &Toleration)| {
        let key = toleration.key.as_deref().unwrap_or_default();
        let what = if key.is_empty() {
            "every taint"
        } else {
            CONTROL_PLANE.into_iter().find(|taint| *taint == key)?
        };
        Some(refuse(
            "PlacementRefused",
            format!(
                "spec.placement.tolerations[{index}]: {what} refused: members would run on control-plane \
                 nodes. Name the taints of the nodes that are meant for databases"
            ),
        ))
    };
    tolerations.filter_map(refusal).collect()
}

/// Domains of labels and annotations by which a pod gets networks, privileges or a sidecar, or is taken for another one.
const RESERVED: [&str; 11] = [
    "backlot.dev",
    "kubernetes.io",
    "k8s.io",
    "cncf.io",
    "projectcalico.org",
    "cilium.io",
    "ovn.org",
    "openshift.io",
    "amazonaws.com",
    "istio.io",
    "linkerd.io",
];
/// Of these, what does no harm.
const HARMLESS: [&str; 3] = [
    "app.kubernetes.io/part-of",
    "cluster-autoscaler.kubernetes.io/safe-to-evict",
    "kubectl.kubernetes.io/default-container",
];

/// Who may make a Database may not therefore make any pod.
pub(super) fn takes_no_privileges(draft: &Draft<'_>) -> Vec<Refusal> {
    let placement = &draft.spec.placement;
    let refusal = |field: &str, what: &str, why: &str| {
        refuse(
            "PlacementRefused",
            format!("spec.placement.{field}: `{what}` refused: {why}"),
        )
    };
    let labels = placement
        .pod_labels
        .iter()
        .map(|(key, value)| ("podLabels", key, is_label(value)));
    let annotations = placement
        .pod_annotations
        .keys()
        .map(|key| ("podAnnotations", key, true));
    let mut refusals = vec![];
    for (field, key, has_good_value) in labels.chain(annotations) {
        let domain = format!(".{}", key.split_once('/').unwrap_or_default().0);
        if !is_label_name(key) || !has_good_value {
            refusals.push(refusal(
                field,
                key,
                "names, and values of labels, are made of letters, digits, -, _ and .",
            ));
        } else if key.starts_with("io.") {
            refusals.push(refusal(field, key, "container runtimes read such names"));
        } else if RESERVED
            .iter()
            .any(|it| domain.ends_with(&format!(".{it}")))
            && !HARMLESS.contains(&&**key)
        {
            refusals.push(refusal(
                field,
                key,
                "its domain is reserved. Use one of your own",
            ));
        }
    }
    let zone = placement.zone_label.iter().filter(|it| !is_label_name(it));
    refusals.extend(zone.map(|it| refusal("zoneLabel", it, "no node can have such a label")));
    let priority = placement
        .priority_class_name
        .iter()
        .filter(|it| it.starts_with("system-"));
    refusals.extend(priority.map(|it| {
        refusal(
            "priorityClassName",
            it,
            "it is for Kubernetes itself. Name another PriorityClass",
        )
    }));
    refusals
}
