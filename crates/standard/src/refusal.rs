//! Lets tests distinguish a refused client from one that failed for another reason (SPEC.md §2).

use std::collections::BTreeMap;
use std::fmt::Display;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The reason for which a database rejects a client in a test.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "camelCase")]
pub enum Refusal {
    /// The password is wrong or missing, or the user cannot log in.
    Authentication,
    /// The user lacks a privilege.
    Authorization,
    /// The server requires TLS.
    Plaintext,
    /// The client does not trust the server's certificate.
    Certificate,
    /// The server accepts no writes.
    ReadOnly,
}

/// What happened to a client instead of the expected refusal.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnexpectedOutcome {
    /// The client succeeded.
    #[error(
        "expected the database to reject the test client (reason: {expected:?}), but the client \
         succeeded"
    )]
    Succeeded {
        /// The reason for which the test expected the database to reject the client.
        expected: Refusal,
    },
    /// The client failed for another reason.
    #[error(
        "expected the database to reject the test client (reason: {expected:?}), but the client failed \
         with: {output}"
    )]
    OtherFailure {
        /// The reason for which the test expected the database to reject the client.
        expected: Refusal,
        /// The client's output.
        output: String,
    },
}

/// Expected error texts for each kind of refusal. A refused test client must print one of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Refusals(BTreeMap<Refusal, Vec<String>>);

impl Refusals {
    /// Whether the image declares no error messages by which tests can recognize a rejected client.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Checks that a client was refused as expected. If the image lists no text, any failure
    /// counts.
    ///
    /// # Errors
    /// The client succeeded, or failed for another reason.
    pub fn check<T>(
        &self,
        expected: Refusal,
        outcome: Result<T, impl Display>,
    ) -> Result<(), UnexpectedOutcome> {
        let Err(error) = outcome else {
            return Err(UnexpectedOutcome::Succeeded { expected });
        };
        let output = format!("{error:#}");
        match self.0.get(&expected) {
            Some(texts) if !texts.iter().any(|text| output.contains(text)) => {
                Err(UnexpectedOutcome::OtherFailure { expected, output })
            }
            _ => Ok(()),
        }
    }
}

/// Whether a workload's output counts at least one record as `missing`. That proves that the server
/// responded.
pub fn reports_missing_records(output: &str) -> bool {
    let mut counts = output.split(r#""missing":"#).skip(1);
    counts.any(|it| matches!(it.trim_start().chars().next(), Some('1'..='9')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unanswered_read_is_not_a_missing_record() {
        assert!(reports_missing_records(r#"{"found": 0, "missing": 10}"#));
        assert!(!reports_missing_records(r#"{"missing": 0, "unknown": 1}"#));
        assert!(!reports_missing_records("connection refused"));
    }

    #[test]
    fn only_the_listed_text_counts_as_the_refusal() {
        let refusals: Refusals =
            serde_json::from_str(r#"{"authentication": ["bad password"]}"#).unwrap();
        let check = |outcome| refusals.check(Refusal::Authentication, outcome);
        assert_eq!(check(Err("error: bad password")), Ok(()));
        assert!(
            check(Err("timeout"))
                .unwrap_err()
                .to_string()
                .contains("failed with: timeout")
        );
        assert!(check(Ok(())).unwrap_err().to_string().contains("succeeded"));
    }
}
