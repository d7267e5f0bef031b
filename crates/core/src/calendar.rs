//! Schedules as for cron, in UTC.

use croner::Cron;
use jiff::Timestamp;

/// The first time of a schedule after `then`, or why there is none.
pub(crate) fn next(schedule: &str, then: Timestamp) -> Result<Timestamp, String> {
    if !matches!(schedule.split_whitespace().count(), 1 | 5) {
        return Err("five fields are needed".to_owned());
    }
    let cron = schedule
        .parse::<Cron>()
        .map_err(|error| error.to_string())?;
    let then = chrono::DateTime::from_timestamp(then.as_second(), 0).unwrap_or_default();
    let next = cron
        .find_next_occurrence(&then, false)
        .map_err(|error| error.to_string())?;
    Timestamp::from_second(next.timestamp()).map_err(|error| error.to_string())
}
