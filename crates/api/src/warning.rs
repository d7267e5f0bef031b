//! Warnings from a database image, as they appear in the status of a Database.

use backlot_standard::result::Disruption;
use backlot_standard::status;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A warning or risk that the database image reported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Warning {
    /// Name of the member that reported the warning.
    pub member: String,
    /// Command (verb) of the image that reported the warning, such as `health` or `backup`.
    pub verb: String,
    /// Text of the warning.
    pub message: String,
    /// If set, the warning is not a current problem. It describes what would happen after the given
    /// event, such as a failover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(with = "crate::pascal_case")]
    #[schemars(schema_with = "crate::pascal_case::schema::<Disruption>")]
    pub applies_to: Option<Disruption>,
}

impl From<&status::Warning> for Warning {
    fn from(reported: &status::Warning) -> Self {
        Self {
            member: reported.member.clone(),
            verb: reported.verb.clone(),
            message: reported.message.clone(),
            applies_to: reported.applies_to,
        }
    }
}
