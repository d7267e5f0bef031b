//! Declarative forms. A field that sets part of an object is named after its JSON pointer (RFC
//! 6901), so one list of fields both renders and parses a form.

use std::collections::BTreeMap;

use backlot_core::model::gates::hash;
use backlot_core::model::quantity;
use maud::{Markup, html};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::failure::Failure;

/// A decoded field takes about 100 bytes, however short it is in the request.
const MAX_FIELDS: usize = 2048;

/// Form values by field name.
#[derive(Clone, Default, Deserialize)]
#[serde(try_from = "BTreeMap<String, String>")]
pub struct FormValues(pub BTreeMap<String, String>);

impl TryFrom<BTreeMap<String, String>> for FormValues {
    type Error = String;

    fn try_from(values: BTreeMap<String, String>) -> Result<Self, String> {
        if values.len() > MAX_FIELDS {
            return Err(format!(
                "the form has more than {MAX_FIELDS} fields; use kubectl for this change"
            ));
        }
        Ok(Self(values))
    }
}

impl FormValues {
    /// Reads the initial values of `fields` from an object.
    pub fn of<'a>(fields: impl IntoIterator<Item = &'a Field>, object: &Value) -> Self {
        let shown = |it: &Field| Some((it.name.clone(), plain(object.pointer(&it.name)?)));
        Self(fields.into_iter().filter_map(shown).collect())
    }

    pub fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", |it| it.trim())
    }

    /// Returns these values with one more, unless it is `None`.
    pub fn with(mut self, name: &str, value: Option<impl ToString>) -> Self {
        self.0
            .extend(value.map(|it| (name.to_owned(), it.to_string())));
        self
    }

    pub fn given(&self, name: &str) -> Option<String> {
        Some(self.get(name).to_owned()).filter(|it| !it.is_empty())
    }

    /// Returns a merge patch (RFC 7386) with the fields that differ from `shown`. A cleared field
    /// is removed.
    ///
    /// # Errors
    ///
    /// Returns 400 if a value is invalid for its field.
    pub fn patch<'a>(
        &self,
        fields: impl IntoIterator<Item = &'a Field>,
        shown: &Self,
    ) -> Result<Value, Failure> {
        let mut patch = json!({});
        let is_edited = |it: &&Field| {
            it.name.starts_with('/')
                && self.0.contains_key(&it.name)
                && self.get(&it.name) != shown.get(&it.name)
        };
        for field in fields.into_iter().filter(is_edited) {
            let keys = field.name.split('/').skip(1);
            *keys.fold(&mut patch, |at, key| {
                &mut at[key.replace("~1", "/").replace("~0", "~")]
            }) = field.read(self.get(&field.name))?;
        }
        Ok(patch)
    }

    /// Renders all values as hidden inputs, so that they are submitted again.
    pub fn hidden(&self) -> Markup {
        html! { @for (name, value) in &self.0 { input type="hidden" name=(name) value=(value); } }
    }
}

pub struct Field {
    name: String,
    label: String,
    hint: String,
    kind: FieldKind,
}

pub enum FieldKind {
    Text,
    Number,
    /// A Kubernetes quantity.
    Quantity,
    /// An optional choice among these values.
    Choice(Vec<String>),
    /// Free text, with these values as suggestions.
    Suggested(Vec<String>),
    /// A required choice, with every option visible.
    Options(Vec<Choice>),
    /// A date and time in UTC.
    Time,
    /// A comma-separated list.
    List,
    /// Lines of `key=value`.
    Pairs,
    Flag,
}

/// One option of [`FieldKind::Options`].
pub struct Choice {
    pub value: String,
    pub label: String,
    pub description: String,
}

impl Choice {
    pub fn new(value: &str, label: &str, description: &str) -> Self {
        Self {
            value: value.to_owned(),
            label: label.to_owned(),
            description: description.to_owned(),
        }
    }
}

