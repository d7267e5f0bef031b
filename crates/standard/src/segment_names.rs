//! How an engine numbers its log segments (SPEC.md §5.6).

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const NUMBER: char = '#';
const TIMELINE: char = '@';

/// Patterns for the file names of the engine's log segments. `#` is an uppercase hexadecimal digit
/// of the segment's number, and `@` is one of its timeline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SegmentNames {
    /// Pattern for the file name of a log segment. Consecutive segments have consecutive numbers.
    pub segment: String,
    /// Pattern for the name of the history file that recovery needs to follow the log onto a new
    /// timeline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<String>,
    /// The value at which the last group of `#` digits in a log segment's name wraps to zero and
    /// increments the preceding group. By default, the digits use their full range.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollover: Option<u64>,
}

impl SegmentNames {
    /// Whether the patterns produce valid names, with numbers of at most 64 bits.
    pub fn is_valid(&self) -> bool {
        let mut patterns = self.history.iter().chain([&self.segment]);
        (1..=16).contains(&self.segment.matches(NUMBER).count())
            && self.segment.matches(TIMELINE).count() <= 16
            && patterns.all(|pattern| is_segment_name(&fill(pattern, 0, 0)))
    }

    /// Returns the timeline and the number of a log segment; `None` for any other name.
    pub fn parse(&self, name: &str) -> Option<(u64, u64)> {
        let value = |placeholder| {
            let mut digits = self
                .segment
                .chars()
                .zip(name.chars())
                .filter(|it| it.0 == placeholder);
            digits.try_fold(0, |value: u64, (_, digit)| {
                Some(value << 4 | u64::from(digit.to_digit(16)?))
            })
        };
        let (timeline, number) = (value(TIMELINE)?, value(NUMBER)?);
        (self.format(timeline, number) == name).then_some((timeline, number))
    }

    /// Returns the number of the log segment that follows `number`.
    pub fn next(&self, number: u64) -> Option<u64> {
        let letters = self.segment.chars().rev().skip_while(|it| *it != NUMBER);
        let mask = letters
            .take_while(|it| *it == NUMBER)
            .fold(0, |mask: u64, _| mask << 4 | 0xF);
        let carries = self
            .rollover
            .is_some_and(|it| (number & mask).checked_add(1) == Some(it));
        if carries { number | mask } else { number }.checked_add(1)
    }

    /// Returns the name of a log segment.
    pub fn format(&self, timeline: u64, number: u64) -> String {
        fill(&self.segment, timeline, number)
    }

    /// Returns the name of the timeline history file that recovery needs to get from log segment
    /// `first` to `last`. `None` if the timeline does not advance or the engine has no such files.
    pub fn history_between(&self, first: &str, last: &str) -> Option<String> {
        let (from, to) = (self.parse(first)?.0, self.parse(last)?.0);
        self.history
            .as_ref()
            .filter(|_| from < to)
            .map(|pattern| fill(pattern, to, 0))
    }
}

fn fill(pattern: &str, mut timeline: u64, mut number: u64) -> String {
    let mut name: Vec<_> = pattern.chars().collect();
    for letter in name.iter_mut().rev() {
        let value = match *letter {
            NUMBER => &mut number,
            TIMELINE => &mut timeline,
            _ => continue,
        };
        *letter = b"0123456789ABCDEF"[(*value % 16) as usize].into();
        *value /= 16;
    }
    name.into_iter().collect()
}

/// Whether `name` is a valid log segment name: 1 to 128 of `A-Z a-z 0-9 . _ -`, without a leading
/// dot.
pub fn is_segment_name(name: &str) -> bool {
    let is_valid_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    (1..=128).contains(&name.len()) && !name.starts_with('.') && name.bytes().all(is_valid_byte)
}
