//! Engine settings: their schema in the manifest, and validation of user values (SPEC.md §8).
//!
//! A setting is a flat key with a scalar value. The schema is a subset of JSON Schema, so editors
//! can use it directly.

use std::cmp::Ordering::{self, Equal, Less};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// When a changed value takes effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Apply {
    /// The setting is applied to the running engine by the `reconfigure` verb.
    Live,
    /// The setting takes effect at the engine's next start; the operator restarts members one at a
    /// time.
    #[default]
    Restart,
    /// The setting applies only when the database is created. Later changes are rejected.
    Immutable,
}

/// The data type of an engine setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum SettingType {
    /// Text.
    String,
    /// A whole number.
    Integer,
    /// A number.
    Number,
    /// `true` or `false`.
    Boolean,
    /// A size with an optional unit (`64MB`, `64Mi`, `65536`); limits are in bytes.
    Bytes,
    /// A duration with a unit (`500ms`, `30s`, `5min`, `1h`, `2d`); limits are in milliseconds.
    Duration,
    /// One line in the engine's own syntax and units, which only the engine validates. The default
    /// is documentation and is never passed to verbs. Since 0.13.
    Native,
}

/// A setting that users can change (SPEC.md §8).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Setting {
    /// Type of the value.
    #[serde(rename = "type")]
    pub kind: SettingType,
    /// A one-sentence description for users.
    #[serde(default)]
    pub description: String,
    /// When a changed value takes effect.
    #[serde(default)]
    pub apply: Apply,
    /// The setting's default value, which is passed to verbs. If the image computes the default
    /// instead, describe it in words, such as `1/4 of memory`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default: Option<Value>,
    /// A reasonable non-default value, as a user would write it. Used in documentation and in tests
    /// that change the setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub example: Option<String>,
    /// Smallest value: a number, bytes or milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub minimum: Option<f64>,
    /// Largest value: a number, bytes or milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maximum: Option<f64>,
    /// The amount by which the value must at least exceed the component's member count. For
    /// resources that each member uses on the others, such as replication connections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub minimum_above_members: Option<u32>,
    /// The only values allowed.
    #[serde(default, rename = "enum", skip_serializing_if = "Vec::is_empty")]
    pub allowed: Vec<String>,
    /// Whether the leader or the followers are updated first when the value is raised. Some engines
    /// reject a follower whose value is lower than the leader's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raise_first_on: Option<RoleOrder>,
}

/// A setting as passed to a verb: its declaration and its desired value (SPEC.md §6).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TypedSetting {
    /// Type of the value.
    #[serde(rename = "type")]
    pub kind: SettingType,
    /// When a changed value takes effect.
    pub apply: Apply,
    /// The user's value, or else the manifest's default if that is a valid value. Sizes are whole
    /// bytes and durations are whole milliseconds. Absent if the image chooses the value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<Value>,
}

/// Whether the leader or the followers are updated first when a value is raised. Lowering the value
/// reverses the order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum RoleOrder {
    /// Followers, then the leader.
    Followers,
    /// The leader, then followers.
    Leader,
}

/// The reason why a setting is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingError {
    /// The manifest has no such key.
    #[error("unknown setting{}", nearest.as_ref().map(|near| format!(". Did you mean {near}?")).unwrap_or_default())]
    Unknown {
        /// The most similar known key, if any is close enough to suggest.
        nearest: Option<String>,
    },
    /// The key cannot be the name of a setting.
    #[error(
        "invalid setting name. Use at most {} letters, digits, `.`, `_`, `-` and `/`, starting with \
         a letter or digit",
        crate::pass_through::MAX_KEY_LENGTH
    )]
    InvalidKey,
    /// The image controls this setting.
    #[error("this setting is managed by Backlot and cannot be changed. Remove it")]
    Reserved,
    /// The setting can break isolation, and the class does not allow it.
    #[error(
        "this setting can compromise the database or its isolation. Remove it, or ask an \
         administrator to add it to spec.settings.allow of the DatabaseClass"
    )]
    Restricted,
    /// An administrator has denied the setting.
    #[error("this setting is listed in spec.settings.deny of the DatabaseClass. Remove it")]
    Denied,
    /// The setting takes a path, and the value is not that of a file that the user supplies.
    #[error(
        "this setting takes the path of a file. Add the file to spec.files, and use the value \
         {}/NAME",
        crate::layout::FILES_DIR
    )]
    NotUserFile,
    /// The value would make the agent insert one of the cluster's secrets.
    #[error(
        "a value cannot contain `{}`. Remove it",
        crate::layout::SECRET_PLACEHOLDER
    )]
    SecretPlaceholder,
    /// The value does not parse.
    #[error("`{value}` is not {expected}")]
    Type {
        /// The value as given.
        value: String,
        /// The expected format, such as `a whole number`.
        expected: &'static str,
    },
    /// The value is out of range.
    #[error("`{value}` is {relation} {limit}")]
    Range {
        /// The value as given.
        value: String,
        /// Text for the error message: `below the minimum` or `above the maximum`.
        relation: &'static str,
        /// The limit in the setting's unit.
        limit: String,
    },
    /// The value is not one of the allowed ones.
    #[error("`{value}` is not one of {}", allowed.join(", "))]
    NotAllowed {
        /// The value as given.
        value: String,
        /// The allowed values.
        allowed: Vec<String>,
    },
}

