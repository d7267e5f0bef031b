//! Converts a request to environment variables and plain text files, for verbs written in a
//! language without a JSON parser (SPEC.md §6.1).
//!
//! Invariants: no value is secret, and every value is a single line. Except for `DB_PARAM_*`, the
//! variable for an absent value is empty, never unset.

use std::fmt::Write as _;

use serde::Serialize;
use serde_json::Value;

use crate::link::Link;
use crate::request::{Member, Request};

/// Returns the scalar fields of `request` as environment variables. The caller adds `DB_REQUEST`,
/// `DB_RESULT`, `DB_SCRATCH`, `DB_SECRETS`, `DB_MEMBERS`, `DB_ACCOUNTS`, `DB_CONFIG` and
/// `DB_SETTINGS`, which are paths.
pub fn scalars(request: &Request) -> Vec<(String, String)> {
    let member = |id: Option<&str>| {
        request
            .members
            .iter()
            .find(|member| Some(member.id.as_str()) == id)
    };
    let self_member = request.self_member();
    let cluster = &request.cluster;
    let mut variables: Vec<(String, String)> = [
        ("VERB", request.verb.name().to_owned()),
        ("OPERATION_ID", request.operation_id.clone()),
        ("ATTEMPT", request.attempt.to_string()),
        ("DEADLINE_SECONDS", request.deadline_seconds.to_string()),
        ("REASON", name(&request.reason)),
        ("CLUSTER_UID", cluster.uid.clone()),
        ("CLUSTER_NAME", cluster.name.clone()),
        ("ENGINE_NAME", cluster.engine_name.clone()),
        ("EPOCH", cluster.epoch.to_string()),
        ("FOUNDED", cluster.founded.to_string()),
        ("FOUNDING", cluster.founding.to_string()),
        (
            "DURABILITY",
            request.durability.as_ref().map(name).unwrap_or_default(),
        ),
        ("TLS", name(&request.tls)),
        ("INTENT_ROLE", name(&request.intent.role)),
        ("MEMORY_BYTES", request.resources.memory_bytes.to_string()),
        ("CPU_MILLIS", request.resources.cpu_millis.to_string()),
        ("VOLUME_STARTED", request.volume.started.to_string()),
        ("VOLUME_FOUNDED", request.volume.founded.to_string()),
        ("VOLUME_RESTORED", request.volume.restored.to_string()),
        ("PLAN_CURRENT", request.plan.current.to_string()),
        ("PLAN_TARGET", request.plan.target.to_string()),
        (
            "SELF_COMPONENT",
            self_member
                .map(|self_member| self_member.component.clone())
                .unwrap_or_default(),
        ),
        (
            "SELF_SHARD",
            self_member
                .map(|self_member| self_member.shard.to_string())
                .unwrap_or_default(),
        ),
        (
            "SELF_ORDINAL",
            self_member
                .map(|self_member| self_member.ordinal.to_string())
                .unwrap_or_default(),
        ),
        (
            "SELF_STATE",
            self_member
                .map(|self_member| name(&self_member.state))
                .unwrap_or_default(),
        ),
    ]
    .map(|(variable, value)| (format!("DB_{variable}"), value))
    .to_vec();
    push_member_variables(&mut variables, "SELF", self_member);
    push_member_variables(
        &mut variables,
        "LEADER",
        member(request.intent.leader.as_deref()),
    );
    push_member_variables(
        &mut variables,
        "SUBJECT",
        member(request.subject.as_deref()),
    );
    push_member_variables(&mut variables, "VIA", member(request.via.as_deref()));
    push_link_variables(&mut variables, request.link.as_ref());
    for (name, bytes) in &request.resources.volumes {
        let name = upper_snake(name).replace('-', "_");
        variables.push((format!("DB_VOLUME_BYTES_{name}"), bytes.to_string()));
    }
    for (key, value) in &request.params {
        if let Some(text) = format_param(value) {
            variables.push((format!("DB_PARAM_{}", upper_snake(key)), text));
        }
    }
    variables
}

