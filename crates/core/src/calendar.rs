//! Times as people write them: schedules as for cron, in UTC, and durations.

use croner::Cron;
use jiff::{SignedDuration, Span, SpanRelativeTo, Timestamp};

/// The first time of a schedule after `then`, or why there is none.
pub(crate) fn next(schedule: &str, then: Timestamp) -> Result<Timestamp, String> {
    if !schedule.starts_with('@') && schedule.split_whitespace().count() != 5 {
        return Err("five fields are needed".to_owned());
    }
    let cron = schedule
        .parse::<Cron>()
        .map_err(|error| error.to_string())?;
    let then = chrono::DateTime::from_timestamp(then.as_second(), 0).unwrap_or_default();
    let next = cron
        .find_next_occurrence(&then, false)
        .map_err(|_| "that time never comes")?;
    Timestamp::from_second(next.timestamp()).map_err(|error| error.to_string())
}

/// A duration such as `90s`, `4h` or `30d`, within limits that are written the same way; or why it is none.
pub(crate) fn duration(text: &str, least: &str, most: &str) -> Result<SignedDuration, String> {
    let read = |text: &str| {
        let span = text.parse::<Span>().ok()?;
        span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()
    };
    read(text)
        .filter(|it| (read(least)..=read(most)).contains(&Some(*it)))
        .ok_or_else(|| {
            format!("`{text}` is no time from {least} to {most}; use e.g. 30m, 4h or 7d")
        })
}