impl Setting {
    /// Returns an undeclared setting that only the engine validates.
    pub fn native(apply: Apply) -> Self {
        Self {
            kind: SettingType::Native,
            description: String::new(),
            apply,
            default: None,
            example: None,
            minimum: None,
            maximum: None,
            minimum_above_members: None,
            allowed: vec![],
            raise_first_on: None,
        }
    }

    /// Validates a value as the user wrote it.
    ///
    /// # Errors
    /// The value is not in the allowed list, has the wrong type or is out of range.
    pub fn check(&self, value: &str) -> Result<(), SettingError> {
        if !self.allowed.is_empty() && !self.allowed.iter().any(|allowed| allowed == value) {
            return Err(SettingError::NotAllowed {
                value: value.to_owned(),
                allowed: self.allowed.clone(),
            });
        }
        // The agent would replace it in a rendered file, and the engine would show the value.
        if value.contains(crate::layout::SECRET_PLACEHOLDER) {
            return Err(SettingError::SecretPlaceholder);
        }
        let type_error = |expected| {
            Err(SettingError::Type {
                value: value.to_owned(),
                expected,
            })
        };
        let number = match self.kind {
            SettingType::String if value.contains(['\n', '\r', '\0']) => {
                return type_error("text on one line");
            }
            SettingType::Native if value.contains(char::is_control) => {
                return type_error("text on one line without control characters");
            }
            SettingType::String | SettingType::Native => None,
            SettingType::Boolean if matches!(value, "true" | "false") => None,
            SettingType::Boolean => return type_error("true or false"),
            SettingType::Integer => match value.parse::<i64>() {
                #[expect(
                    clippy::cast_precision_loss,
                    reason = "only compared with limits, which are far below 2^52"
                )]
                Ok(number) => Some(number as f64),
                Err(_) => return type_error("a whole number"),
            },
            SettingType::Number => match value.parse::<f64>() {
                Ok(number) if number.is_finite() => Some(number),
                _ => return type_error("a number"),
            },
            SettingType::Bytes => match parse_bytes(value) {
                Some(number) => Some(number),
                None => return type_error("a size such as 64MB, 1Gi or 65536"),
            },
            SettingType::Duration => match parse_milliseconds(value) {
                Some(number) => Some(number),
                None => return type_error("a duration such as 500ms, 30s, 5min or 1h"),
            },
        };
        match (number, self.minimum, self.maximum) {
            (Some(number), Some(minimum), _) if number < minimum => Err(SettingError::Range {
                value: value.to_owned(),
                relation: "below the minimum",
                limit: minimum.to_string(),
            }),
            (Some(number), _, Some(maximum)) if number > maximum => Err(SettingError::Range {
                value: value.to_owned(),
                relation: "above the maximum",
                limit: maximum.to_string(),
            }),
            _ => Ok(()),
        }
    }

    /// Returns the effective value: `value` if set, or else the default. A default that is only a
    /// description, such as `1/4 of memory`, is ignored.
    pub fn effective_value(&self, value: Option<&str>) -> Option<String> {
        let default = || {
            let default = self.default.as_ref();
            let default = default.filter(|_| self.kind != SettingType::Native)?;
            let text = default.as_str().map(ToOwned::to_owned);
            let text = text.unwrap_or_else(|| default.to_string());
            self.check(&text).is_ok().then_some(text)
        };
        value.map(ToOwned::to_owned).or_else(default)
    }

    /// Converts the effective value to the typed form that verbs receive. Equivalent spellings
    /// produce the same result.
    ///
    /// A value that does not parse, which validation normally prevents, is passed on as a string.
    /// The engine then rejects it, and the member keeps its last working settings.
    pub fn typed(&self, value: Option<&str>) -> TypedSetting {
        let value = self.effective_value(value).map(|text| {
            let value = match self.kind {
                SettingType::String | SettingType::Native => None,
                SettingType::Boolean => text.parse::<bool>().ok().map(Value::from),
                SettingType::Integer => text.parse::<i64>().ok().map(Value::from),
                SettingType::Number => self.number(&text).and_then(to_json_number),
                SettingType::Bytes | SettingType::Duration => {
                    self.number(&text).map(f64::floor).and_then(to_json_number)
                }
            };
            value.unwrap_or(Value::String(text))
        });
        TypedSetting {
            kind: self.kind,
            apply: self.apply,
            value,
        }
    }

    /// Whether two values are equivalent after applying the default and converting units.
    pub fn is_same(&self, before: Option<&str>, after: Option<&str>) -> bool {
        self.effective_value(before) == self.effective_value(after)
            || self.compare(before, after) == Some(Equal)
    }

    /// Whether changing from `before` to `after` lowers the setting. An absent value means the
    /// default. Returns `None` if the values cannot be compared.
    pub fn lowers(&self, before: Option<&str>, after: Option<&str>) -> Option<bool> {
        self.compare(after, before).map(|order| order == Less)
    }

    fn compare(&self, one: Option<&str>, other: Option<&str>) -> Option<Ordering> {
        let number = |text: Option<&str>| self.number(&self.effective_value(text)?);
        number(one)?.partial_cmp(&number(other)?)
    }

    /// Parses `text` as a number, bytes or milliseconds, depending on the setting's type.
    fn number(&self, text: &str) -> Option<f64> {
        match self.kind {
            SettingType::Bytes => parse_bytes(text),
            SettingType::Duration => parse_milliseconds(text),
            SettingType::Integer | SettingType::Number => text.parse().ok(),
            SettingType::String | SettingType::Native | SettingType::Boolean => None,
        }
    }
}

