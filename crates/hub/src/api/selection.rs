//! Query parameters and selectors. `limit` is ignored, as the Kubernetes API conventions allow.

use std::sync::Arc;

use kube::ResourceExt as _;
use kube::core::{Expression, Selector, SelectorExt as _};
use serde::Deserialize;

use crate::failure::Failure;
use crate::view::Entry;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Options {
    watch: Option<String>,
    label_selector: String,
    field_selector: String,
    resource_version: String,
    pub resource_version_match: Option<String>,
    pub timeout_seconds: Option<u64>,
    pub allow_watch_bookmarks: bool,
    pub send_initial_events: Option<bool>,
    pub include_object: Option<String>,
}

impl Options {
    /// Whether the request is a watch. This must match the API server's parsing, because the API
    /// server authorized only that verb.
    pub fn is_watch(&self) -> bool {
        self.watch
            .as_ref()
            .is_some_and(|it| it != "0" && !it.eq_ignore_ascii_case("false"))
    }

    /// Returns the requested resource version, or `None` if any version is acceptable.
    ///
    /// # Errors
    ///
    /// Returns 400 if the resource version is not a number.
    pub fn revision(&self) -> Result<Option<u64>, Failure> {
        match &*self.resource_version {
            "" | "0" => Ok(None),
            text => text
                .parse()
                .map(Some)
                .map_err(|_| Failure::bad_request("resourceVersion must be a number")),
        }
    }
}

/// A field path and a function that reads the field from an object.
pub(super) type Field<K> = (&'static str, fn(&K) -> String);

pub(super) trait Selectable: Entry {
    /// The fields that a field selector may use, in addition to name and namespace.
    const FIELDS: &[Field<Self>];
}

pub(super) struct Selection<K> {
    namespace: String,
    labels: Selector,
    /// Field requirements: the field, a value, and whether the two must be equal or different.
    fields: Vec<(Field<K>, String, bool)>,
}

impl<K: Selectable> Selection<K> {
    /// Parses the label and field selectors of a request.
    ///
    /// # Errors
    ///
    /// Returns 400 if a selector is malformed or uses an unsupported field.
    pub fn parse(namespace: &str, options: &Options) -> Result<Self, Failure> {
        let mut known: Vec<Field<K>> = vec![
            ("metadata.name", |it| it.name_any()),
            ("metadata.namespace", |it| {
                it.namespace_or_empty().to_owned()
            }),
        ];
        known.extend(K::FIELDS);
        let field = |term| {
            let (path, value, is_equal) = comparison(term)?;
            Some((
                *known.iter().find(|(it, _)| *it == path)?,
                value.to_owned(),
                is_equal,
            ))
        };
        let terms = options
            .field_selector
            .split(',')
            .filter(|it| !it.is_empty());
        let fields = terms.map(field).collect::<Option<_>>().ok_or_else(|| {
            let paths: Vec<_> = known.iter().map(|(path, _)| *path).collect();
            Failure::bad_request(format!(
                "invalid fieldSelector: use = or != with one of these fields: {}",
                paths.join(", ")
            ))
        })?;
        let labels = labels(&options.label_selector).ok_or_else(|| {
            Failure::bad_request(
                "invalid labelSelector: use a selector such as a=b,c!=d,e in (f,g),!h",
            )
        })?;
        Ok(Self {
            namespace: namespace.to_owned(),
            labels,
            fields,
        })
    }

    pub fn matches(&self, object: &K) -> bool {
        (self.namespace.is_empty() || self.namespace == object.namespace_or_empty())
            && self.labels.matches(object.labels())
            && self
                .fields
                .iter()
                .all(|((_, read), value, is_equal)| (read(object) == *value) == *is_equal)
    }

    pub fn filter_entries(&self, mut all: Vec<Arc<K>>) -> Vec<Arc<K>> {
        all.retain(|it| self.matches(it));
        all
    }
}

fn comparison(term: &str) -> Option<(&str, &str, bool)> {
    let split = |sign| {
        term.split_once(sign)
            .map(|(key, value)| (key, value, sign != "!="))
    };
    ["!=", "==", "="].into_iter().find_map(split)
}

/// Parses a label selector. The `kube` crate has no parser for selectors.
fn labels(text: &str) -> Option<Selector> {
    let mut is_in_set = false;
    let terms = text.split(|c| {
        is_in_set = c == '(' || is_in_set && c != ')';
        c == ',' && !is_in_set
    });
    terms
        .map(str::trim)
        .filter(|it| !it.is_empty())
        .map(expression)
        .collect()
}

fn expression(term: &str) -> Option<Expression> {
    let word = |text: &str| {
        let text = text.trim();
        text.chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_./".contains(c))
            .then(|| text.to_owned())
    };
    if let Some((head, set)) = term.split_once('(') {
        let values = set
            .strip_suffix(')')?
            .split(',')
            .map(word)
            .collect::<Option<_>>()?;
        return match head.trim().rsplit_once(' ')? {
            (key, "in") => Some(Expression::In(word(key)?, values)),
            (key, "notin") => Some(Expression::NotIn(word(key)?, values)),
            _ => None,
        };
    }
    Some(match (comparison(term), term.strip_prefix('!')) {
        (Some((key, value, true)), _) => Expression::Equal(word(key)?, word(value)?),
        (Some((key, value, false)), _) => Expression::NotEqual(word(key)?, word(value)?),
        (None, Some(key)) => Expression::DoesNotExist(word(key)?),
        (None, None) => Expression::Exists(word(term)?),
    })
}
