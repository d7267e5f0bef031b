//! Forms as data. A field is named by the JSON pointer (RFC 6901) of what it sets, so one list of them gives the form and
//! reads it.

use std::collections::BTreeMap;

use backlot_core::model::quantity;
use maud::{Markup, html};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::failure::Failure;

/// What a person has typed, by field.
#[derive(Clone, Default, Deserialize)]
#[serde(transparent)]
pub(super) struct FormValues(pub BTreeMap<String, String>);

impl FormValues {
    /// What fields show for an object.
    pub fn of<'a>(fields: impl IntoIterator<Item = &'a Field>, object: &Value) -> Self {
        let shown = |it: &Field| Some((it.name.clone(), plain(object.pointer(&it.name)?)));
        Self(fields.into_iter().filter_map(shown).collect())
    }

    pub fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", |it| it.trim())
    }

    pub fn given(&self, name: &str) -> Option<String> {
        Some(self.get(name).to_owned()).filter(|it| !it.is_empty())
    }

    /// A merge patch (RFC 7386) with the fields that differ from what was shown; one that was emptied is removed.
    pub fn patch<'a>(
        &self,
        fields: impl IntoIterator<Item = &'a Field>,
        shown: &Self,
    ) -> Result<Value, Failure> {
        let mut patch = json!({});
        let is_edited = |it: &&Field| {
            self.0.contains_key(&it.name) && self.get(&it.name) != shown.get(&it.name)
        };
        for field in fields.into_iter().filter(is_edited) {
            let keys = field.name.split('/').skip(1);
            *keys.fold(&mut patch, |at, key| {
                &mut at[key.replace("~1", "/").replace("~0", "~")]
            }) = field.read(self.get(&field.name))?;
        }
        Ok(patch)
    }

    /// All of it, to be sent once more.
    pub fn hidden(&self) -> Markup {
        html! { @for (name, value) in &self.0 { input type="hidden" name=(name) value=(value); } }
    }
}

pub(super) struct Field {
    name: String,
    label: String,
    hint: String,
    kind: Kind,
}

pub(super) enum Kind {
    Text,
    Number,
    /// As Kubernetes writes them.
    Quantity,
    /// One of these, or nothing.
    Choice(Vec<String>),
    /// Words, with commas between.
    List,
    /// Lines of `key=value`.
    Pairs,
    Flag,
}

impl Field {
    pub fn new(name: &str, label: &str, kind: Kind, hint: &str) -> Self {
        Self {
            name: name.to_owned(),
            label: label.to_owned(),
            hint: hint.to_owned(),
            kind,
        }
    }

    pub fn show(&self, typed: &FormValues) -> Markup {
        let name = &self.name;
        let value = typed.get(&self.name);
        let hint = (!self.hint.is_empty()).then(|| format!("{name}-hint"));
        html! {
            .field {
                label for=(name) { (self.label) }
                @match &self.kind {
                    Kind::Choice(all) => select id=(name) name=(name) aria-describedby=[&hint] {
                        option value="" { "–" }
                        @for it in all { option selected[it == value] { (it) } }
                        @if !value.is_empty() && all.iter().all(|it| it != value) { option selected { (value) } }
                    },
                    Kind::Pairs => textarea id=(name) name=(name) aria-describedby=[&hint] spellcheck="false" { (value) },
                    Kind::Flag => input id=(name) name=(name) type="checkbox" checked[!value.is_empty()] aria-describedby=[&hint];,
                    Kind::Number => input id=(name) name=(name) value=(value) inputmode="numeric" aria-describedby=[&hint];,
                    Kind::Text | Kind::Quantity | Kind::List => input id=(name) name=(name) value=(value) autocapitalize="none" aria-describedby=[&hint];,
                }
                @if let Some(id) = &hint { small id=(id) { (self.hint) } }
            }
        }
    }

    fn read(&self, text: &str) -> Result<Value, Failure> {
        let wrong = |what| Failure::bad_request(format!("{}: `{text}` is not {what}", self.label));
        Ok(match self.kind {
            _ if text.is_empty() => Value::Null,
            Kind::Quantity if quantity::millis(&text.into()).is_none() => {
                return Err(wrong("a quantity; use e.g. 500m, 2 or 4Gi"));
            }
            Kind::Text | Kind::Quantity | Kind::Choice(_) => json!(text),
            Kind::Flag => json!(true),
            Kind::Number => json!(text.parse::<u32>().map_err(|_| wrong("a whole number"))?),
            Kind::List => text.split(',').map(str::trim).collect(),
            Kind::Pairs => {
                let lines = text.lines().filter(|it| !it.trim().is_empty());
                let pairs = lines.map(|it| {
                    it.split_once('=')
                        .map(|(key, value)| (key.trim(), value.trim()))
                });
                pairs
                    .collect::<Option<_>>()
                    .ok_or_else(|| wrong("lines of key=value"))?
            }
        })
    }
}

pub(super) fn fieldset(legend: &str, fields: &[Field], typed: &FormValues) -> Markup {
    html! { @if !fields.is_empty() { fieldset { legend { (legend) } @for it in fields { (it.show(typed)) } } } }
}

/// A scalar without quotes.
pub(super) fn plain(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}
