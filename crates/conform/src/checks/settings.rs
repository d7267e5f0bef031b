//! Checks that every setting has an effect, keeps the database available at any allowed value, and
//! can be fully reverted.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, bail, ensure};
use backlot_standard::config::{Apply, Setting, SettingType};
use backlot_standard::verb::Verb;
use serde_json::{Value, json};

use super::member::{rendered, until_done, until_done_with};
use crate::application::RecordsLost;
use crate::claims::Claims;
use crate::kit::Kit;
use crate::report::print_line;

/// Settings with their values, as a user would write them.
type Settings = [(String, String)];

/// A string that passes manifest validation but that no engine understands.
const INVALID_VALUE: &str = "no-such-value";
/// A pass-through setting that no engine has.
const UNKNOWN_KEY: &str = "no_such_setting";

/// Volume size reported to verbs when a setting that showed no effect is tested again. An image may
/// cap a setting by volume size, and the kit's volumes are small.
const LARGE_VOLUME_BYTES: u64 = 8 << 30;

/// Whether the engine accepted new settings.
#[derive(PartialEq, Eq)]
enum ApplyOutcome {
    Applied,
    /// The engine rejected the settings with this message and kept its previous values.
    Refused(String),
}

/// Returns the declared settings and the manifest's examples of pass-through settings.
fn settings_to_test(claims: &Claims) -> BTreeMap<String, Setting> {
    let mut settings = claims.manifest.config.clone();
    // The member under test does not get the settings of a proxy.
    let components = &claims.manifest.components;
    settings.retain(|key, _| !components.iter().any(|it| it.is_proxy_setting(key)));
    if let Some(rules) = &claims.manifest.pass_through {
        for (key, value) in &rules.examples {
            let setting = Setting {
                example: Some(value.clone()),
                ..Setting::native(rules.apply)
            };
            settings.insert(key.clone(), setting);
        }
    }
    settings
}

/// Returns the reason to skip the check of the settings' minimum and maximum values ([`limits`]),
/// if any.
pub fn skip_reason(claims: &Claims) -> Option<&'static str> {
    let mut settings = settings_to_test(claims).into_values();
    let is_fixed = settings.all(|setting| setting.apply == Apply::Immutable);
    is_fixed.then_some("the image's manifest declares no setting that can be changed")
}

/// Returns the reason to skip the check that each setting has an effect ([`effects`]), if any.
pub fn no_other_values(claims: &Claims) -> Option<&'static str> {
    let mut settings = settings_to_test(claims).into_values();
    let has_one = settings.any(|it| it.apply != Apply::Immutable && !other_values(&it).is_empty());
    (!has_one).then_some("the image's manifest provides no values to test: no changeable setting has an `example`, a limit or an `enum`")
}

/// Checks that each setting changes the output of `reconfigure` (live settings) or `render` (other
/// settings), and that reverting it restores the output.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn effects(kit: &mut Kit) -> Result<()> {
    let member = kit.last()?;
    let verb_of = |setting: &Setting| match setting.apply {
        Apply::Live if kit.claims.has(Verb::Reconfigure) => Some(Verb::Reconfigure),
        Apply::Live | Apply::Restart => Some(Verb::Render),
        Apply::Immutable => None,
    };
    let volumes = kit.claims.manifest.volumes.iter();
    let large_volumes: Vec<String> = volumes
        .map(|volume| format!("resources.volumes.{}={LARGE_VOLUME_BYTES}", volume.name))
        .collect();
    let mut faults = vec![];
    for verb in [Verb::Render, Verb::Reconfigure] {
        if !kit.claims.has(verb) {
            continue;
        }
        let observe_with = |more: &[String], config: Value, applied: Value| {
            let words = [
                format!("config={config}"),
                format!("appliedConfig={applied}"),
            ];
            let words: Vec<&str> = words.iter().chain(more).map(String::as_str).collect();
            if verb == Verb::Render {
                return rendered(kit, &member, &words);
            }
            let response = until_done_with(kit, &member, verb, &words)?;
            Ok(response.result.output.unwrap_or_default()["values"].take())
        };
        let observe = |config, applied| observe_with(&[], config, applied);
        let observe_with_large_volumes =
            |config, applied| observe_with(&large_volumes, config, applied);
        let before = observe(json!({}), json!({}))?;
        let settings = settings_to_test(&kit.claims);
        for (key, setting) in settings
            .iter()
            .filter(|(_, setting)| verb_of(setting) == Some(verb))
        {
            let mut fault = without_effect(key, setting, &before, observe)?;
            if fault.is_some() {
                let with_room = observe_with_large_volumes(json!({}), json!({}))?;
                fault = without_effect(key, setting, &with_room, observe_with_large_volumes)?;
                observe(json!({}), json!({}))?;
            }
            if let Some(fault) = fault {
                faults.push(format!(
                    "changing setting {key} does not change the result of the image's `{}` \
                     command: {fault}",
                    verb.name()
                ));
            }
        }
    }
    ensure!(faults.is_empty(), "{}", faults.join("; "));
    Ok(())
}

