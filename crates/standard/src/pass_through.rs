//! Settings that an image passes to its engine without declaring them, and the rules that decide
//! whether a key is accepted (SPEC.md §8.1).
//!
//! Invariant: an undeclared key that the image reserves never reaches a verb, whatever a class
//! allows.

use std::borrow::Cow;
use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::config::{Apply, Setting, SettingError, nearest};
use crate::layout::FILES_DIR;

/// Maximum length of an undeclared key, in bytes.
pub const MAX_KEY_LENGTH: usize = 200;

/// Declares that the image accepts every setting of its engine, except the listed ones. In the
/// lists, `*` matches any text, and case is ignored. Since 0.13.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PassThrough {
    /// When an undeclared setting takes effect: `restart` (default) or `live`. With `live`, the
    /// `reconfigure` verb reports the keys that need a restart.
    pub apply: Apply,
    /// Settings that the image controls, such as paths, ports, identity and credentials. They are
    /// always rejected.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reserved: Vec<String>,
    /// Settings that can break isolation or the image's guarantees, for example by running a
    /// program. They are rejected unless an administrator allows them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub restricted: Vec<String>,
    /// Settings whose value is the path of a file that the engine only reads. They accept only a
    /// file in `/run/db/files`. This list takes precedence over `reserved` and `restricted`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub file_settings: Vec<String>,
    /// Undeclared settings with harmless non-default values, for documentation and tests.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub examples: BTreeMap<String, String>,
}

/// Adjusts which engine settings users may set. In the lists, `*` matches any text, and case is
/// ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct SettingsPolicy {
    /// Restricted settings that users may set. Such settings can give a Database's author control
    /// of its pods, or weaken durability. Settings that the image reserves cannot be allowed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    pub allow: Vec<String>,
    /// Settings that users may not set. Takes precedence over `allow`. A Database that already has
    /// such a setting keeps running with it, but accepts no edit until the setting is removed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    pub deny: Vec<String>,
}

impl SettingsPolicy {
    /// Whether the policy leaves the image's rules unchanged.
    pub fn is_empty(&self) -> bool {
        self.allow.is_empty() && self.deny.is_empty()
    }
}

/// All settings that an image accepts for a database, or for one kind of object.
#[derive(Clone, Copy, Debug)]
pub struct Schema<'a> {
    /// The declared settings, by key.
    pub declared: &'a BTreeMap<String, Setting>,
    /// The rules for other keys. Without them, other keys are rejected.
    pub pass_through: Option<&'a PassThrough>,
}

impl<'a> Schema<'a> {
    /// Returns the declaration of `key`, or `None` if the key is never passed to this image.
    pub fn get(self, key: &str) -> Option<Cow<'a, Setting>> {
        if let Some(declared) = self.declared.get(key) {
            return Some(Cow::Borrowed(declared));
        }
        let rules = self.rules_for(key).ok()?;
        Some(Cow::Owned(Setting::native(rules.apply)))
    }

    /// Validates one setting as a user wrote it.
    ///
    /// # Errors
    /// The key is unknown, malformed, reserved, restricted or denied, or the value does not match
    /// the declaration.
    pub fn check(
        self,
        key: &str,
        value: &str,
        policy: &SettingsPolicy,
    ) -> Result<(), SettingError> {
        if let Some(declared) = self.declared.get(key) {
            declared.check(value)?;
        } else {
            let rules = self.rules_for(key)?;
            let is_restricted = is_listed(&rules.restricted, key) && !self.names_file(key);
            if is_restricted && !is_listed(&policy.allow, key) {
                return Err(SettingError::Restricted);
            }
            Setting::native(rules.apply).check(value)?;
        }
        if is_listed(&policy.deny, key) {
            return Err(SettingError::Denied);
        }
        if self.names_file(key) && user_file(value).is_none() {
            return Err(SettingError::NotUserFile);
        }
        Ok(())
    }

    /// Whether the value of `key` is the path of a file that the user supplies.
    fn names_file(self, key: &str) -> bool {
        self.pass_through
            .is_some_and(|rules| is_listed(&rules.file_settings, key))
    }

    /// Returns the rules under which the undeclared `key` is passed to the engine.
    fn rules_for(self, key: &str) -> Result<&'a PassThrough, SettingError> {
        let mut declared = self.declared.keys();
        let Some(rules) = self.pass_through else {
            let nearest = nearest(key, declared);
            return Err(SettingError::Unknown { nearest });
        };
        let is_allowed = |it: char| it.is_ascii_alphanumeric() || "._-/".contains(it);
        if key.len() > MAX_KEY_LENGTH
            || !key.starts_with(|it: char| it.is_ascii_alphanumeric())
            || !key.chars().all(is_allowed)
        {
            return Err(SettingError::InvalidKey);
        }
        // Many engines ignore case, so another spelling would bypass the declaration's limits.
        if let Some(same) = declared.find(|it| it.eq_ignore_ascii_case(key)) {
            let nearest = Some(same.clone());
            return Err(SettingError::Unknown { nearest });
        }
        if is_listed(&rules.reserved, key) && !self.names_file(key) {
            return Err(SettingError::Reserved);
        }
        Ok(rules)
    }
}

