//! Tests the conversion of settings for verbs: types, units and defaults.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use backlot_standard::config::{Apply, Setting, SettingType};
use proptest::prelude::{ProptestConfig, prop_assert, prop_assert_eq, proptest};
use serde_json::{Value, json};

/// For each unit: the setting type, its size in bytes or milliseconds, and its spellings.
const UNITS: &[(&str, u64, &[&str])] = &[
    ("bytes", 1, &["", "b", "B"]),
    ("bytes", 1 << 10, &["k", "K", "kB", "Ki", "KiB"]),
    ("bytes", 1 << 20, &["m", "M", "MB", "Mi", "MiB"]),
    ("bytes", 1 << 30, &["g", "G", "GB", "Gi", "GiB"]),
    ("bytes", 1 << 40, &["t", "T", "TB", "Ti", "TiB"]),
    ("duration", 1, &["ms"]),
    ("duration", 1_000, &["s"]),
    ("duration", 60_000, &["min", "m"]),
    ("duration", 3_600_000, &["h"]),
    ("duration", 86_400_000, &["d"]),
];

fn setting(declared: Value) -> Setting {
    serde_json::from_value(declared).unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn equivalent_spellings_produce_the_same_value(count in 0_u64..5_000, unit in 0..UNITS.len()) {
        let (kind, factor, spellings) = UNITS[unit];
        let setting = setting(json!({"type": kind}));
        let smallest = if kind == "bytes" { "" } else { "ms" };
        let plain = format!("{}{smallest}", count * factor);
        for spelling in spellings {
            let text = format!("{count}{spelling}");
            prop_assert_eq!(setting.typed(Some(&text)).value, Some(json!(count * factor)));
            prop_assert_eq!(setting.typed(Some(&text)), setting.typed(Some(&plain)));
            prop_assert!(setting.is_same(Some(&text), Some(&plain)));
        }
    }
}

#[test]
fn value_is_converted_to_the_declared_type() {
    for (kind, text, value) in [
        ("string", "16MB", json!("16MB")),
        ("string", "", json!("")),
        ("integer", "-007", json!(-7)),
        ("number", "5.0", json!(5)),
        ("number", "0.25", json!(0.25)),
        ("boolean", "false", json!(false)),
        ("bytes", "1.5k", json!(1536)),
        ("bytes", "1.0005k", json!(1024)),
        ("duration", "0", json!(0)),
        ("duration", "1.5s", json!(1500)),
        // A newer image may change the type of an accepted value. The engine then validates it.
        ("integer", "many", json!("many")),
        ("bytes", "1/4", json!("1/4")),
    ] {
        let typed = setting(json!({"type": kind, "apply": "live"})).typed(Some(text));
        assert_eq!(typed.value, Some(value), "{kind} {text}");
        assert_eq!((json!(typed.kind), typed.apply), (json!(kind), Apply::Live));
    }
}

#[test]
fn default_is_passed_only_if_it_is_a_valid_value() {
    let default = |kind: &str, default: Value| {
        let typed = setting(json!({"type": kind, "default": default})).typed(None);
        serde_json::to_value(typed).unwrap()
    };
    assert_eq!(
        default("bytes", json!("8MB")),
        json!({"type": "bytes", "apply": "restart", "value": 8_388_608})
    );
    assert_eq!(default("integer", json!(3))["value"], 3);
    // A descriptive default is not a value: the field is omitted, and the image chooses.
    assert_eq!(
        default("bytes", json!("1/4 of memory")),
        json!({"type": "bytes", "apply": "restart"})
    );
    let none = setting(json!({"type": "string"})).typed(None);
    assert_eq!((none.kind, none.value), (SettingType::String, None));
}
