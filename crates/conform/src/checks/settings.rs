//! Settings: each has an effect, with every value that the manifest allows the database serves, and nothing stays of one that is taken back.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use backlot_standard::config::{Apply, Setting, SettingType};
use backlot_standard::verb::Verb;
use serde_json::{Value, json};

use super::member::{rendered, until_done, until_done_with};
use crate::application::Lost;
use crate::claims::Claims;
use crate::kit::Kit;
use crate::report::say;

/// Settings with their values, as a user would write them.
type Settings = [(String, String)];

/// A text that no manifest can refuse, and no engine understands.
const NONSENSE: &str = "no-such-value";

/// Bytes that verbs are told of for a second try: an image may bound a setting by the volume, and the kit's are small.
const LARGE_VOLUME: u64 = 8 << 30;

/// Whether an engine took what it was given.
#[derive(PartialEq, Eq)]
enum Answer {
    Taken,
    /// It said no, in these words, and goes on with what it had.
    Refused(String),
}

/// Why there is nothing to try.
pub fn none(claims: &Claims) -> Option<&'static str> {
    let mut settings = claims.manifest.config.values();
    let is_fixed = settings.all(|setting| setting.apply == Apply::Immutable);
    is_fixed.then_some("no setting can be changed")
}

/// Why no setting can be tried for its effect.
pub fn no_other_values(claims: &Claims) -> Option<&'static str> {
    let mut settings = claims.manifest.config.values();
    let has_one = settings.any(|it| it.apply != Apply::Immutable && !other_values(it).is_empty());
    (!has_one).then_some("no setting that can be changed has an `example`, a limit or an `enum`")
}

/// One at a time: a live setting changes what `reconfigure` reads from the engine, another one what `render` starts it
/// with; and taken back, both are as before.
pub fn effects(kit: &mut Kit) -> Result<()> {
    let member = kit.last()?;
    let verb_of = |setting: &Setting| match setting.apply {
        Apply::Live if kit.claims.has(Verb::Reconfigure) => Some(Verb::Reconfigure),
        Apply::Live | Apply::Restart => Some(Verb::Render),
        Apply::Immutable => None,
    };
    let volumes = kit.claims.manifest.volumes.iter();
    let large_volumes: Vec<String> = volumes
        .map(|volume| format!("resources.volumes.{}={LARGE_VOLUME}", volume.name))
        .collect();
    let mut faults = vec![];
    for verb in [Verb::Render, Verb::Reconfigure] {
        if !kit.claims.has(verb) {
            continue;
        }
        let look_with = |more: &[String], config: Value, applied: Value| {
            let words = [
                format!("config={config}"),
                format!("appliedConfig={applied}"),
            ];
            let words: Vec<&str> = words.iter().chain(more).map(String::as_str).collect();
            if verb == Verb::Render {
                return rendered(kit, &member, &words);
            }
            let answer = until_done_with(kit, &member, verb, &words)?;
            Ok(answer.result.output.unwrap_or_default()["values"].take())
        };
        let look = |config, applied| look_with(&[], config, applied);
        let look_with_room = |config, applied| look_with(&large_volumes, config, applied);
        let before = look(json!({}), json!({}))?;
        let settings = kit.claims.manifest.config.iter();
        for (key, setting) in settings.filter(|(_, setting)| verb_of(setting) == Some(verb)) {
            let mut fault = without_effect(key, setting, &before, look)?;
            if fault.is_some() {
                let with_room = look_with_room(json!({}), json!({}))?;
                fault = without_effect(key, setting, &with_room, look_with_room)?;
                look(json!({}), json!({}))?;
            }
            faults.extend(
                fault.map(|fault| format!("{key} has no effect on {}: {fault}", verb.name())),
            );
        }
    }
    ensure!(faults.is_empty(), "{}", faults.join("; "));
    Ok(())
}

/// What came of each value, if none changes the answer `before`. `look` is given the wanted and the applied settings.
fn without_effect(
    key: &str,
    setting: &Setting,
    before: &Value,
    look: impl Fn(Value, Value) -> Result<Value>,
) -> Result<Option<String>> {
    let mut answers = vec![];
    for value in other_values(setting) {
        let with = look(json!({key: value}), json!({}));
        let after = look(json!({}), json!({key: value}))?;
        ensure!(
            after == *before,
            "{key} was {value} and is taken back, and something stays: {before} became {after}"
        );
        // An engine may refuse a value, or lower it to what it had; not all of them.
        answers.push(match with {
            Ok(with) if with != *before => return Ok(None),
            Ok(_) => format!("{value} changes nothing"),
            Err(error) => format!("{value}: {error:#}"),
        });
    }
    if answers.is_empty() {
        say(&format!("      not tried, for want of an example: {key}"));
    }
    Ok((!answers.is_empty()).then(|| answers.join(", ")))
}