/// Returns the content of `$DB_MEMBERS`, with one member per line.
///
/// The tab-separated fields are `id`, `numericId`, `name`, `address`, `component`, `shard`,
/// `ordinal`, `state`, `vote` and `engineId`. An empty field is written as `-`.
pub fn members(request: &Request) -> String {
    request
        .members
        .iter()
        .fold(String::new(), |mut lines, member| {
            let Member {
                id,
                numeric_id,
                name: dns,
                address,
                component,
                shard,
                ordinal,
                state,
                vote,
                engine_id,
                ..
            } = member;
            let or_dash = |value: &str| {
                if value.is_empty() {
                    "-".to_owned()
                } else {
                    value.to_owned()
                }
            };
            let fields = [
                or_dash(id),
                numeric_id.to_string(),
                or_dash(dns),
                or_dash(address),
                or_dash(component),
                shard.to_string(),
                ordinal.to_string(),
                name(state),
                vote.to_string(),
                or_dash(engine_id.as_deref().unwrap_or_default()),
            ];
            // Writing to a String cannot fail.
            let _ = writeln!(lines, "{}", fields.join("\t"));
            lines
        })
}

/// Returns the content of `$DB_ACCOUNTS`, with one account per line. The space-separated fields are
/// the username, `keep` or `drop`, and each grant as `access:kind:name`.
pub fn accounts(request: &Request) -> String {
    let mut lines = String::new();
    for account in &request.accounts {
        let action = if account.drop { "drop" } else { "keep" };
        let _ = write!(lines, "{} {action}", account.username);
        for grant in &account.grants {
            let _ = write!(lines, " {:?}:{}:{}", grant.access, grant.kind, grant.name);
        }
        lines.push('\n');
    }
    lines
}

/// Returns the content of `$DB_CONFIG`, with one `key=value` per line. A setting that would break
/// this format (which SPEC.md §8 forbids) is omitted, so that it cannot inject another setting.
pub fn config(request: &Request) -> String {
    let is_plain = |key: &str, value: &str| !key.contains(['\n', '=']) && !value.contains('\n');
    let plain = request
        .config
        .iter()
        .filter(|(key, value)| is_plain(key, value));
    plain
        .flat_map(|(key, value)| [key.as_str(), "=", value.as_str(), "\n"])
        .collect()
}

/// Returns the content of `$DB_SETTINGS`, with one line for each setting in the manifest.
///
/// The tab-separated fields are the key, `apply`, `type` and the value, if there is one. Bytes and
/// milliseconds are integers. Control characters in strings are replaced with spaces.
pub fn settings(request: &Request) -> String {
    request
        .settings
        .iter()
        .fold(String::new(), |mut lines, (key, setting)| {
            let value = setting.value.as_ref().map(|value| match value {
                Value::String(text) => text.replace(|letter: char| letter.is_control(), " "),
                other => other.to_string(),
            });
            let fields = [key.clone(), name(&setting.apply), name(&setting.kind)];
            let fields: Vec<_> = fields.into_iter().chain(value).collect();
            // Writing to a String cannot fail.
            let _ = writeln!(lines, "{}", fields.join("\t"));
            lines
        })
}

fn push_link_variables(variables: &mut Vec<(String, String)>, link: Option<&Link>) {
    let link = serde_json::json!(link);
    for field in ["id", "family", "role", "epoch", "serves", "token"] {
        variables.push((
            format!("DB_LINK_{}", upper_snake(field)),
            format_param(&link[field]).unwrap_or_default(),
        ));
    }
}

fn push_member_variables(
    variables: &mut Vec<(String, String)>,
    prefix: &str,
    member: Option<&Member>,
) {
    let text = |field: fn(&Member) -> String| member.map(field).unwrap_or_default();
    for (variable, value) in [
        ("ID", text(|member| member.id.clone())),
        ("NUMERIC_ID", text(|member| member.numeric_id.to_string())),
        ("NAME", text(|member| member.name.clone())),
        ("ADDRESS", text(|member| member.address.clone())),
        (
            "ENGINE_ID",
            text(|member| member.engine_id.clone().unwrap_or_default()),
        ),
        ("INCARNATION", text(|member| member.incarnation.clone())),
        (
            "ADVERTISED",
            text(|member| member.advertised.clone().unwrap_or_default()),
        ),
        ("ZONE", text(|member| member.zone.clone())),
    ] {
        variables.push((format!("DB_{prefix}_{variable}"), value));
    }
}