/// Converts `number` to JSON, as an integer if possible, because engine configuration files expect
/// `5` and not `5.0`. Returns `None` if the number is not finite.
fn to_json_number(number: f64) -> Option<Value> {
    let whole = (number.fract() == 0.0).then(|| format!("{number:.0}").parse::<i64>());
    match whole {
        Some(Ok(whole)) => Some(Value::from(whole)),
        Some(Err(_)) | None => serde_json::Number::from_f64(number).map(Value::Number),
    }
}

/// The candidate nearest to `word` by edit distance, if at most a third of the word differs.
pub fn nearest<'a>(word: &str, candidates: impl Iterator<Item = &'a String>) -> Option<String> {
    let length = word.chars().count();
    let max_distance = (length / 3).max(1);
    candidates
        // Filter by length first: edit distance is O(n * m), and user input can be very long.
        .filter(|candidate| candidate.chars().count().abs_diff(length) <= max_distance)
        .map(|candidate| (edit_distance(word, candidate), candidate))
        .filter(|(distance, _)| *distance <= max_distance)
        .min()
        .map(|(_, candidate)| candidate.clone())
}

fn edit_distance(left: &str, right: &str) -> usize {
    let right: Vec<char> = right.chars().collect();
    let mut row: Vec<usize> = (0..=right.len()).collect();
    for (i, l) in left.chars().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, r) in right.iter().enumerate() {
            let substitution = diagonal + usize::from(l != *r);
            diagonal = row[j + 1];
            row[j + 1] = substitution.min(diagonal + 1).min(row[j] + 1);
        }
    }
    row[right.len()]
}

fn split_number(text: &str) -> Option<(f64, &str)> {
    let end = text
        .find(|c: char| !c.is_ascii_digit() && c != '.')
        .unwrap_or(text.len());
    let number: f64 = text[..end].parse().ok()?;
    Some((number, text[end..].trim()))
}