/// Returns the file name in `path` if it names a file directly in [`FILES_DIR`].
pub fn user_file(path: &str) -> Option<&str> {
    let name = path.strip_prefix(FILES_DIR)?.strip_prefix('/')?;
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || "._-".contains(it);
    (name.starts_with(|it: char| it.is_ascii_alphanumeric()) && name.chars().all(is_allowed))
        .then_some(name)
}

fn is_listed(patterns: &[String], key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    let mut patterns = patterns.iter();
    patterns.any(|pattern| matches(&pattern.to_ascii_lowercase(), &key))
}

/// Whether `text` matches `pattern`, in which `*` stands for any text.
fn matches(pattern: &str, text: &str) -> bool {
    let Some((prefix, rest)) = pattern.split_once('*') else {
        return pattern == text;
    };
    let (middle, suffix) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = text.strip_prefix(prefix);
    let inner = inner.and_then(|inner| inner.strip_suffix(suffix));
    inner.is_some_and(|inner| {
        let mut parts = middle.split('*');
        let rest = parts.try_fold(inner, |rest, part| Some(rest.split_once(part)?.1));
        rest.is_some()
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn declared() -> BTreeMap<String, Setting> {
        from_value(json!({"max_clients": {"type": "integer"}, "tls_ciphers": {"type": "native"}}))
            .unwrap()
    }

    #[test]
    fn without_pass_through_an_unknown_key_gets_a_suggestion() {
        let declared = declared();
        let schema = Schema {
            declared: &declared,
            pass_through: None,
        };
        let error = |key| schema.check(key, "1", &SettingsPolicy::default());
        assert_eq!(
            error("max_cliens").unwrap_err().to_string(),
            "unknown setting. Did you mean max_clients?"
        );
        assert_eq!(error("colour").unwrap_err().to_string(), "unknown setting");
        assert_eq!(schema.get("colour"), None);
    }

    #[test]
    fn a_class_can_allow_restricted_settings_but_not_reserved_ones() {
        let rules = json!({"reserved": ["port", "tls_*"], "restricted": ["*_command"]});
        let (declared, rules) = (declared(), from_value(rules).unwrap());
        let schema = Schema {
            declared: &declared,
            pass_through: Some(&rules),
        };
        let policy = json!({"allow": ["hook_command", "port", "log_*"], "deny": ["log_*"]});
        let policy = from_value(policy).unwrap();
        let other_spelling = SettingError::Unknown {
            nearest: Some("max_clients".into()),
        };
        for (key, expected) in [
            ("cache", Ok(())),
            ("tls_ciphers", Ok(())),
            ("hook_command", Ok(())),
            ("Archive_Command", Err(SettingError::Restricted)),
            ("PORT", Err(SettingError::Reserved)),
            ("tls_key", Err(SettingError::Reserved)),
            ("log_level", Err(SettingError::Denied)),
            ("MAX_CLIENTS", Err(other_spelling)),
            ("port ", Err(SettingError::InvalidKey)),
            ("a=1\nport", Err(SettingError::InvalidKey)),
            ("--port", Err(SettingError::InvalidKey)),
            ("", Err(SettingError::InvalidKey)),
        ] {
            assert_eq!(schema.check(key, "1 GB", &policy), expected, "{key:?}");
        }
        assert!(schema.check("cache", "1\nport 1", &policy).is_err());
        assert!(schema.check("max_clients", "1 GB", &policy).is_err());
        assert_eq!(schema.get("port"), None);
    }

    #[test]
    fn native_values_are_passed_unchanged_and_have_no_default() {
        let setting: Setting = from_value(json!({"type": "native", "default": "4MB"})).unwrap();
        assert_eq!(setting.typed(None).value, None);
        assert_eq!(setting.typed(Some("65536")).value, Some(json!("65536")));
    }

    #[test]
    fn a_star_matches_any_text() {
        for (pattern, text, expected) in [
            ("*", "", true),
            ("a*", "a", true),
            ("a*a", "a", false),
            ("listener.*.ssl.*", "listener.name.x.ssl.key", true),
            ("listener.*.ssl.*", "listener.ssl.key", false),
            ("*b*c*", "acb", false),
            ("*b*c*", "abc", true),
        ] {
            assert_eq!(matches(pattern, text), expected, "{pattern} {text}");
        }
    }

    #[test]
    fn a_file_setting_accepts_only_a_user_file() {
        let rules = PassThrough {
            reserved: vec!["*_file".to_owned()],
            file_settings: vec!["ca_file".to_owned()],
            ..PassThrough::default()
        };
        let schema = Schema {
            declared: &BTreeMap::new(),
            pass_through: Some(&rules),
        };
        let check = |key, value| schema.check(key, value, &SettingsPolicy::default());
        assert_eq!(check("ca_file", "/run/db/files/ca.pem"), Ok(()));
        assert_eq!(
            check("key_file", "/run/db/files/ca.pem"),
            Err(SettingError::Reserved)
        );
        for path in [
            "/run/db/secrets/app/current",
            "/run/db/files/../secrets/app/current",
            "/run/db/files/a,/etc/passwd",
            "/run/db/files/",
            "/run/db/filesystem",
        ] {
            assert_eq!(check("CA_file", path), Err(SettingError::NotUserFile));
        }
    }
}