/// Allowed values that are not the default, the mildest first.
fn other_values(setting: &Setting) -> Vec<String> {
    let default = setting.typed(None).value.and_then(|value| value.as_f64());
    let near = default.into_iter().flat_map(|it| [it * 2.0, it + 1.0]);
    let all = (setting.example.iter().chain(&setting.allowed).cloned())
        .chain(near.map(|number| written(setting, number)))
        .chain(ends(setting).into_iter().flatten());
    let mut seen = BTreeSet::new();
    all.filter(|value| setting.check(value).is_ok() && !setting.is_same(None, Some(value)))
        .filter(|value| seen.insert(value.clone()))
        .collect()
}

/// A number in the unit of a setting's limits, as a user would write it.
fn written(setting: &Setting, number: f64) -> String {
    let is_time = setting.kind == SettingType::Duration;
    format!("{number}{}", if is_time { "ms" } else { "" })
}

/// The smallest and the largest value of every setting, and nonsense where any text is allowed. An engine may refuse one; it may not end the service.
pub fn limits(kit: &mut Kit) -> Result<()> {
    let before = live_values(kit)?;
    let settings = kit.claims.manifest.config.clone();
    let changeable = || {
        let settings = settings.iter();
        settings.filter(|(_, setting)| setting.apply != Apply::Immutable)
    };
    for end in [0, 1] {
        let values = changeable().filter_map(|(key, setting)| {
            let [smallest, largest] = ends(setting);
            let value = if end == 0 { smallest } else { largest };
            Some((key.clone(), value?))
        });
        serves_with(kit, &values.collect::<Vec<_>>())?;
    }
    for (key, setting) in changeable() {
        // One by one: the first refusal would hide the others.
        if setting.kind == SettingType::String && setting.allowed.is_empty() {
            serves_with(kit, &[(key.clone(), NONSENSE.to_owned())])?;
        }
    }
    set(kit, &[])?;
    let after = live_values(kit)?;
    ensure!(
        before == after,
        "settings were taken back, and reconfigure reads other values than before: {before} became {after}"
    );
    Ok(())
}

/// Both ends of what a setting allows, as far as the manifest has them.
fn ends(setting: &Setting) -> [Option<String>; 2] {
    if let (Some(first), Some(last)) = (setting.allowed.first(), setting.allowed.last()) {
        return [first, last].map(|value| Some(value.clone()));
    }
    match setting.kind {
        SettingType::Boolean => ["false", "true"].map(|value| Some(value.to_owned())),
        SettingType::String => [None, None],
        SettingType::Duration | SettingType::Integer | SettingType::Number | SettingType::Bytes => {
            [setting.minimum, setting.maximum].map(|limit| Some(written(setting, limit?)))
        }
    }
}

/// Tries all at once, as each restart takes time; parts of them where that is refused or ends the service, down to
/// the one that is to blame. What only together is too much is no fault of the manifest.
fn serves_with(kit: &mut Kit, settings: &Settings) -> Result<()> {
    let outcome = set(kit, settings).and_then(|mut answer| {
        // What is taken while an engine runs may keep it from starting, and so may what it refused.
        if answer == Answer::Taken || matches!(settings, [(_, value)] if value == NONSENSE) {
            restart(kit)?;
            if let refused @ Answer::Refused(_) = set(kit, settings)? {
                answer = refused;
            }
        }
        if kit.claims.has_workload {
            kit.write_more()?;
            kit.verify()?;
        }
        Ok(answer)
    });
    match (outcome, settings) {
        (Ok(Answer::Taken), _) => Ok(()),
        (Ok(Answer::Refused(_)), [] | [_]) => {
            say(&format!(
                "      refused, and serves on: {}",
                listed(settings)
            ));
            // What was refused is still told for a moment.
            set(kit, &[]).map(drop)
        }
        (Err(error), _) if settings.len() < 2 || error.is::<Lost>() => {
            Err(error).with_context(|| format!("{}, which the manifest allows", listed(settings)))
        }
        (Ok(Answer::Refused(words)), more) => serves_with_parts(kit, more, &words),
        (Err(error), more) => {
            say(&format!(
                "      too much at once, so tried in parts: {error:#}"
            ));
            serves_with_parts(kit, more, "")
        }
    }
}

