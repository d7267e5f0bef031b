//! The steps of an import after its preflight check: the copy and the cutover.

use backlot_api::import::ImportPhase;
use serde_json::json;

use super::change::{Change, Context, no_form};
use super::dialog::Form;
use super::proposal::{Proposal, Write};
use crate::backend::Purpose;
use crate::failure::Failure;
use crate::html::fields::{Choice, Field, FieldKind, FormValues};

pub const START: Change = Change {
    path: "start-import",
    label: "Start the import",
    purpose: Purpose::Administer,
    applies: |it| {
        let from = it.database.spec.import_from.as_ref();
        let import = it.status.import.as_ref();
        from.is_some_and(|it| it.preflight_only)
            && import.is_some_and(|it| it.phase == ImportPhase::Preflight && it.preflight_passed)
    },
    form: no_form,
    propose: |context, _| {
        let mut proposal = context.patch(json!({"spec": {"importFrom": {"preflightOnly": null}}}));
        let warnings = context
            .loaded
            .status
            .import
            .iter()
            .flat_map(|it| &it.warnings);
        proposal
            .effects
            .extend(warnings.map(|it| format!("Warning: {it}")));
        Ok(proposal
            .effect("Starts the import. Applications keep using the source until the cutover."))
    },
};

pub const CUTOVER: Change = Change {
    path: "cutover",
    label: "Cut over",
    purpose: Purpose::Administer,
    applies: |it| {
        it.status
            .import
            .as_ref()
            .is_some_and(|it| it.phase.accepts_cutover())
    },
    form: |_, _| {
        let steps = vec![
            Choice::new(
                "compare",
                "Compare the data",
                "Applications can still write to the source",
            ),
            Choice::new(
                "finish",
                "Finish the cutover",
                "Nothing writes to the source any more",
            ),
        ];
        Ok(Form::new(
            "Step",
            vec![Field::new("step", "Step", FieldKind::Options(steps), "")],
        ))
    },
    propose: cutover,
};

fn cutover(context: &Context, values: &FormValues) -> Result<Proposal, Failure> {
    let writes_stopped = values.get("step") == "finish";
    let spec = json!({"cutover": {"writesStopped": writes_stopped}});
    let mut all = context.operations()?.iter();
    let proposal =
        match all.find(|it| it.spec.cutover.is_some() && !it.spec.cancel && !it.is_over()) {
            None => context.request("DatabaseOperation", "cutover", values, spec),
            Some(open) if writes_stopped => context.propose(Write::Patch {
                current: json!(open),
                patch: json!({"spec": spec}),
            }),
            Some(_) => {
                return Err(Failure::bad_request(
                    "The comparison has already been started.",
                ));
            }
        };
    if !writes_stopped {
        return Ok(
            proposal.effect("Compares the data, and then waits until you finish the cutover.")
        );
    }
    let danger = "Writes that reach the source after this confirmation are not copied.";
    let effect = "Copies the remaining data, and opens the database to clients.";
    Ok(proposal.effect(effect).danger(Some(danger)))
}