/// Tries several values of a setting. Returns a description of the failure if none of them changes
/// the image's output from `before`. `observe` produces that output from the desired and the
/// applied settings.
fn without_effect(
    key: &str,
    setting: &Setting,
    before: &Value,
    observe: impl Fn(Value, Value) -> Result<Value>,
) -> Result<Option<String>> {
    let mut answers = vec![];
    for value in other_values(setting) {
        let with = observe(json!({key: value}), json!({}));
        let after = observe(json!({}), json!({key: value}))?;
        ensure!(
            after == *before,
            "reverting setting {key} from {value} did not restore the output of the image's \
             command: {before} became {after}"
        );
        // An engine may reject or clamp some values, but at least one must have an effect.
        answers.push(match with {
            Ok(with) if with != *before => return Ok(None),
            Ok(_) => format!("the value {value} changes nothing in the output"),
            Err(error) => format!("{value}: {error:#}"),
        });
    }
    if answers.is_empty() {
        print_line(&format!(
            "      skipped setting {key}: the manifest has no example value for it"
        ));
    }
    Ok((!answers.is_empty()).then(|| answers.join(", ")))
}

/// Returns allowed non-default values, least extreme first.
fn other_values(setting: &Setting) -> Vec<String> {
    let default = setting.typed(None).value.and_then(|value| value.as_f64());
    let near = default.into_iter().flat_map(|it| [it * 2.0, it + 1.0]);
    let all = (setting.example.iter().chain(&setting.allowed).cloned())
        .chain(near.map(|number| format_number(setting, number)))
        .chain(bounds(setting).into_iter().flatten());
    let mut seen = BTreeSet::new();
    all.filter(|value| setting.check(value).is_ok() && !setting.is_same(None, Some(value)))
        .filter(|value| seen.insert(value.clone()))
        .collect()
}

/// A number in the unit of a setting's limits, as a user would write it.
fn format_number(setting: &Setting, number: f64) -> String {
    let is_time = setting.kind == SettingType::Duration;
    format!("{number}{}", if is_time { "ms" } else { "" })
}

/// Tries the minimum and maximum of every setting, and an invalid value for free-form strings. The
/// engine may reject a value but must keep serving.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn limits(kit: &mut Kit) -> Result<()> {
    let before = live_values(kit)?;
    let mut settings = settings_to_test(&kit.claims);
    settings.retain(|key, _| kit.claims.manifest.config.contains_key(key));
    let changeable = || {
        let settings = settings.iter();
        settings.filter(|(_, setting)| setting.apply != Apply::Immutable)
    };
    for end in [0, 1] {
        let values = changeable().filter_map(|(key, setting)| {
            let [smallest, largest] = bounds(setting);
            let value = if end == 0 { smallest } else { largest };
            Some((key.clone(), value?))
        });
        serves_with(kit, &values.collect::<Vec<_>>())?;
    }
    for (key, setting) in changeable() {
        // One by one: the first refusal would hide the others.
        if setting.kind == SettingType::String && setting.allowed.is_empty() {
            serves_with(kit, &[(key.clone(), INVALID_VALUE.to_owned())])?;
        }
    }
    if let Some(rules) = kit.claims.manifest.pass_through.clone() {
        let examples: Vec<_> = rules.examples.into_iter().collect();
        if let ApplyOutcome::Refused(why) = set(kit, &examples)? {
            bail!("the engine rejected the settings in `passThrough.examples`: {why}");
        }
        if let Some((key, _)) = examples.first() {
            serves_with(kit, &[(key.clone(), INVALID_VALUE.to_owned())])?;
        }
        serves_with(kit, &[(UNKNOWN_KEY.to_owned(), INVALID_VALUE.to_owned())])?;
    }
    set(kit, &[])?;
    let after = live_values(kit)?;
    ensure!(
        before == after,
        "the image's `reconfigure` command reports different values after the settings were reverted: {before} became {after}"
    );
    Ok(())
}

