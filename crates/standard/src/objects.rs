//! Objects of an engine that people declare, such as topics: what an image offers, is asked, and answers (SPEC §5.10).

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::config::Setting;

/// A kind of object.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ObjectKind {
    /// One sentence for people.
    pub description: String,
    /// What people may set, by key; of a setting only its type and limits count.
    #[serde(default)]
    pub config: BTreeMap<String, Setting>,
}

/// `params.act` of the verb `object`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum ObjectAct {
    /// Change nothing.
    Read,
    /// Make it if it is not there.
    Create,
    /// Make it, or give it the settings.
    Apply,
    /// Remove it with its data.
    Drop,
}

/// Output of `object`: how it is afterwards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ObjectOutput {
    /// Whether the engine has it.
    pub exists: bool,
    /// What the engine tells it by from an earlier or later one of the same name.
    #[serde(default)]
    pub id: String,
    /// Its settings in force, as texts in the units of `params.config`.
    #[serde(default)]
    pub values: BTreeMap<String, String>,
}
