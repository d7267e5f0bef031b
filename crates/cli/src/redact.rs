//! Removes credentials from objects and logs for a support bundle.
//!
//! It removes known secret values, the values of keys that suggest a credential, and the passwords
//! in common syntaxes. It cannot recognize application data.

use std::ops::Range;

use backlot_api::labels;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use regex::Regex;
use serde_json::Value;

const REDACTED: &str = "REDACTED";
/// Words that mark a key or a setting as a credential.
const SENSITIVE: &str = "pass(?:word|wd|phrase)|[._-]pass|pwd|requirepass|secret(?:[._-]?(?:access)?[._-]?key)?|token|credentials?|\
                         (?:access|account|api|private|encryption)[._-]?key|masterauth|jaas[._-]config";
/// Further words that mark an engine setting as a credential, wherever they are in its name.
const SENSITIVE_SETTING: &str =
    "pass|pwd|secret|token|credential|key(?:[._-]?v?[0-9]+|[._-]old)?$|salt|pepper|webhook";
/// All but the unreserved characters of RFC 3986, section 2.3.
const URL_RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');
/// Shorter values of Secrets are names and ports, which appear everywhere.
const MIN_SECRET_LENGTH: usize = 8;

/// Redacts text and JSON.
pub struct Redactor {
    known: Vec<String>,
    sensitive_key: Regex,
    sensitive_setting: Regex,
    /// Patterns whose first group and group `end` are kept, and whose remainder is a credential.
    patterns: Vec<Regex>,
}