/// Returns the lowest and highest allowed value, where the manifest defines them.
fn bounds(setting: &Setting) -> [Option<String>; 2] {
    if let (Some(first), Some(last)) = (setting.allowed.first(), setting.allowed.last()) {
        return [first, last].map(|value| Some(value.clone()));
    }
    match setting.kind {
        SettingType::Boolean => ["false", "true"].map(|value| Some(value.to_owned())),
        SettingType::String | SettingType::Native => [None, None],
        SettingType::Duration | SettingType::Integer | SettingType::Number | SettingType::Bytes => {
            [setting.minimum, setting.maximum].map(|limit| Some(format_number(setting, limit?)))
        }
    }
}

/// Checks that the engine keeps serving with `settings`. Applies them together to save restarts,
/// and tests subsets after a rejection or outage. Settings that fail only in combination do not
/// fail the check.
fn serves_with(kit: &mut Kit, settings: &Settings) -> Result<()> {
    let outcome = set(kit, settings).and_then(|mut response| {
        // Restart, because a value that a running engine accepted or rejected may prevent a start.
        if response == ApplyOutcome::Applied
            || matches!(settings, [(_, value)] if value == INVALID_VALUE)
        {
            restart(kit)?;
            if let refused @ ApplyOutcome::Refused(_) = set(kit, settings)? {
                response = refused;
            }
        }
        if kit.claims.has_workload {
            kit.write_more()?;
            kit.verify()?;
        }
        Ok(response)
    });
    match (outcome, settings) {
        (Ok(ApplyOutcome::Applied), _) => Ok(()),
        (Ok(ApplyOutcome::Refused(_)), [] | [_]) => {
            print_line(&format!(
                "      the engine rejected these settings and kept serving: {}",
                format_settings(settings)
            ));
            // The status keeps reporting the rejection briefly, so wait for it to clear.
            set(kit, &[]).map(drop)
        }
        (Err(error), _) if settings.len() < 2 || error.is::<RecordsLost>() => Err(error)
            .with_context(|| {
                format!(
                    "the database failed with the settings {}, which the manifest allows",
                    format_settings(settings)
                )
            }),
        (Ok(ApplyOutcome::Refused(words)), more) => serves_with_parts(kit, more, &words),
        (Err(error), more) => {
            print_line(&format!(
                "      retrying with fewer settings at a time, because applying them together failed: {error:#}"
            ));
            serves_with_parts(kit, more, "")
        }
    }
}

fn format_settings(settings: &Settings) -> String {
    let pairs = settings
        .iter()
        .map(|(key, value)| format!("{key}: {value}"));
    pairs.collect::<Vec<_>>().join(", ")
}

/// Narrows down which settings the engine rejected, by testing those named in the error message
/// `refusal` separately from the rest. Splits the list in half if the message names all or none.
fn serves_with_parts(kit: &mut Kit, settings: &Settings, refusal: &str) -> Result<()> {
    set(kit, &[])?;
    let all = settings.iter().cloned();
    let (named, others): (Vec<_>, Vec<_>) = all.partition(|(key, _)| refusal.contains(key));
    let (one, other) = if named.is_empty() || others.is_empty() {
        settings.split_at(settings.len() / 2)
    } else {
        (&named[..], &others[..])
    };
    serves_with(kit, one)?;
    serves_with(kit, other)
}

/// Deletes the pod of the member with the highest ordinal, and waits until the new pod is ready.
/// The status cannot show that, because it may still report rejected settings.
fn restart(kit: &Kit) -> Result<()> {
    let member = kit.last()?;
    kit.delete_pods(std::slice::from_ref(&member), None)?;
    kit.wait("the member's new pod is ready", kit.timeout, || {
        let is_ready = kit.world.machine(|it| it.is_ready_now(&member));
        Ok(is_ready.then_some(()))
    })
}