/// Returns the serialized name of an enum variant.
fn name<T: Serialize>(value: &T) -> String {
    match serde_json::to_value(value) {
        Ok(Value::String(name)) => name,
        _ => String::new(),
    }
}

/// Formats a scalar, or a list of strings separated by spaces. Returns `None` for other values.
fn format_param(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Bool(flag) => Some(flag.to_string()),
        Value::Array(items) => {
            let texts: Option<Vec<&str>> = items.iter().map(Value::as_str).collect();
            texts.map(|texts| texts.join(" "))
        }
        Value::Null | Value::Object(_) => None,
    }
}

fn upper_snake(key: &str) -> String {
    key.chars().fold(String::new(), |mut snake, letter| {
        if letter.is_ascii_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.push(letter.to_ascii_uppercase());
        snake
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request() -> Request {
        let member = |id: &str, ordinal: u32| {
            serde_json::json!({"id": id, "numericId": ordinal + 1, "name": format!("{id}.orders"), "component": "data",
                "shard": 0, "ordinal": ordinal, "state": "joined", "vote": true})
        };
        serde_json::from_value(serde_json::json!({
            "standard": "0.1", "verb": "can-disrupt", "operationId": "op", "attempt": 1, "deadlineSeconds": 10,
            "cluster": {"uid": "u", "name": "orders", "engineName": "orders-u", "epoch": 4, "founded": true, "founding": false},
            "self": "orders-1", "members": [member("orders-0", 0), member("orders-1", 1)], "plan": {"current": 2, "target": 3,
            "joining": [], "leaving": []}, "intent": {"role": "follower", "leader": "orders-0", "epoch": 4},
            "resources": {"memoryBytes": 5, "cpuMillis": 6, "volumes": {"data": 7, "write-log": 8}}, "config": {"b": "2", "a": "x=y"}, "reason": "poll",
            "volume": {"started": true}, "settings": {
                "cache": {"type": "bytes", "apply": "live", "value": 1024},
                "heap": {"type": "bytes", "apply": "restart"},
                "motto": {"type": "string", "apply": "immutable", "value": "a\tb\nc"},
                "quiet": {"type": "string", "apply": "restart", "value": ""}},
            "params": {"members": ["orders-0", "orders-1"], "mayDiscard": false, "tree": {}}
        }))
        .unwrap()
    }

    #[test]
    fn a_request_is_readable_without_json() {
        let variables = scalars(&request());
        let value = |name: &str| {
            variables
                .iter()
                .find(|(variable, _)| variable == name)
                .map(|(_, value)| value.as_str())
        };
        assert_eq!(value("DB_VERB"), Some("can-disrupt"));
        assert_eq!(value("DB_SELF_ID"), Some("orders-1"));
        assert_eq!(value("DB_SELF_STATE"), Some("joined"));
        assert_eq!(value("DB_LEADER_NAME"), Some("orders-0.orders"));
        assert_eq!(value("DB_SUBJECT_ID"), Some(""));
        assert_eq!(value("DB_PARAM_MEMBERS"), Some("orders-0 orders-1"));
        assert_eq!(value("DB_PARAM_MAY_DISCARD"), Some("false"));
        assert_eq!(value("DB_PARAM_TREE"), None);
        assert_eq!(value("DB_VOLUME_STARTED"), Some("true"));
        assert_eq!(value("DB_VOLUME_FOUNDED"), Some("false"));
        assert_eq!(value("DB_VOLUME_BYTES_DATA"), Some("7"));
        assert_eq!(value("DB_VOLUME_BYTES_WRITE_LOG"), Some("8"));
        assert_eq!(config(&request()), "a=x=y\nb=2\n");
    }

    #[test]
    fn settings_file_omits_absent_values() {
        assert_eq!(
            settings(&request()),
            "cache\tlive\tbytes\t1024\nheap\trestart\tbytes\nmotto\timmutable\tstring\ta b c\n\
             quiet\trestart\tstring\t\n"
        );
    }

    #[test]
    fn an_empty_field_of_a_member_is_a_dash() {
        let lines = members(&request());
        assert_eq!(
            lines.lines().next(),
            Some("orders-0\t1\torders-0.orders\t-\tdata\t0\t0\tjoined\ttrue\t-")
        );
    }
}
