//! Serde and schema adapter for enums of the image standard that appear in custom resources.
//!
//! The standard spells some values in `camelCase`. Kubernetes APIs use `PascalCase`.

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::{self, DeserializeOwned};
use serde::{Deserialize as _, Deserializer, Serialize, Serializer, ser};
use serde_json::Value;

/// Serializes an enum, or an optional enum, with an uppercase first letter.
pub fn serialize<T: Serialize, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    let value = serde_json::to_value(value).map_err(<S::Error as ser::Error>::custom)?;
    convert_initial(value, str::make_ascii_uppercase).serialize(serializer)
}

/// Deserializes the output of [`serialize`].
pub fn deserialize<'de, T: DeserializeOwned, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    let value = Value::deserialize(deserializer)?;
    if matches!(&value, Value::String(text) if text.starts_with(char::is_lowercase)) {
        return Err(de::Error::custom(format!("{value} is not PascalCase")));
    }
    serde_json::from_value(convert_initial(value, str::make_ascii_lowercase))
        .map_err(de::Error::custom)
}

/// Schema of the enum `T`. Its variants must be documented, so that they are listed in `oneOf`.
pub fn schema<T: JsonSchema>(generator: &mut SchemaGenerator) -> Schema {
    let original = T::json_schema(generator).to_value();
    let variants = original["oneOf"].as_array().into_iter().flatten();
    let values: Vec<_> = variants
        .map(|variant| convert_initial(variant["const"].clone(), str::make_ascii_uppercase))
        .collect();
    json_schema!({"type": "string", "enum": values})
}

fn convert_initial(mut value: Value, convert: fn(&mut str)) -> Value {
    if let Value::String(text) = &mut value
        && let Some(initial) = text.get_mut(..1)
    {
        convert(initial);
    }
    value
}