/// Replaces the Database's settings and waits until the members apply or reject them.
fn set(kit: &Kit, settings: &Settings) -> Result<ApplyOutcome> {
    let config: BTreeMap<_, _> = settings
        .iter()
        .map(|(key, value)| (key.clone(), value.as_str().into()))
        .collect();
    kit.edit(|database| database.spec.config.clone_from(&config))?;
    let what = format!(
        "the settings [{}] are applied or rejected",
        format_settings(settings)
    );
    kit.wait(&what, kit.timeout, || {
        let database = kit.database()?;
        let conditions = database.status.map(|status| status.conditions);
        let conditions = conditions.unwrap_or_default();
        let generation = database.metadata.generation;
        let mut present = conditions
            .iter()
            .filter(|it| it.observed_generation == generation);
        let refusal = present.clone().find(|it| it.reason == "SettingsNotApplied");
        if let Some(refusal) = refusal.filter(|_| !settings.is_empty()) {
            return Ok(Some(ApplyOutcome::Refused(refusal.message.clone())));
        }
        let is = |kind: &str, status: &str| {
            let mut present = present.clone();
            present.any(|condition| condition.type_ == kind && condition.status == status)
        };
        let is_settled = is("Ready", "True") && is("Progressing", "False");
        Ok((is_settled && present.next().is_some()).then_some(ApplyOutcome::Applied))
    })
}

/// Returns the current live settings, as reported by the image's `reconfigure` verb.
fn live_values(kit: &Kit) -> Result<Value> {
    if !kit.claims.has(Verb::Reconfigure) {
        return Ok(Value::Null);
    }
    let response = until_done(kit, &kit.last()?, Verb::Reconfigure)?;
    Ok(response.result.output.unwrap_or_default()["values"].take())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_needs_one_value_that_has_an_effect_and_leaves_nothing_behind() {
        let setting =
            serde_norway::from_str("{type: string, enum: [a, b, c], default: a}").unwrap();
        let evaluate = |observe: fn(Value, Value) -> Result<Value>| {
            without_effect("k", &setting, &json!({}), observe)
        };
        assert_eq!(evaluate(|desired, _| Ok(desired)).unwrap(), None);
        let ignored = evaluate(|_, _| Ok(json!({}))).unwrap();
        assert_eq!(
            ignored.unwrap(),
            "the value b changes nothing in the output, the value c changes nothing in the output"
        );
        let refused =
            evaluate(|desired, _| desired["k"].is_null().then_some(desired).context("no"));
        assert_eq!(refused.unwrap().unwrap(), "b: no, c: no");
        assert!(evaluate(|_, applied| Ok(applied)).is_err());
    }

    #[test]
    fn values_to_try_are_allowed_and_not_the_default() {
        let of = |text: &str| other_values(&serde_norway::from_str(text).unwrap());
        assert_eq!(of("{type: boolean, default: true}"), ["false"]);
        assert_eq!(of("{type: string, enum: [a, b], default: a}"), ["b"]);
        assert_eq!(
            of("{type: duration, default: 1s, minimum: 1000, maximum: 1500, example: 1.2s}"),
            ["1.2s", "1001ms", "1500ms"]
        );
        assert!(of("{type: string, default: a}").is_empty());
    }

    #[test]
    fn limits_are_written_as_users_would() {
        let bounds = |text: &str| bounds(&serde_norway::from_str(text).unwrap());
        let both = |one: &str, other: &str| {
            [one, other].map(|value| (value != "-").then(|| value.to_owned()))
        };
        assert_eq!(
            bounds("{type: bytes, minimum: 65536, maximum: 1e18}"),
            both("65536", "1000000000000000000")
        );
        assert_eq!(
            bounds("{type: duration, minimum: 0, maximum: 500}"),
            both("0ms", "500ms")
        );
        assert_eq!(bounds("{type: string, enum: [a, b, c]}"), both("a", "c"));
        assert_eq!(bounds("{type: boolean}"), both("false", "true"));
        assert_eq!(bounds("{type: string}"), both("-", "-"));
        assert_eq!(bounds("{type: integer, minimum: 1}"), both("1", "-"));
    }
}
