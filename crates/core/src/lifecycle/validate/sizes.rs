//! Validates CPU, memory and storage.

use backlot_api::DatabaseSpec;
use backlot_api::Reason;

use super::draft::{self, Draft, FieldValue, Quantity};
use crate::model::quantity::{self, format_bytes};
use crate::model::reason::{Refusal, refuse};
use crate::planning::cluster;
use crate::planning::desired::Growth;

/// Minimum volume size.
const MIN_STORAGE_BYTES: u64 = 1 << 20;
/// Minimum CPU limit. With less, no engine starts within its timeout.
const MIN_CPU_MILLIS: u64 = 50;

pub(super) fn are_quantities(draft: &Draft<'_>) -> Vec<Refusal> {
    let given = draft
        .parts
        .iter()
        .flat_map(|part| [&part.memory, &part.cpu, &part.cpu_request, &part.storage]);
    let invalid = given
        .filter(|given| given.value.parsed.is_none())
        .map(|given| {
            let (field, text) = (&given.field, given.value.text());
            let examples = if field.ends_with("cpu") {
                "500m or 2"
            } else {
                "512Mi or 2Gi"
            };
            let message = format!("{field}: `{text}` is not a valid quantity; use e.g. {examples}");
            refuse(Reason::InvalidQuantity, message)
        });
    let is_tiny = |given: &&FieldValue<Quantity>| {
        given
            .value
            .parsed
            .is_some_and(|bytes| bytes < MIN_STORAGE_BYTES)
    };
    let volumes = draft.parts.iter().map(|part| &part.storage);
    let tiny = volumes.filter(is_tiny).map(|given| {
        let (field, text) = (&given.field, given.value.text());
        let message =
            format!("{field}: `{text}` is too small for a volume; use at least 1Mi, e.g. 1Gi");
        refuse(Reason::InvalidQuantity, message)
    });
    let slow = draft.parts.iter().map(|part| &part.cpu).filter(|given| {
        let millis = given.value.raw.as_ref().and(given.value.parsed);
        millis.is_some_and(|millis| millis < MIN_CPU_MILLIS)
    });
    let slow = slow.map(|given| {
        let (field, text) = (&given.field, given.value.text());
        let message = format!(
            "{field}: `{text}` is too little CPU for an engine; use at least 50m, e.g. 500m"
        );
        refuse(Reason::InvalidQuantity, message)
    });
    invalid.chain(tiny).chain(slow).collect()
}

/// Returns the CPU request only if it differs from the limit. A request equal to the limit is the
/// default, so setting it explicitly must not restart members.
pub(super) fn distinct_cpu_request(part: &draft::ComponentDraft<'_>) -> Option<u64> {
    let request = part.cpu_request.value.parsed;
    request.filter(|_| request != part.cpu.value.parsed)
}

pub(super) fn cpu_request_is_in_range(draft: &Draft<'_>) -> Vec<Refusal> {
    let refusal = |part: &draft::ComponentDraft<'_>| {
        let FieldValue { value, field } = &part.cpu_request;
        let (text, request) = (value.raw.as_ref()?, value.parsed?);
        let problem = match part.cpu.value.parsed? {
            _ if request == 0 => "is zero. Use at least 1m, or remove the field",
            limit if limit > 0 && request > limit => {
                "exceeds the limit. Lower the request, or raise or remove limits.cpu"
            }
            _ => return None,
        };
        Some(refuse(
            Reason::InvalidQuantity,
            format!("{field}: `{text}` {problem}"),
        ))
    };
    draft.parts.iter().filter_map(refusal).collect()
}

pub(super) fn memory_request_equals_limit(draft: &Draft<'_>) -> Vec<Refusal> {
    let refusal = |part: &draft::ComponentDraft<'_>| {
        let FieldValue { value, field } = &part.memory_request;
        let request = value.raw.as_ref()?;
        let limit = part.memory.value.text();
        (value.parsed != part.memory.value.parsed).then(|| {
            let message = format!(
                "{field}: `{request}` differs from limits.memory `{limit}`. Memory cannot be \
                 overcommitted. Set only one of the two, or make them equal"
            );
            refuse(Reason::InvalidQuantity, message)
        })
    };
    draft.parts.iter().filter_map(refusal).collect()
}

