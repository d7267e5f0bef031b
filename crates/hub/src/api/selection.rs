//! The query of a request, and which objects it is about. `limit` is ignored, as Kubernetes' conventions allow.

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
    /// Read as the API server reads it, which has checked the right to just that verb.
    pub fn is_watch(&self) -> bool {
        self.watch
            .as_ref()
            .is_some_and(|it| it != "0" && !it.eq_ignore_ascii_case("false"))
    }

    /// `None` if any will do.
    pub fn revision(&self) -> Result<Option<u64>, Failure> {
        match &*self.resource_version {
            "" | "0" => Ok(None),
            text => text
                .parse()
                .map(Some)
                .map_err(|_| Failure::bad_request("resourceVersion: it is no number")),
        }
    }
}

/// A field's path, and its value in an object.
pub(super) type Field<K> = (&'static str, fn(&K) -> String);

pub(super) trait Selectable: Entry {
    /// What a field selector may name, beside name and namespace.
    const FIELDS: &[Field<Self>];
}

pub(super) struct Selection<K> {
    namespace: String,
    labels: Selector,
    /// Each with a value, and whether it must be equal to that.
    fields: Vec<(Field<K>, String, bool)>,
}

impl<K: Selectable> Selection<K> {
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
                "fieldSelector: use = or != with {}",
                paths.join(", ")
            ))
        })?;
        let labels = labels(&options.label_selector).ok_or_else(|| {
            Failure::bad_request("labelSelector: use e.g. a=b,c!=d,e in (f,g),!h")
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

    pub fn among(&self, mut all: Vec<Arc<K>>) -> Vec<Arc<K>> {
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

/// kube matches selectors and prints them, but reads none.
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
