//! Declaratively managed objects inside an engine, such as topics (SPEC.md §5.10).

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::config::Setting;
use crate::pass_through::{PassThrough, Schema};

/// A kind of object that users can declare (SPEC.md §5.10).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ObjectKind {
    /// A one-sentence description for users.
    pub description: String,
    /// The object's settings, by key. Only their types and limits are used.
    #[serde(default)]
    pub config: BTreeMap<String, Setting>,
    /// Rules for the settings that `config` does not declare. Absent if such settings are rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pass_through: Option<PassThrough>,
}

impl ObjectKind {
    /// Returns the settings that objects of this kind accept.
    pub fn schema(&self) -> Schema<'_> {
        Schema {
            declared: &self.config,
            pass_through: self.pass_through.as_ref(),
        }
    }
}

/// The action to perform on a database object, such as a topic. The `object` verb receives it as
/// `params.act`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum ObjectAction {
    /// Read the object without changing it.
    Read,
    /// Create the object if it does not exist.
    Create,
    /// Create the object or update its settings.
    Apply,
    /// Delete the object and its data.
    Drop,
}

/// Output of the image's `object` verb: the state of the object after the call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ObjectOutput {
    /// Whether the object exists in the engine.
    pub exists: bool,
    /// An ID that distinguishes the object from earlier or later objects with the same name.
    #[serde(default)]
    pub id: String,
    /// The object's effective settings, as strings in the units of `params.config`.
    #[serde(default)]
    pub values: BTreeMap<String, String>,
}
