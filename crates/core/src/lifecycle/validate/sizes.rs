//! Rules of CPU, memory and storage.

use backlot_api::DatabaseSpec;
use backlot_api::Reason;

use super::draft::{self, Draft, Given, Quantity};
use crate::model::quantity::{self, show_bytes};
use crate::model::reason::{Refusal, refuse};
use crate::planning::desired::Growth;

/// Smallest volume that is worth asking for.
const LEAST_STORAGE_BYTES: u64 = 1 << 20;
/// Less than this and no engine comes up in time.
const LEAST_CPU_MILLIS: u64 = 50;

pub(super) fn are_quantities(draft: &Draft<'_>) -> Vec<Refusal> {
    let given = draft
        .parts
        .iter()
        .flat_map(|part| [&part.memory, &part.cpu, &part.cpu_request, &part.storage]);
    let unread = given
        .filter(|given| given.value.read.is_none())
        .map(|given| {
            let (field, text) = (&given.field, given.value.text());
            let message = format!("{field}: `{text}` is no quantity; use e.g. 500m, 2, 512Mi, 2Gi");
            refuse(Reason::InvalidQuantity, message)
        });
    let is_tiny = |given: &&Given<Quantity>| {
        given
            .value
            .read
            .is_some_and(|bytes| bytes < LEAST_STORAGE_BYTES)
    };
    let volumes = draft.parts.iter().map(|part| &part.storage);
    let tiny = volumes.filter(is_tiny).map(|given| {
        let (field, text) = (&given.field, given.value.text());
        let message =
            format!("{field}: `{text}` is too small for a volume; use at least 1Mi, e.g. 1Gi");
        refuse(Reason::InvalidQuantity, message)
    });
    let slow = draft.parts.iter().map(|part| &part.cpu).filter(|given| {
        let millis = given.value.typed.as_ref().and(given.value.read);
        millis.is_some_and(|millis| millis < LEAST_CPU_MILLIS)
    });
    let slow = slow.map(|given| {
        let (field, text) = (&given.field, given.value.text());
        let message =
            format!("{field}: `{text}` is too little for an engine; use at least 50m, e.g. 500m");
        refuse(Reason::InvalidQuantity, message)
    });
    unread.chain(tiny).chain(slow).collect()
}

/// The CPU request if it differs from the limit. Spelling out the default must not restart members.
pub(super) fn distinct_cpu_request(part: &draft::Part<'_>) -> Option<u64> {
    let request = part.cpu_request.value.read;
    request.filter(|_| request != part.cpu.value.read)
}

pub(super) fn cpu_request_is_in_range(draft: &Draft<'_>) -> Vec<Refusal> {
    let refusal = |part: &draft::Part<'_>| {
        let Given { value, field } = &part.cpu_request;
        let (text, request) = (value.typed.as_ref()?, value.read?);
        let problem = match part.cpu.value.read? {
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
    let refusal = |part: &draft::Part<'_>| {
        let Given { value, field } = &part.memory_request;
        let request = value.typed.as_ref()?;
        let limit = part.memory.value.text();
        (value.read != part.memory.value.read).then(|| {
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
        let least = part.component.minimum_memory_bytes;
        part.memory.value.read.is_some_and(|bytes| bytes < least)
    });
    let refusal = |part: &draft::Part<'_>| {
        let (field, text) = (&part.memory.field, part.memory.value.text());
        let (engine, name) = (&draft.image.manifest.engine, &part.component.name);
        let least = show_bytes(part.component.minimum_memory_bytes);
        refuse(
            Reason::MemoryTooSmall,
            format!(
                "{field}: {text} refused: {engine} needs at least {least} per member of {name}"
            ),
        )
    };
    parts.map(refusal).collect()
}

/// Whether a component's size is less than in the spec that was accepted last. Not compared with what exists: a volume that
/// somebody enlarged by hand is fine.
pub(super) fn is_lowered(draft: &Draft<'_>, part: &draft::Part<'_>) -> bool {
    let status = draft.snapshot.database.status.as_ref();
    let accepted = status.and_then(|status| status.accepted_spec.as_ref());
    accepted.is_some_and(|accepted| {
        part.storage.value.read < draft::part(accepted, part.component).storage.value.read
    })
}

/// `spec.storage.autoGrow`, if it can be read.
pub(super) fn growth(spec: &DatabaseSpec) -> Option<Growth> {
    let given = spec.storage.auto_grow.as_ref()?;
    Some(Growth {
        threshold: given.threshold_percent.unwrap_or(80),
        step: quantity::bytes(&given.increment).filter(|step| *step >= LEAST_STORAGE_BYTES)?,
        max: quantity::bytes(&given.max_size)?,
    })
}

pub(super) fn growth_is_possible(draft: &Draft<'_>) -> Vec<Refusal> {
    let largest = draft
        .parts
        .iter()
        .filter_map(|part| part.storage.value.read)
        .max()
        .unwrap_or(0);
    let why = match growth(draft.spec) {
        _ if draft.spec.storage.auto_grow.is_none() => return vec![],
        Some(growth) if growth.max >= largest => return vec![],
        Some(_) => format!(
            ".maxSize is less than the {} that volumes have at least. Raise it",
            show_bytes(largest)
        ),
        None => ": increment and maxSize are sizes of at least 1Mi, e.g. 10Gi".to_owned(),
    };
    vec![refuse(
        Reason::InvalidQuantity,
        format!("spec.storage.autoGrow{why}"),
    )]
}