fn listed(settings: &Settings) -> String {
    let pairs = settings
        .iter()
        .map(|(key, value)| format!("{key}: {value}"));
    pairs.collect::<Vec<_>>().join(", ")
}

/// Tries those that a refusal names apart from the others; where that parts nothing, halves.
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

/// Replaces a member's pod, and waits until its engine is up.
fn restart(kit: &Kit) -> Result<()> {
    let member = kit.last()?;
    kit.delete_pods(std::slice::from_ref(&member), None)?;
    kit.wait("the engine is up in a new pod", kit.patience, || {
        let is_up = |log: String| log.contains("the engine is up");
        Ok(kit.log(&member).is_ok_and(is_up).then_some(()))
    })
}

/// Gives the Database these settings and no others, and waits until members have judged them.
fn set(kit: &Kit, settings: &Settings) -> Result<Answer> {
    let config: BTreeMap<_, _> = settings
        .iter()
        .map(|(key, value)| (key.clone(), value.as_str().into()))
        .collect();
    kit.edit(|database| database.spec.config.clone_from(&config))?;
    let what = format!("an answer to the settings [{}]", listed(settings));
    kit.wait(&what, kit.patience, || {
        let database = kit.database()?;
        let conditions = database.status.map(|status| status.conditions);
        let conditions = conditions.unwrap_or_default();
        let generation = database.metadata.generation;
        let mut present = conditions
            .iter()
            .filter(|it| it.observed_generation == generation);
        let refusal = present.clone().find(|it| it.reason == "SettingsNotApplied");
        if let Some(refusal) = refusal.filter(|_| !settings.is_empty()) {
            return Ok(Some(Answer::Refused(refusal.message.clone())));
        }
        let is = |kind: &str, status: &str| {
            let mut present = present.clone();
            present.any(|condition| condition.type_ == kind && condition.status == status)
        };
        let is_settled = is("Ready", "True") && is("Progressing", "False");
        Ok((is_settled && present.next().is_some()).then_some(Answer::Taken))
    })
}

/// What the engine has of its live settings, in the image's words.
fn live_values(kit: &Kit) -> Result<Value> {
    if !kit.claims.has(Verb::Reconfigure) {
        return Ok(Value::Null);
    }
    let answer = until_done(kit, &kit.last()?, Verb::Reconfigure)?;
    Ok(answer.result.output.unwrap_or_default()["values"].take())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_needs_one_value_that_has_an_effect_and_leaves_nothing_behind() {
        let setting =
            serde_norway::from_str("{type: string, enum: [a, b, c], default: a}").unwrap();
        let judge = |look: fn(Value, Value) -> Result<Value>| {
            without_effect("k", &setting, &json!({}), look)
        };
        assert_eq!(judge(|wanted, _| Ok(wanted)).unwrap(), None);
        let ignored = judge(|_, _| Ok(json!({}))).unwrap();
        assert_eq!(ignored.unwrap(), "b changes nothing, c changes nothing");
        let refused = judge(|wanted, _| wanted["k"].is_null().then_some(wanted).context("no"));
        assert_eq!(refused.unwrap().unwrap(), "b: no, c: no");
        assert!(judge(|_, applied| Ok(applied)).is_err());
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
        let ends = |text: &str| ends(&serde_norway::from_str(text).unwrap());
        let both = |one: &str, other: &str| {
            [one, other].map(|value| (value != "-").then(|| value.to_owned()))
        };
        assert_eq!(
            ends("{type: bytes, minimum: 65536, maximum: 1e18}"),
            both("65536", "1000000000000000000")
        );
        assert_eq!(
            ends("{type: duration, minimum: 0, maximum: 500}"),
            both("0ms", "500ms")
        );
        assert_eq!(ends("{type: string, enum: [a, b, c]}"), both("a", "c"));
        assert_eq!(ends("{type: boolean}"), both("false", "true"));
        assert_eq!(ends("{type: string}"), both("-", "-"));
        assert_eq!(ends("{type: integer, minimum: 1}"), both("1", "-"));
    }
}