/// Parses `64MB`, `64Mi`, `1k` or plain bytes. Units are binary in either spelling, as the engines
/// read them.
pub fn parse_bytes(text: &str) -> Option<f64> {
    let (number, unit) = split_number(text)?;
    let factor = match unit
        .to_ascii_lowercase()
        .trim_end_matches('b')
        .trim_end_matches('i')
    {
        "" => 1.0,
        "k" => 1024.0,
        "m" => 1024.0 * 1024.0,
        "g" => 1024.0 * 1024.0 * 1024.0,
        "t" => 1024.0 * 1024.0 * 1024.0 * 1024.0,
        _ => return None,
    };
    Some(number * factor)
}

/// Parses `500ms`, `30s`, `5min`, `1h`, `2d` to milliseconds; a bare `0` is zero.
pub fn parse_milliseconds(text: &str) -> Option<f64> {
    let (number, unit) = split_number(text)?;
    let factor = match unit {
        "" if number == 0.0 => 1.0,
        "ms" => 1.0,
        "s" => 1000.0,
        "min" | "m" => 60_000.0,
        "h" => 3_600_000.0,
        "d" => 86_400_000.0,
        _ => return None,
    };
    Some(number * factor)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn setting(kind: SettingType, minimum: Option<f64>, maximum: Option<f64>) -> Setting {
        Setting {
            kind,
            minimum,
            maximum,
            ..Setting::native(Apply::Live)
        }
    }

    #[test]
    fn values_are_checked_by_type_and_range() {
        assert_eq!(
            setting(SettingType::Integer, Some(1.0), Some(10.0)).check("5"),
            Ok(())
        );
        assert_eq!(
            setting(SettingType::Integer, Some(1.0), None)
                .check("0")
                .unwrap_err()
                .to_string(),
            "`0` is below the minimum 1"
        );
        assert_eq!(
            setting(SettingType::Integer, None, None)
                .check("many")
                .unwrap_err()
                .to_string(),
            "`many` is not a whole number"
        );
        assert_eq!(
            setting(SettingType::Bytes, Some(1024.0), None).check("64MB"),
            Ok(())
        );
        assert!(
            setting(SettingType::Bytes, None, None)
                .check("64 quires")
                .is_err()
        );
        assert_eq!(
            setting(SettingType::Duration, Some(1.0), None).check("30s"),
            Ok(())
        );
        assert!(
            setting(SettingType::Duration, None, None)
                .check("30")
                .is_err()
        );
        assert!(
            setting(SettingType::Boolean, None, None)
                .check("yes")
                .is_err()
        );
        assert!(
            setting(SettingType::String, None, None)
                .check("two\nlines")
                .is_err()
        );
    }

    #[test]
    fn a_value_cannot_refer_to_a_secret() {
        for kind in [SettingType::String, SettingType::Native] {
            let checked = setting(kind, None, None).check("x ${secret:admin}");
            assert_eq!(checked, Err(SettingError::SecretPlaceholder));
        }
    }

    #[test]
    fn megabyte_key_is_rejected_quickly() {
        let known: Vec<String> = (0..40).map(|n| format!("max_connections_{n}")).collect();
        let start = std::time::Instant::now();
        assert_eq!(nearest(&"x".repeat(1 << 20), known.iter()), None);
        // Computing the edit distance to every key would take about 30 seconds.
        assert!(start.elapsed() < std::time::Duration::from_secs(2));
    }

    #[test]
    fn comparison_applies_units_and_defaults() {
        let bytes = setting(SettingType::Bytes, None, None);
        assert_eq!(bytes.lowers(Some("1GB"), Some("900MB")), Some(true));
        assert_eq!(bytes.lowers(Some("1GB"), Some("1024MB")), Some(false));
        assert_eq!(bytes.lowers(None, Some("1MB")), None);
        let number = Setting {
            default: Some(Value::from(100)),
            ..setting(SettingType::Integer, None, None)
        };
        assert_eq!(number.lowers(None, Some("77")), Some(true));
        assert_eq!(number.lowers(Some("77"), None), Some(false));
        assert_eq!(
            setting(SettingType::String, None, None).lowers(Some("b"), Some("a")),
            None
        );
        assert!(bytes.is_same(Some("1Gi"), Some("1024Mi")));
        assert!(number.is_same(None, Some("100")) && !number.is_same(None, Some("77")));
        let descriptive_default = Setting {
            default: Some(Value::from("1/4 of memory")),
            ..setting(SettingType::Bytes, None, None)
        };
        assert_eq!(descriptive_default.effective_value(None), None);
    }
}