pub(super) fn memory_is_enough(draft: &Draft<'_>) -> Vec<Refusal> {
    let parts = draft.parts.iter().filter(|part| {
        let minimum = part.component.minimum_memory_bytes;
        part.memory
            .value
            .parsed
            .is_some_and(|bytes| bytes < minimum)
    });
    let refusal = |part: &draft::ComponentDraft<'_>| {
        let (field, text) = (&part.memory.field, part.memory.value.text());
        let (engine, name) = (&draft.image.manifest.engine, &part.component.name);
        let minimum = format_bytes(part.component.minimum_memory_bytes);
        refuse(
            Reason::MemoryTooSmall,
            format!(
                "{field}: {text} refused: {engine} needs at least {minimum} per member of component {name}"
            ),
        )
    };
    parts.map(refusal).collect()
}

/// Refuses to lower a memory limit below what the members need for their data (SPEC §5.3).
pub(super) fn lower_memory_holds_the_data(draft: &Draft<'_>) -> Vec<Refusal> {
    let refusal = |part: &draft::ComponentDraft<'_>| {
        let status = draft.snapshot.database.status.as_ref()?;
        let accepted = draft::part(status.accepted_spec.as_ref()?, part.component);
        let desired = part.memory.value.parsed?;
        // `memory_is_enough` reports a limit below the engine's own minimum.
        if !(part.component.minimum_memory_bytes..accepted.memory.value.parsed?).contains(&desired)
        {
            return None;
        }
        let needed = status
            .groups
            .iter()
            .filter(|group| group.component == part.component.name)
            // Reverting an increase is allowed while members still have the earlier limit.
            .filter(|group| group.revisions.iter().all(|it| desired < it.memory_bytes))
            .filter_map(|group| {
                cluster::reported_minimum_memory(draft.snapshot, group)
                    .or(group.minimum_memory_bytes)
            })
            .max()?;
        let (field, text) = (&part.memory.field, part.memory.value.text());
        let message = format!(
            "{field}: {text} refused: members need at least {} for their current data and \
             settings. Use a higher limit, or first lower the memory settings in a separate edit. \
             If the engine keeps its data in memory, deleting data also helps",
            format_bytes(needed)
        );
        (desired < needed).then(|| refuse(Reason::MemoryTooSmall, message))
    };
    draft.parts.iter().filter_map(refusal).collect()
}

/// Whether a component's storage size is smaller than in the last accepted spec. Existing claims
/// are not compared, because a manually expanded volume is allowed.
pub(super) fn is_lowered(draft: &Draft<'_>, part: &draft::ComponentDraft<'_>) -> bool {
    draft
        .snapshot
        .database
        .accepted_spec()
        .is_some_and(|accepted| {
            part.storage.value.parsed < draft::part(accepted, part.component).storage.value.parsed
        })
}

/// Parses `spec.storage.autoGrow`. Returns `None` if it is unset or invalid.
pub(super) fn growth(spec: &DatabaseSpec) -> Option<Growth> {
    let given = spec.storage.auto_grow.as_ref()?;
    Some(Growth {
        threshold: given.threshold_percent.unwrap_or(80),
        step: quantity::bytes(&given.increment).filter(|step| *step >= MIN_STORAGE_BYTES)?,
        max: quantity::bytes(&given.max_size)?,
    })
}

pub(super) fn growth_is_possible(draft: &Draft<'_>) -> Vec<Refusal> {
    let largest = draft
        .parts
        .iter()
        .filter(|part| !part.component.stateless)
        .filter_map(|part| part.storage.value.parsed)
        .max()
        .unwrap_or(0);
    let why = match growth(draft.spec) {
        _ if draft.spec.storage.auto_grow.is_none() => return vec![],
        Some(growth) if growth.max >= largest => return vec![],
        Some(_) => format!(
            ".maxSize is less than the volume size of {}. Raise it",
            format_bytes(largest)
        ),
        None => ": increment and maxSize must be sizes of at least 1Mi, e.g. 10Gi".to_owned(),
    };
    vec![refuse(
        Reason::InvalidQuantity,
        format!("spec.storage.autoGrow{why}"),
    )]
}