impl Redactor {
    /// Creates a redactor that also removes the `known` values.
    ///
    /// # Errors
    ///
    /// Fails if a built-in pattern is invalid.
    pub fn new(known: &[String]) -> Result<Self, regex::Error> {
        let sensitive_setting = sensitive_setting()?;
        let embedded = known
            .iter()
            .flat_map(|it| credentials_in_json(it, &sensitive_setting));
        let secrets = known.iter().cloned().chain(embedded);
        let mut known: Vec<_> = secrets.flat_map(|it| spellings(&it)).collect();
        known.retain(|it| it.len() >= MIN_SECRET_LENGTH);
        known.sort();
        known.dedup();
        // Whether a backslash escapes a quote depends on the engine, so a match continues to the
        // next separator, and never past the end of its line.
        let quoted = [
            r#"(?:[eE]|[uU]&)?'(?:[^'\\\n]|\\.|'')*'[^\s,;"]*"#,
            r"'[^']*'",
            r#"\\"[^"]*\\""#,
            r#""(?:[^"\\]|\\.)*""#,
            r"\$\w*\$.*?\$\w*\$",
        ]
        .join("|");
        // SQL allows comments wherever it allows white space.
        let space = r"\s|\\[nrt]|/\*.*?\*/|--.*?(?:\n|\\n)";
        let patterns = [
            r"(?s)(-----BEGIN [A-Z ]*PRIVATE KEY-----).*?(?:-----END [A-Z ]*-----|$)".to_owned(),
            r#"(://[^\s/:@"]*:)[^\s"]+(?<end>@)"#.to_owned(),
            r"(?i)(authorization\W{1,5}(?:basic|bearer) )[\w+/=.~-]+".to_owned(),
            format!(r#"(?i)((?:{SENSITIVE})\\?["']? *[=:] *)(?:{quoted}|[^\s"]+)"#),
            format!(
                r"(?i)((?:password|identified(?: with \S+)? (?:by|as))(?:{space})+)(?:{quoted})"
            ),
            r"(?i)(\bpassword)'(?:[^'\n]|'')*'".to_owned(),
            // The agent logs each line of a statement as its own record.
            format!(
                r#"(?i)(password(?: |/\*.*?\*/|--.*?)*"[^\n]*\n[^\n]*?"message":"(?: |\\t)*)(?:{quoted})"#
            ),
            // This also covers the earlier values of a setting.
            format!(
                r#"(?i)((?:{SENSITIVE}|key|pass|pepper|salt)[\w.-]*\\?["']? (?:changed|set) to )(?:{quoted})"#
            ),
            format!(r#"(?i)((?:requirepass|masterauth) +)(?:{quoted}|[^\s"]+)"#),
        ];
        Ok(Self {
            known,
            sensitive_key: Regex::new(&format!("(?i)(?:{SENSITIVE})$"))?,
            sensitive_setting,
            patterns: patterns
                .iter()
                .map(|it| Regex::new(it))
                .collect::<Result<_, _>>()?,
        })
    }

    /// Returns `text` without credentials.
    pub fn text(&self, text: &str) -> String {
        // All searches use the original text. After a replacement, a pattern could miss its keyword,
        // or a known value could be split.
        let mut ranges: Vec<_> = self.known_values(text).chain(self.matches(text)).collect();
        ranges.sort_by_key(|it| it.start);
        let (mut redacted, mut position) = (String::new(), 0);
        for range in ranges {
            if range.start > position || redacted.is_empty() {
                redacted.extend([&text[position..range.start], REDACTED]);
            }
            position = position.max(range.end);
        }
        redacted + &text[position..]
    }

    /// Returns the byte ranges of the known values in `text`.
    fn known_values(&self, text: &str) -> impl Iterator<Item = Range<usize>> {
        let found = self.known.iter().flat_map(|it| text.match_indices(it));
        found.map(|(start, value)| start..start + value.len())
    }

    /// Returns the byte ranges of the credentials that the patterns find in `text`.
    fn matches(&self, text: &str) -> impl Iterator<Item = Range<usize>> {
        let found = self.patterns.iter().flat_map(|it| it.captures_iter(text));
        found.filter_map(|groups| {
            let kept_suffix = groups.name("end").map_or(0, |it| it.len());
            Some(groups.get(1)?.end()..groups.get(0)?.end() - kept_suffix)
        })
    }

    /// Removes credentials from a Kubernetes object, and the metadata that repeats its content.
    pub fn object(&self, value: &mut Value) {
        const OMITTED: [&str; 2] = ["managedFields", "maskStatements"];
        match value {
            Value::String(text) => *text = self.text(text),
            Value::Array(items) => items.iter_mut().for_each(|it| self.object(it)),
            Value::Object(fields) => {
                fields.retain(|key, _| !OMITTED.contains(&key.as_str()));
                // An environment variable has its name beside its value.
                let name = fields.get("name").and_then(Value::as_str);
                let has_sensitive_name = name.is_some_and(|it| self.sensitive_key.is_match(it));
                for (key, it) in fields {
                    let is_sensitive =
                        self.sensitive_key.is_match(key) || has_sensitive_name && key == "value";
                    if is_sensitive && (it.is_string() || it.is_number()) {
                        *it = REDACTED.into();
                    } else {
                        let is_secret = |name: &str| match key.as_str() {
                            "annotations" | "serviceAnnotations" | "volumeClaimAnnotations" => {
                                is_foreign_annotation(name)
                            }
                            "config" => self.sensitive_setting.is_match(name),
                            _ => false,
                        };
                        let entries = it.as_object_mut().into_iter().flatten();
                        for (_, secret) in entries.filter(|(name, _)| is_secret(name)) {
                            *secret = REDACTED.into();
                        }
                        self.object(it);
                    }
                }
            }
            _ => {}
        }
    }
}

fn sensitive_setting() -> Result<Regex, regex::Error> {
    Regex::new(&format!("(?i){SENSITIVE}|{SENSITIVE_SETTING}"))
}

/// Deployment tools copy whole manifests and command lines into annotations. The operator copies
/// their annotations into [`labels::INHERITED`].
fn is_foreign_annotation(key: &str) -> bool {
    let domain = key.split('/').next().unwrap_or_default();
    let is_known = domain.ends_with("backlot.dev") || domain.ends_with("kubernetes.io");
    let repeats_other_data = [labels::INHERITED, "kubernetes.io/change-cause"].contains(&key);
    !is_known || domain.starts_with("kubectl.") || repeats_other_data
}

fn url_password(url: &str) -> Option<&str> {
    let (user_info, _) = url.split_once("://")?.1.rsplit_once('@')?;
    Some(user_info.split_once(':')?.1)
}

/// Returns the credentials inside a secret value that is a JSON document, as external secret
/// managers write them: the strings whose key matches `sensitive_key`, and the passwords of URLs.
fn credentials_in_json(secret: &str, sensitive_key: &Regex) -> Vec<String> {
    let document: Value = serde_json::from_str(secret).unwrap_or_default();
    let (mut found, mut pending) = (vec![], vec![&document]);
    while let Some(value) = pending.pop() {
        let fields = value.as_object().into_iter().flatten();
        let sensitive = fields
            .clone()
            .filter(|(key, _)| sensitive_key.is_match(key));
        found.extend(sensitive.filter_map(|(_, it)| it.as_str()));
        found.extend(value.as_str().and_then(url_password));
        pending.extend(value.as_array().into_iter().flatten());
        pending.extend(fields.map(|(_, it)| it));
    }
    found.into_iter().map(str::to_owned).collect()
}

/// Returns the forms in which a log can contain `secret`: whole, by line or as the password of its
/// URL, and quoted for SQL, for JSON or for a URL.
fn spellings(secret: &str) -> Vec<String> {
    let in_json = |text: &String| {
        let quoted = Value::from(text.as_str()).to_string();
        quoted[1..quoted.len() - 1].to_owned()
    };
    let parts = secret.lines().map(str::trim).chain([secret]);
    let parts = parts.chain(url_password(secret));
    let mut all: Vec<_> = parts
        .flat_map(|it| [it.to_owned(), it.replace('\'', "''")])
        .collect();
    // The agent writes an engine's JSON log line into its own.
    let once: Vec<_> = all.iter().map(in_json).collect();
    all.extend(once.iter().map(in_json));
    all.extend(once);
    let encoded = utf8_percent_encode(secret, URL_RESERVED).to_string();
    let in_lower_case = (0..=u8::MAX).fold(encoded.clone(), |text, byte| {
        text.replace(&format!("%{byte:02X}"), &format!("%{byte:02x}"))
    });
    all.extend([encoded.replace("%20", "+"), encoded, in_lower_case]);
    all
}

/// Returns the values of the engine settings in `object` whose names suggest a credential. Engines
/// log a changed setting in their own words, so these values must be known to be found.
///
/// # Errors
///
/// Fails if a built-in pattern is invalid.
pub fn sensitive_settings(object: &Value) -> Result<Vec<String>, regex::Error> {
    let name = sensitive_setting()?;
    let (mut found, mut pending) = (vec![], vec![object]);
    while let Some(value) = pending.pop() {
        let settings = value["config"].as_object().into_iter().flatten();
        let sensitive = settings.filter(|(key, _)| name.is_match(key));
        found.extend(sensitive.filter_map(|(_, it)| it.as_str().map(str::to_owned)));
        pending.extend(value.as_array().into_iter().flatten());
        pending.extend(value.as_object().into_iter().flat_map(|it| it.values()));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn credentials_are_removed_from_text() {
        let known = [
            "5432",
            "canary-known",
            r#"a "q\ canary"#,
            "first line\nline canary",
            "acme://app:canary-in-url@db/app",
            r#"{"users": [{"password": "canary-in-json", "dsn": "a://b:canary-in-dsn@db"}], "x": "@"}"#,
            // These must not hide the keywords that the patterns need.
            "password",
            "PASSWORD",
            "-----BEGIN PRIVATE KEY-----\nother\n-----END PRIVATE KEY-----",
        ];
        let redactor = Redactor::new(&known.map(str::to_owned)).unwrap();
        for line in [
            "login with canary-known failed",
            "acme://app:canary@db:5432/app",
            "acme://:can@ary@db",
            "acme://app:can/ary@db/app",
            r#"{"message":"SELECT 'a \"q\\ canary'"}"#,
            "a%20%22q%5C%20canary",
            "a%20%22q%5c%20canary",
            r#"parameter "app.pepper" changed to "canary""#,
            r#"parameter "ldap.bindpass" set to "canary""#,
            "near line canary",
            "PASSWORD\n'canary'",
            r"PASSWORD\t'canary'",
            "PASSWORD'canary'",
            "PASSWORD U&'canary'",
            "rejected canary-in-url",
            "rejected canary-in-json",
            "rejected canary-in-dsn",
            "PASSWORD /* rotated */ 'canary'",
            "PASSWORD/**/'canary'",
            "PASSWORD -- rotated\n'canary'",
            r"IDENTIFIED BY -- rotated\n 'canary'",
            concat!(
                r#"{"message":"ALTER ROLE x PASSWORD -- rotated","a":1}"#,
                "\n",
                r#"{"message":"\t'canary';"}"#
            ),
            concat!(
                r#"{"message":"ALTER ROLE x PASSWORD","a":1}"#,
                "\n",
                r#"{"message":"\t'canary';"}"#
            ),
            r#"{"message":"parameter \"app.signing_key_v2\" changed to \"canary\""}"#,
            "host=db password=canary sslmode=require",
            "ALTER ROLE app PASSWORD 'a canary'",
            r#"{"password":"a canary"}"#,
            r#"{"message":"{\"apiKey\": \"a canary\"}"}"#,
            "AWS_SECRET_ACCESS_KEY = canary",
            "token: canary",
            "PASSWORD E'can\\'ary'",
            "PASSWORD 'ab''canary'",
            "IDENTIFIED WITH sha256_password BY 'canary'",
            "PASSWORD 'x\\';\nPASSWORD 'canary'",
            "PASSWORD $$canary$$",
            r#"{"password":"ab\"canary"}"#,
            "password   = canary",
            "requirepass canary",
            "default_pass = canary",
            "password=ab,canary",
            "Authorization: Bearer canary",
            "-----BEGIN PRIVATE KEY-----\ncanary\n-----END PRIVATE KEY-----",
        ] {
            let redacted = redactor.text(line);
            assert!(
                !redacted.contains("ary") && redacted.contains(REDACTED),
                "{redacted}"
            );
        }
        let redactor = Redactor::new(&["5432".to_owned()]).unwrap();
        assert_eq!(
            redactor.text("acme://app:canary@db token: canary é"),
            "acme://app:REDACTED@db token: REDACTED é"
        );
        let harmless = "password authentication failed for user app at db:5432";
        assert_eq!(redactor.text(harmless), harmless);
    }

    #[test]
    fn credentials_are_removed_from_objects_but_references_are_kept() {
        let mut object = json!({
            "metadata": {"annotations": {"kubectl.kubernetes.io/last-applied-configuration": "canary", "kapp.k14s.io/original": "canary"}},
            "pod": {"annotations": {labels::INHERITED: "canary", "kubernetes.io/change-cause": "canary"}},
            "inheritedMetadata": {"serviceAnnotations": {"example.com/a": "canary"}, "volumeClaimAnnotations": {"a": "canary"}},
            "config": {"ldap.bind_password": "canary", "conninfo": "user=a password=canary", "app.webhook": "canary", "cache": "1Gi"},
            "components": [{"config": {"app.signing_key": "canary-key", "anon.salt": "canary", "app.key_v2": "canary"}}],
            "message": "parameter changed to canary-key",
            "env": [{"name": "API_TOKEN", "value": "canary"}],
            "volumes": [{"secret": {"secretName": "orders-cluster"}}],
        });
        let settings = sensitive_settings(&object).unwrap();
        Redactor::new(&settings).unwrap().object(&mut object);
        let text = object.to_string();
        assert!(
            !text.contains("canary") && text.contains("orders-cluster") && text.contains("1Gi"),
            "{text}"
        );
    }
}
