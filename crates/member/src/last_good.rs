//! Chooses between the desired settings and the last known good settings for an engine start.
//!
//! Only the engine can validate some values, such as a time zone or a size that exceeds its memory.
//! Invariant: such a value never keeps a member down. After two consecutive failed starts with the
//! desired settings, the agent tries the settings that the engine last ran with twice, then those
//! that it last started with twice, and repeats the cycle. If the desired settings are the cause,
//! the member starts without them. Otherwise they are tried again.

use std::collections::BTreeMap;

use backlot_standard::pass_through::user_file;
use backlot_standard::status::RefusedSettings;
use serde::{Deserialize, Serialize};

use crate::config::{Values, changed};

/// Number of consecutive failed engine starts before the agent switches between the desired and the
/// last working settings.
const TRIES: u32 = 2;

/// Number of interrupted starts that count as one failed start. An overloaded node is a likelier
/// cause of a timeout than a setting, and a fallback lasts until someone requests a restart.
const INTERRUPTIONS_PER_FAILURE: u32 = 5;

/// Records which settings the engine accepted and rejected. Persisted on the volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LastGood {
    /// The settings with which the engine last started and completed `post-start`.
    good: Option<Good>,
    /// The settings in effect after a later reconfiguration without a restart.
    live: Option<Good>,
    /// The settings with which the engine failed to start.
    failed: Option<Failed>,
    /// Number of interrupted starts that have not been counted as a failure yet.
    interruptions: u32,
    /// Digests of the user's files in this pod, by name.
    files: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Good {
    settings: Values,
    /// Generation of the operator's configuration that contained these settings.
    generation: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Failed {
    settings: Values,
    /// Number of failed engine starts since the rejected settings were first tried, including
    /// starts that fell back to earlier settings.
    starts: u32,
    /// Whether the engine started once the suspect settings were reverted, which proves that they
    /// caused the failure.
    proven: bool,
    /// The last output of the engine, or of the verb that rejected the settings.
    message: String,
}

impl LastGood {
    /// Returns the settings for the next engine start, either `desired` or the last working ones,
    /// and the generation of the operator's configuration that contained them.
    pub fn choose(&self, desired: Values, generation: u64) -> (Values, u64) {
        // The operator replaces this pod with one that has the file, and that applies the settings.
        let mut named = desired.values().filter_map(|value| user_file(value));
        if named.any(|name| !self.files.contains_key(name))
            && let Some(working) = self.live.as_ref().or(self.good.as_ref())
        {
            return (working.settings.clone(), generation);
        }
        let Some(failed) = self.failure_of(&desired) else {
            return (desired, generation);
        };
        let fallbacks: Vec<_> = self.live.iter().chain(&self.good).collect();
        let turn = (failed.starts / TRIES) as usize % (1 + fallbacks.len());
        let fallback = turn.checked_sub(1).and_then(|turn| fallbacks.get(turn));
        fallback.map_or((desired, generation), |good| {
            (good.settings.clone(), good.generation)
        })
    }

    /// Records a failed start with the settings `used`.
    pub fn record_failure(&mut self, used: &Values, desired: &Values, message: String) {
        let is_fallback = self.failure_of(desired).is_some() && used != desired;
        match &mut self.failed {
            Some(failed) if is_fallback => {
                failed.starts += 1;
                failed.proven = false;
            }
            Some(failed) if failed.settings == *used => {
                failed.starts += 1;
                failed.message = message;
            }
            Some(_) | None => {
                self.failed = Some(Failed {
                    settings: used.clone(),
                    starts: 1,
                    proven: false,
                    message,
                });
            }
        }
    }

    /// Records a start with the settings `used` during which a verb timed out or was cancelled.
    pub fn record_interruption(&mut self, used: &Values, desired: &Values, message: String) {
        self.interruptions = (self.interruptions + 1) % INTERRUPTIONS_PER_FAILURE;
        if self.interruptions == 0 {
            self.record_failure(used, desired, message);
        }
    }

    /// Records a successful engine start with the settings `used`, which come from `generation` of
    /// the operator's configuration.
    pub fn record_success(&mut self, used: &Values, generation: u64, desired: &Values) {
        self.record_desired(desired);
        match &mut self.failed {
            Some(failed) if used != desired => {
                failed.starts = TRIES;
                failed.proven = true;
            }
            Some(_) | None => self.failed = None,
        }
        self.live = None;
        self.interruptions = 0;
        if self.good.as_ref().is_none_or(|good| good.settings != *used) {
            self.good = Some(Good {
                settings: used.clone(),
                generation,
            });
        }
    }

    /// Records that the engine applied `generation` of the operator's configuration without a
    /// restart. `applied` holds the settings that are now in effect.
    pub fn record_live_change(&mut self, applied: &Values, generation: u64, desired: &Values) {
        let Some(good) = &self.good else { return };
        let before = self.live.as_ref().unwrap_or(good).generation;
        self.live = (good.settings != *applied).then(|| Good {
            settings: applied.clone(),
            // Other keys may still be pending a restart.
            generation: if applied == desired {
                generation
            } else {
                before
            },
        });
    }

    /// Forgets the recorded failure to start the engine if it happened with settings other than
    /// `desired`.
    pub fn record_desired(&mut self, desired: &Values) {
        self.failed.take_if(|failed| failed.settings != *desired);
    }

    /// Records the digests of the user's files in this pod, by name. Settings that failed with other
    /// files are tried again.
    pub fn record_files(&mut self, files: BTreeMap<String, String>) {
        self.failed.take_if(|_| self.files != files);
        self.files = files;
    }

    /// Discards the recorded failure to start the engine, so that the desired settings are tried
    /// again.
    pub fn clear_failure(&mut self) {
        self.failed = None;
    }

    /// Returns the settings that made the engine fail to start, with the error message. `None`
    /// unless the engine failed with `desired` and then started with its earlier settings.
    pub fn refused(&self, desired: &Values) -> Option<RefusedSettings> {
        let failed = self.failure_of(desired).filter(|failed| failed.proven)?;
        let good = &self.good.as_ref()?.settings;
        let mut keys: Vec<String> = changed(good, desired).cloned().collect();
        keys.sort();
        Some(RefusedSettings {
            keys,
            message: failed.message.clone(),
        })
    }

    fn failure_of(&self, desired: &Values) -> Option<&Failed> {
        let failed = self.failed.as_ref();
        failed.filter(|failed| failed.settings == *desired)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(text: &str) -> Values {
        [("zone".to_owned(), text.to_owned())].into()
    }

    /// Runs a script and returns the record and the values used for the starts.
    ///
    /// `+` is a successful start, `-` a failed start, `?` an interrupted one and `!` a retry request.
    /// A word sets the desired value. With the prefix `=`, the running engine applies that value immediately.
    fn run_script(script: &str) -> (LastGood, String) {
        let (mut record, mut desired, mut tried) = (LastGood::default(), values(""), String::new());
        for (generation, event) in script.split_whitespace().enumerate() {
            let (used, origin) = record.choose(desired.clone(), generation as u64);
            match event {
                "+" => record.record_success(&used, origin, &desired),
                "-" => record.record_failure(&used, &desired, format!("no {}", used["zone"])),
                "?" => record.record_interruption(&used, &desired, String::new()),
                "!" => record.clear_failure(),
                value => {
                    desired = values(value.trim_start_matches('='));
                    record.record_desired(&desired);
                    if value.starts_with('=') {
                        record.record_live_change(&desired, generation as u64, &desired);
                    }
                }
            }
            if ["+", "-"].contains(&event) {
                tried.push_str(&used["zone"]);
            }
        }
        (record, tried)
    }

    #[test]
    fn refused_settings_are_tried_twice_and_then_the_last_good_ones_are_used() {
        let cases = [
            ("no known good settings", "a - - - -", "aaaa"),
            ("one failure proves nothing", "a + b - +", "abb"),
            ("timeouts prove little", "a + b ? ? ? ? ? ? ? ? ? +", "ab"),
            ("always times out", "a + b ? ? ? ? ? ? ? ? ? ? +", "aa"),
            ("refused", "a + b - - + + +", "abbaaa"),
            ("both fail: alternate", "a + b - - - - - - +", "abbaabba"),
            (
                "both fail, then the good ones work",
                "a + b - - - + +",
                "abbaaa",
            ),
            (
                "a new value is tried again",
                "a + b - - + c - - + d +",
                "abbaccad",
            ),
            ("applied live", "a + =b c - - + +", "accbb"),
            (
                "applied live, but fails at startup",
                "a + =b c - - - - + +",
                "accbbaa",
            ),
            ("retry on request", "a + b - - + ! - - +", "abbabba"),
            ("reverted", "a + b - - + a + - - -", "abbaaaaa"),
            ("accepted eventually", "a + b - + - - +", "abbbbb"),
        ];
        for (name, script, tried) in cases {
            assert_eq!(run_script(script).1, tried, "{name}");
        }
    }

    #[test]
    fn rejected_settings_are_reported_only_when_the_engine_runs_without_them() {
        let reported = |script: &str, desired: &str| run_script(script).0.refused(&values(desired));
        let refused = RefusedSettings {
            keys: vec!["zone".to_owned()],
            message: "no b".to_owned(),
        };
        assert_eq!(reported("a + b - -", "b"), None);
        assert_eq!(reported("a + b - - +", "b"), Some(refused));
        assert_eq!(reported("a + b - - + -", "b"), None);
        assert_eq!(reported("a + b - - +", "c"), None);
        assert_eq!(reported("a + b - - + !", "b"), None);
        assert_eq!(reported("b - - -", "b"), None);
    }

    #[test]
    fn settings_wait_for_their_file_and_are_retried_when_it_changes() {
        let desired = values("/run/db/files/zones");
        let files = |digest: &str| [("zones".to_owned(), digest.to_owned())].into();
        let (mut record, _) = run_script("a +");
        assert_eq!(record.choose(desired.clone(), 9), (values("a"), 9));
        record.record_files(files("bad"));
        for _ in 0..TRIES {
            assert_eq!(record.choose(desired.clone(), 9).0, desired);
            record.record_failure(&desired, &desired, String::new());
        }
        record.record_files(files("bad"));
        assert_eq!(record.choose(desired.clone(), 9).0, values("a"));
        record.record_files(files("corrected"));
        assert_eq!(record.choose(desired.clone(), 9).0, desired);
    }

    #[test]
    fn fallback_settings_keep_their_generation() {
        let (record, _) = run_script("a + b - - +");
        assert_eq!(record.choose(values("b"), 9), (values("a"), 1));
        assert_eq!(record.choose(values("a"), 9), (values("a"), 9));
    }
}
