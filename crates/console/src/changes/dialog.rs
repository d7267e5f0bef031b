//! The steps that all changes share: form, plan with YAML, confirmation, write.
//!
//! Invariants: a change that the plan refuses is never written. A change applies only to the
//! revision of the Database for which its form was shown. A destructive change is written only if
//! the user has typed the Database's name.

use axum::response::{IntoResponse as _, Redirect, Response};
use backlot_api::fleet::Address;
use backlot_api::{Database, labels};
use backlot_client::members::{self, Inspections, Query};
use backlot_client::preview::{self, Report, STEP};
use http::{Method, StatusCode};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::ListParams;
use kube::{Api, Client};
use maud::{Markup, html};
use serde_json::{Value, json};

use super::proposal::{Mode, Proposal, Write};
use crate::backend::Purpose;
use crate::caller::Caller;
use crate::failure::Failure;
use crate::html::fields::{Field, Fingerprint, FormValues, Section, apply_button};
use crate::html::layout::{alerts, code, path, table};

/// Name of the hidden value that makes the names of requests unique.
pub const REQUEST_ID: &str = "id";
const REVISION: &str = "revision";

/// The form of a change.
#[derive(Default)]
pub struct Form {
    pub introduction: Option<Markup>,
    pub sections: Vec<Section>,
    /// The values with which the form opens. Those without a field are submitted unchanged.
    pub initial: FormValues,
}

impl Form {
    pub fn new(legend: &str, fields: Vec<Field>) -> Self {
        let sections = vec![Section::new(legend, fields)];
        Self {
            sections,
            ..Self::default()
        }
    }

    pub fn fields(&self) -> impl Iterator<Item = &Field> {
        self.sections.iter().flat_map(|it| &it.fields)
    }
}

/// One request for a change.
pub struct Dialog<'a> {
    pub caller: &'a Caller,
    pub client: &'a Client,
    pub at: &'a Address,
    pub title: String,
    /// The current revision of the Database. Empty if it does not exist yet.
    pub revision: String,
    pub form: Form,
}

type Propose<'a> = &'a (dyn Fn(&FormValues) -> Result<Proposal, Failure> + Sync);

/// A proposal after its dry run.
struct Review {
    proposal: Proposal,
    /// The operator's plan, if a Database's spec is written.
    report: Option<Report>,
    /// Why the user cannot apply the change. The YAML is still useful for a pull request.
    denial: Option<Failure>,
}

