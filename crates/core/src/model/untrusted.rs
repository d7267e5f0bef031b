//! Decodes JSON that a member or an image controls.

use serde::de::DeserializeOwned;
use serde_json::Value;

/// Number of digits of the smallest integer that Kubernetes cannot store.
const OVERSIZED_DIGITS: usize = 19;

/// Decodes a report, and lowers each integer above `i64::MAX` to that value.
///
/// The API server rejects a larger integer. One that reached a status would stop all further
/// reconciles of the object, including those that revoke access.
///
/// # Errors
///
/// Fails if `json` is not a valid `T`.
pub fn decode<T: DeserializeOwned>(json: &[u8]) -> serde_json::Result<T> {
    let mut numbers = json.split(|byte| !byte.is_ascii_digit());
    if numbers.all(|digits| digits.len() < OVERSIZED_DIGITS) {
        return serde_json::from_slice(json);
    }
    let mut value = serde_json::from_slice(json)?;
    cap_integers(&mut value);
    serde_json::from_value(value)
}

fn cap_integers(value: &mut Value) {
    match value {
        Value::Number(number) if number.is_u64() && !number.is_i64() => *value = i64::MAX.into(),
        Value::Array(items) => items.iter_mut().for_each(cap_integers),
        Value::Object(fields) => fields.values_mut().for_each(cap_integers),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_integers_that_kubernetes_rejects_are_changed() {
        let report = |number: u64| json!({"a": [{"b": number}, -1], "id": u64::MAX.to_string()});
        let largest = i64::MAX.unsigned_abs();
        for number in [7, largest - 1, largest, largest + 1, u64::MAX] {
            let decoded: Value = decode(report(number).to_string().as_bytes()).unwrap();
            assert_eq!(decoded, report(number.min(largest)));
        }
    }
}