impl Field {
    pub fn new(name: &str, label: &str, kind: FieldKind, hint: &str) -> Self {
        Self {
            name: name.to_owned(),
            label: label.to_owned(),
            hint: hint.to_owned(),
            kind,
        }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn show(&self, values: &FormValues) -> Markup {
        let name = &self.name;
        let value = values.get(&self.name);
        let hint = (!self.hint.is_empty()).then(|| format!("{name}-hint"));
        let control = match &self.kind {
            FieldKind::Options(all) => return self.show_options(all, value),
            FieldKind::Choice(all) => html! {
                select id=(name) name=(name) aria-describedby=[&hint] {
                    option value="" { "–" }
                    @for it in all { option selected[it == value] { (it) } }
                    @if !value.is_empty() && all.iter().all(|it| it != value) { option selected { (value) } }
                }
            },
            FieldKind::Suggested(all) => html! {
                input id=(name) name=(name) value=(value) list={ (name) "-list" } autocapitalize="none" aria-describedby=[&hint];
                datalist id={ (name) "-list" } { @for it in all { option value=(it) {} } }
            },
            FieldKind::Pairs => html! {
                textarea id=(name) name=(name) aria-describedby=[&hint] spellcheck="false" { (value) }
            },
            FieldKind::Flag => html! {
                input id=(name) name=(name) type="checkbox" checked[!value.is_empty()] aria-describedby=[&hint];
            },
            FieldKind::Time => html! {
                input id=(name) name=(name) value=(value) type="datetime-local" step="1" aria-describedby=[&hint];
            },
            FieldKind::Number => html! {
                input id=(name) name=(name) value=(value) inputmode="numeric" aria-describedby=[&hint];
            },
            FieldKind::Text | FieldKind::Quantity | FieldKind::List => html! {
                input id=(name) name=(name) value=(value) autocapitalize="none" aria-describedby=[&hint];
            },
        };
        html! {
            .field {
                label for=(name) { (self.label) }
                (control)
                @if let Some(id) = &hint { small id=(id) { (self.hint) } }
            }
        }
    }

    fn show_options(&self, all: &[Choice], value: &str) -> Markup {
        html! {
            .options role="radiogroup" aria-label=(self.label) {
                @for it in all {
                    label {
                        input type="radio" name=(self.name) value=(it.value) checked[it.value == value] required;
                        strong { (it.label) } " " small { (it.description) }
                    }
                }
            }
        }
    }

    fn read(&self, text: &str) -> Result<Value, Failure> {
        let invalid =
            |expected| Failure::bad_request(format!("{}: `{text}` is not {expected}", self.label));
        Ok(match self.kind {
            _ if text.is_empty() => Value::Null,
            FieldKind::Quantity if quantity::millis(&text.into()).is_none() => {
                return Err(invalid("a quantity; use e.g. 500m, 2 or 4Gi"));
            }
            FieldKind::Text
            | FieldKind::Quantity
            | FieldKind::Time
            | FieldKind::Choice(_)
            | FieldKind::Suggested(_)
            | FieldKind::Options(_) => json!(text),
            FieldKind::Flag => json!(true),
            FieldKind::Number => json!(text.parse::<u32>().map_err(|_| invalid("a whole number"))?),
            FieldKind::List => text.split(',').map(str::trim).collect(),
            FieldKind::Pairs => {
                let lines = text.lines().filter(|it| !it.trim().is_empty());
                let pairs = lines.map(|it| {
                    it.split_once('=')
                        .map(|(key, value)| (key.trim(), value.trim()))
                });
                pairs
                    .collect::<Option<_>>()
                    .ok_or_else(|| invalid("lines of key=value"))?
            }
        })
    }
}

/// A titled group of fields.
pub struct Section {
    legend: String,
    pub fields: Vec<Field>,
    is_advanced: bool,
}

impl Section {
    pub fn new(legend: &str, fields: Vec<Field>) -> Self {
        Self {
            legend: legend.to_owned(),
            fields,
            is_advanced: false,
        }
    }

    /// A section that is collapsed until one of its fields has a value.
    pub fn advanced(legend: &str, fields: Vec<Field>) -> Self {
        Self {
            is_advanced: true,
            ..Self::new(legend, fields)
        }
    }

    pub fn show(&self, values: &FormValues) -> Markup {
        let fields = html! { @for it in &self.fields { (it.show(values)) } };
        let is_used = self
            .fields
            .iter()
            .any(|it| values.given(&it.name).is_some());
        html! {
            @if self.fields.is_empty() {
            } @else if self.is_advanced {
                details open[is_used] { summary { (self.legend) } fieldset aria-label=(self.legend) { (fields) } }
            } @else {
                fieldset { legend { (self.legend) } (fields) }
            }
        }
    }
}

/// Renders the button that submits the value `apply`. A destructive plan also has the field
/// `confirm`, into which the user types a name.
pub fn apply_button(name_to_type: Option<&str>, values: &FormValues) -> Markup {
    html! {
        @if let Some(name) = name_to_type {
            .narrow { (Field::new("confirm", &format!("Type {name} to confirm"), FieldKind::Text, "").show(values)) }
            button.danger name="apply" value="yes" { "Apply this plan" }
        } @else {
            button.primary name="apply" value="yes" { "Apply this plan" }
        }
    }
}

/// Identifies the content of a plan, so that only the plan that the user has reviewed is applied.
pub struct Fingerprint(pub String);

impl Fingerprint {
    /// Name of the hidden value.
    pub const FIELD: &str = "reviewed";

    pub fn of(content: &str) -> Self {
        Self(hash(&json!(content)))
    }

    /// # Errors
    ///
    /// Returns 409 if the user has `reviewed` another plan.
    pub fn check(&self, reviewed: Option<&str>) -> Result<(), Failure> {
        if reviewed.is_some_and(|it| it != self.0) {
            let message = "The plan has changed since you reviewed it, so nothing was applied. \
                           Review it again.";
            return Err(Failure::new(http::StatusCode::CONFLICT, message));
        }
        Ok(())
    }
}

/// Formats a JSON scalar without quotes.
pub fn plain(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}
