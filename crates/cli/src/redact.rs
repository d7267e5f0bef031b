//! Removes credentials from objects and logs for a support bundle.
//!
//! It removes known secret values, the values of keys that suggest a credential, and the passwords
//! in common syntaxes. It cannot recognize application data.

use std::cmp::Reverse;

use regex::Regex;
use serde_json::Value;

const REDACTED: &str = "REDACTED";
/// Words that mark a key or a setting as a credential.
const SENSITIVE: &str = "pass(?:word|wd|phrase)|[._-]pass|pwd|requirepass|secret(?:[._-]?(?:access)?[._-]?key)?|token|credentials?|\
                         (?:access|account|api|private|encryption)[._-]?key|masterauth|jaas[._-]config";
/// Shorter values of Secrets are names and ports, which appear everywhere.
const MIN_SECRET_LENGTH: usize = 8;

/// Redacts text and JSON.
pub struct Redactor {
    /// Longest first, because one value can contain another.
    known: Vec<String>,
    sensitive_key: Regex,
    /// Patterns whose first group is kept, and whose remainder is a credential.
    patterns: Vec<Regex>,
}

impl Redactor {
    /// Creates a redactor that also removes the `known` values.
    ///
    /// # Errors
    ///
    /// Fails if a built-in pattern is invalid.
    pub fn new(mut known: Vec<String>) -> Result<Self, regex::Error> {
        known.retain(|it| it.len() >= MIN_SECRET_LENGTH);
        known.sort_by_key(|it| Reverse(it.len()));
        // Whether a backslash escapes a quote depends on the engine, so a match continues to the
        // next separator, and never past the end of its line.
        let quoted = [
            r#"[eE]?'(?:[^'\\\n]|\\.|'')*'[^\s,;"]*"#,
            r"'[^']*'",
            r#"\\"[^"]*\\""#,
            r#""(?:[^"\\]|\\.)*""#,
            r"\$\w*\$.*?\$\w*\$",
        ]
        .join("|");
        let patterns = [
            r"(?s)(-----BEGIN [A-Z ]*PRIVATE KEY-----).*?(?:-----END [A-Z ]*-----|$)".to_owned(),
            r#"(://[^\s/:@"]*:)[^\s/"]+(?<end>@)"#.to_owned(),
            r"(?i)(authorization\W{1,5}(?:basic|bearer) )[\w+/=.~-]+".to_owned(),
            format!(r#"(?i)((?:{SENSITIVE})\\?["']? *[=:] *)(?:{quoted}|[^\s"]+)"#),
            format!(r"(?i)((?:password|identified(?: with \S+)? (?:by|as)) +)(?:{quoted})"),
            format!(r#"(?i)((?:requirepass|masterauth) +)(?:{quoted}|[^\s"]+)"#),
        ];
        Ok(Self {
            known,
            sensitive_key: Regex::new(&format!("(?i)(?:{SENSITIVE})$"))?,
            patterns: patterns
                .iter()
                .map(|it| Regex::new(it))
                .collect::<Result<_, _>>()?,
        })
    }

    /// Returns `text` without credentials.
    pub fn text(&self, text: &str) -> String {
        let without_known = self
            .known
            .iter()
            .fold(text.to_owned(), |text, it| text.replace(it, REDACTED));
        let replacement = format!("${{1}}{REDACTED}${{end}}");
        let apply = |text: String, it: &Regex| it.replace_all(&text, &replacement).into_owned();
        self.patterns.iter().fold(without_known, apply)
    }

    /// Removes credentials from a Kubernetes object, and the metadata that repeats its content.
    pub fn object(&self, value: &mut Value) {
        const OMITTED: [&str; 3] = [
            "managedFields",
            "kubectl.kubernetes.io/last-applied-configuration",
            "maskStatements",
        ];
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
                        self.object(it);
                    }
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn credentials_are_removed_from_text() {
        let redactor = Redactor::new(vec!["5432".into(), "canary-known".into()]).unwrap();
        for line in [
            "login with canary-known failed",
            "acme://app:canary@db:5432/app",
            "acme://:can@ary@db",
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
        let harmless = "password authentication failed for user app at db:5432";
        assert_eq!(redactor.text(harmless), harmless);
    }

    #[test]
    fn credentials_are_removed_from_objects_but_references_are_kept() {
        let mut object = json!({
            "metadata": {"annotations": {"kubectl.kubernetes.io/last-applied-configuration": "canary"}},
            "config": {"ldap.bind_password": "canary", "conninfo": "user=a password=canary", "cache": "1Gi"},
            "env": [{"name": "API_TOKEN", "value": "canary"}],
            "volumes": [{"secret": {"secretName": "orders-cluster"}}],
        });
        Redactor::new(vec![]).unwrap().object(&mut object);
        let text = object.to_string();
        assert!(
            !text.contains("canary") && text.contains("orders-cluster") && text.contains("1Gi"),
            "{text}"
        );
    }
}