impl Dialog<'_> {
    pub async fn respond(
        &self,
        method: &Method,
        mut values: FormValues,
        propose: Propose<'_>,
    ) -> Response {
        let is_submitted = method == Method::POST;
        if !is_submitted || values.get(REVISION) != self.revision {
            values = self.initial_values();
            if is_submitted {
                let message = "This Database was modified after you opened the form, so your \
                               changes were not applied. The form now shows the current values.";
                return self.page(StatusCode::CONFLICT, &alerts([message]), &values);
            }
            if self.form.fields().next().is_some() {
                return self.page(StatusCode::OK, &html! {}, &values);
            }
        }
        let typed_name = values.0.remove("confirm");
        let reviewed = values.0.remove(Fingerprint::FIELD);
        let outcome = if values.0.remove("apply").is_some() {
            self.apply(&values, typed_name, reviewed, propose).await
        } else {
            let review = self.review(&values, propose).await;
            review.map(|it| self.page(StatusCode::OK, &self.plan(&it, &values), &values))
        };
        outcome.unwrap_or_else(|it| self.page(it.code, &alerts(it.message.lines()), &values))
    }

    fn initial_values(&self) -> FormValues {
        let id = Timestamp::now().strftime("%Y%m%d-%H%M%S");
        let values = self.form.initial.clone().with(REQUEST_ID, Some(id));
        values.with(REVISION, Some(&self.revision))
    }

    async fn apply(
        &self,
        values: &FormValues,
        typed_name: Option<String>,
        reviewed: Option<String>,
        propose: Propose<'_>,
    ) -> Result<Response, Failure> {
        let review = self.review(values, propose).await?;
        if let Some(denial) = review.denial {
            return Err(denial);
        }
        self.fingerprint(&review).check(reviewed.as_deref())?;
        let name = &self.at.name;
        if review.proposal.danger.is_some() && typed_name.as_deref().map(str::trim) != Some(name) {
            let message = format!("Type {name} to confirm. Nothing was changed.");
            let above = html! { (alerts([message])) (self.plan(&review, values)) };
            return Ok(self.page(StatusCode::BAD_REQUEST, &above, values));
        }
        let user = self.caller.user.name();
        review
            .proposal
            .write
            .send(self.client, user, Mode::Persist)
            .await?;
        tracing::info!(user, database = %self.at, change = self.title, "applied");
        Ok(Redirect::to(&review.proposal.next).into_response())
    }

    /// Covers what can change without a new revision: the class's defaults in the manifest of a new
    /// Database, and the image that an edit selects from the class. It omits the predicted
    /// changes and steps, because they vary while the operator applies earlier edits.
    fn fingerprint(&self, review: &Review) -> Fingerprint {
        let manifest = (self.revision.is_empty()).then(|| review.proposal.write.yaml());
        let image = review.report.as_ref().map(|it| &it.image);
        Fingerprint::of(&json!([manifest, image]).to_string())
    }

    async fn review(&self, values: &FormValues, propose: Propose<'_>) -> Result<Review, Failure> {
        let mut proposal = propose(values)?;
        if self.caller.is_hub()
            && let Write::Create(object) = &mut proposal.write
            && object["kind"] == "Database"
        {
            // A site requires this annotation from the hub.
            object["metadata"]["annotations"][labels::FORBID_ADOPTION] = json!("true");
            let name = object["metadata"]["name"].as_str().unwrap_or_default();
            refuse_adoption(self.client, &self.at.namespace, name).await?;
        }
        let write = &proposal.write;
        let (object, denial) = match write
            .send(self.client, self.caller.user.name(), Mode::DryRun)
            .await
        {
            Err(it) if it.code == StatusCode::FORBIDDEN => (write.expected(), Some(it)),
            object => (object?, None),
        };
        let mut report = None;
        if let Some(object) = object.filter(|it| it["kind"] == "Database") {
            let planned = Box::pin(self.operator_plan(object)).await?;
            if !planned.refused.is_empty() && proposal.needs_valid_spec {
                let reasons = planned.refused.join("\n");
                return Err(Failure::new(StatusCode::UNPROCESSABLE_ENTITY, reasons));
            }
            let preview = &planned.preview;
            let is_irreversible =
                preview.point_of_no_return.is_some() || !preview.warnings.is_empty();
            // The approval of such a plan asks for the name instead.
            if is_irreversible && preview.approval.is_none() && !planned.is_new {
                let danger = "Reverting this edit does not undo all of its effects.";
                proposal.danger.get_or_insert_with(|| danger.to_owned());
            }
            report = Some(planned).filter(|it| it.refused.is_empty());
        }
        Ok(Review {
            proposal,
            report,
            denial,
        })
    }

    async fn operator_plan(&self, object: Value) -> Result<Report, Failure> {
        let database: Database = serde_json::from_value(object)?;
        let (mut pods, mut inspections) = (vec![], Inspections::new());
        if let Ok(client) = self.caller.client(Purpose::Administer, self.at).await {
            pods = members::list_pods(&client, &database)
                .await
                .unwrap_or_default();
            inspections = self.caller.inspect(&client, &pods, Query::Status).await?;
        }
        Ok(preview::plan(self.client, database, pods, inspections).await?)
    }

    fn plan(&self, review: &Review, values: &FormValues) -> Markup {
        let Review {
            proposal,
            report,
            denial,
        } = review;
        let fingerprint = self.fingerprint(review).0;
        html! {
            form.plan method="post" aria-label="Plan" {
                h2 { "Plan" }
                @if let Some(it) = &proposal.danger { p.alert { (it) } }
                @if let Some(report) = report {
                    p { strong { (report.headline()) } }
                    @let steps = report.steps();
                    @if !steps.is_empty() { (table("Steps", STEP, steps)) }
                    @for it in report.remarks() { p { (it) } }
                }
                @for it in &proposal.effects { p { (it) } }
                details open[denial.is_some()] { summary { "YAML for GitOps" } (code("YAML", &proposal.write.yaml())) }
                (values.clone().with(Fingerprint::FIELD, Some(fingerprint)).hidden())
                @if let Some(denial) = denial {
                    (alerts([format!("You cannot apply this change here: {}", denial.message)]))
                } @else {
                    (apply_button(proposal.danger.as_ref().map(|_| &*self.at.name), values))
                }
            }
        }
    }

    fn page(&self, code: StatusCode, above: &Markup, values: &FormValues) -> Response {
        let mut hidden = values.clone();
        for field in self.form.fields() {
            hidden.0.remove(field.name());
        }
        let back = if self.revision.is_empty() {
            "/new".to_owned()
        } else {
            path(self.at)
        };
        let content = html! {
            p { a href=(back) { "Back" } }
            (above)
            @if let Some(introduction) = &self.form.introduction { (introduction) }
            @if self.form.fields().next().is_some() {
                form method="post" {
                    (hidden.hidden())
                    @for section in &self.form.sections { (section.show(values)) }
                    p { button.primary { "Show plan" } }
                }
            }
        };
        (code, self.caller.page(&self.title, &content)).into_response()
    }
}

/// Fails if volumes of a deleted Database have this name. The operator would refuse a Database
/// that the hub creates with that name, and the hub could not delete it.
pub async fn refuse_adoption(client: &Client, namespace: &str, name: &str) -> Result<(), Failure> {
    let api = Api::<PersistentVolumeClaim>::namespaced(client.clone(), namespace);
    let own = ListParams::default().labels(&format!("{}={name}", labels::DATABASE));
    if api.list_metadata(&own).await?.items.is_empty() {
        return Ok(());
    }
    let message = format!(
        "Volumes of a Database named {name} exist at this site. Choose another name. To adopt retained \
         volumes, use kubectl at the site."
    );
    Err(Failure::new(StatusCode::CONFLICT, message))
}
