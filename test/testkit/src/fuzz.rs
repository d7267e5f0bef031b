//! Structure-aware fuzzing: seeded mutations of valid JSON documents.
//!
//! Random bytes rarely get past a parser. Changing a few values of a real document reaches the
//! logic behind it. A seed always gives the same case (docs/project/testing.md).

use std::ops::Range;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};

/// Boundaries of the integer types, and of common limits.
const INTEGERS: [u64; 15] = [
    0,
    1,
    2,
    3,
    7,
    64,
    255,
    999,
    65_535,
    65_536,
    i32::MAX as u64,
    u32::MAX as u64,
    i64::MAX as u64,
    u64::MAX - 1,
    u64::MAX,
];
/// Texts that are empty, extreme for their unit, or meaningful to another parser.
const TEXTS: [&str; 36] = [
    "",
    " ",
    "0",
    "-1",
    "1",
    "1.5",
    "1e400",
    "NaN",
    "99999999999999999999",
    "1m",
    "1Ki",
    "3Gi",
    "8Ei",
    "999Ei",
    "0s",
    "1ms",
    "5m",
    "36500d",
    "* * * * *",
    "0 0 31 2 *",
    "Mars/Olympus",
    "0001-01-01T00:00:00Z",
    "9999-12-30T00:00:00Z",
    "a",
    "a.b/c",
    "-a-",
    "A_B",
    "../../etc",
    "/",
    "*",
    "{host",
    "$(id)",
    "'\"\\",
    "a\nb=c",
    "\u{0}",
    "ü€𝄞",
];

/// Returns the seeds to run: `full` of them if `BACKLOT_SWEEP` is `full`, and otherwise `sample`.
/// `FUZZ_SEED` selects a single seed, and `FUZZ_FIRST` another range.
pub fn seeds(sample: u64, full: u64) -> Range<u64> {
    let variable = |name| std::env::var(name).ok()?.parse::<u64>().ok();
    if let Some(seed) = variable("FUZZ_SEED") {
        return seed..seed + 1;
    }
    let first = variable("FUZZ_FIRST").unwrap_or_default();
    first
        ..first
            + if crate::sweep::is_full() {
                full
            } else {
                sample
            }
}

/// The random choices of one case. If the case panics, dropping it prints how to repeat it.
pub struct Case {
    seed: u64,
    random: StdRng,
    /// Texts that have a meaning in this test, such as the names of other objects.
    pub words: Vec<String>,
    /// What was generated, for the failure report.
    pub log: Vec<String>,
}

impl Case {
    /// Starts the case with this seed.
    pub fn new(seed: u64) -> Self {
        Self {
            seed,
            random: StdRng::seed_from_u64(seed),
            words: vec![],
            log: vec![],
        }
    }

    /// Returns a number in `range`, which must not be empty.
    pub fn number(&mut self, range: Range<usize>) -> usize {
        self.random.random_range(range)
    }

    /// Returns one of `all`, which must not be empty.
    pub fn one_of<'a, T>(&mut self, all: &'a [T]) -> &'a T {
        &all[self.number(0..all.len())]
    }

    /// Returns an integer at a boundary.
    pub fn integer(&mut self) -> u64 {
        *self.one_of(&INTEGERS)
    }

    /// Returns an unusual text, or one of [`Self::words`].
    pub fn text(&mut self) -> String {
        match self.number(0..20) {
            0 => "x".repeat(*self.one_of(&[63, 64, 253, 5000])),
            1..8 if !self.words.is_empty() => self
                .words
                .choose(&mut self.random)
                .cloned()
                .unwrap_or_default(),
            _ => (*self.one_of(&TEXTS)).to_owned(),
        }
    }

    /// Returns `document` with one to three values changed, removed, repeated or moved.
    pub fn mutate(&mut self, document: &Value) -> Value {
        let mut result = document.clone();
        for _ in 0..self.number(1..4) {
            let mut pointers = vec![];
            collect_pointers(&result, String::new(), &mut pointers);
            let (pointer, other) = (self.one_of(&pointers), self.one_of(&pointers));
            let other = result.pointer(other).cloned().unwrap_or_default();
            if let Some(value) = result.pointer_mut(pointer) {
                self.change(value, other);
                self.log
                    .push(format!("{pointer} = {:.300}", value.to_string()));
            }
        }
        result
    }

    /// Changes a value, mostly within its type. `other` is another part of the same document.
    fn change(&mut self, value: &mut Value, other: Value) {
        let choice = self.number(0..10);
        match value {
            _ if choice == 0 => *value = other,
            Value::String(_) if choice < 4 && other.is_string() => *value = other,
            Value::String(text) => *text = self.text(),
            Value::Bool(it) => *it = !*it,
            Value::Number(it) if choice < 4 => {
                *value = json!(
                    it.as_u64()
                        .unwrap_or(0)
                        .wrapping_add_signed(*self.one_of(&[-1, 1]))
                );
            }
            Value::Number(_) | Value::Null => *value = json!(self.integer()),
            Value::Array(items) if items.is_empty() => items.push(other),
            Value::Array(items) => {
                let index = self.number(0..items.len());
                match choice {
                    1..4 => items.push(items[index].clone()),
                    4..8 => drop(items.remove(index)),
                    8 => items.reverse(),
                    _ => items.clear(),
                }
            }
            Value::Object(fields) => {
                let keys: Vec<_> = fields.keys().cloned().collect();
                let removed = keys
                    .choose(&mut self.random)
                    .and_then(|it| fields.remove(it));
                if choice < 4 {
                    fields.insert(self.text(), removed.unwrap_or(other));
                }
            }
        }
    }

    /// Returns `bytes` cut short, or with one byte replaced.
    pub fn damage(&mut self, mut bytes: Vec<u8>) -> Vec<u8> {
        let index = self.number(0..bytes.len().max(1));
        match bytes.get_mut(index) {
            Some(byte) if self.random.random() => *byte = self.random.random(),
            _ => bytes.truncate(index),
        }
        bytes
    }
}

impl Drop for Case {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "repeat this case with FUZZ_SEED={}:\n{}",
                self.seed,
                self.log.join("\n")
            );
        }
    }
}

fn collect_pointers(value: &Value, pointer: String, all: &mut Vec<String>) {
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        collect_pointers(item, format!("{pointer}/{index}"), all);
    }
    for (key, field) in value.as_object().into_iter().flatten() {
        let key = key.replace('~', "~0").replace('/', "~1");
        collect_pointers(field, format!("{pointer}/{key}"), all);
    }
    all.push(pointer);
}
