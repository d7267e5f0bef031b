//! A value that is either a number or a string, such as `200` or `"2Gi"`.
//!
//! Invariant: every number that the API server admits can be deserialized. `IntOrString` holds only
//! 32 bits, so a larger number in one object would fail every list request.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A number of any size, or a string.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Scalar {
    /// A JSON number.
    Number(serde_json::Number),
    /// A JSON string.
    Text(String),
}

impl fmt::Display for Scalar {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => number.fmt(formatter),
            Self::Text(text) => text.fmt(formatter),
        }
    }
}

impl From<&str> for Scalar {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_any_size_are_read_and_written_as_they_were() {
        for text in [
            "3000000000",
            "4294967296",
            "-1",
            "1.5",
            "18446744073709551615",
            "\"2Gi\"",
        ] {
            let value: Scalar = serde_json::from_str(text).unwrap();
            assert_eq!(serde_json::to_string(&value).unwrap(), text);
            assert_eq!(value.to_string(), text.trim_matches('"'));
        }
    }
}
