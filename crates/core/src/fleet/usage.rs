//! Monthly totals of the resources that a namespace reserves at a site.
//!
//! Invariant: a meter changes only when the footprint changes, so a steady state causes no writes.
//! Periods in which the hub or the site was down are counted with the last known footprint.

use std::collections::BTreeMap;

use backlot_api::database_quota::Footprint;
use backlot_api::fleet::Usage;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

/// How long monthly resource usage totals are kept. It is long enough for a year-over-year
/// comparison.
const RETENTION: SignedDuration = SignedDuration::from_hours(400 * 24);

/// Accumulates reserved resources (members, memory and storage) over time into monthly totals.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Meter {
    footprint: Footprint,
    since: Timestamp,
    /// Monthly totals up to `since`: member-seconds, memory MiB-seconds and storage MiB-seconds.
    months: BTreeMap<String, [u64; 3]>,
}

impl Meter {
    /// Sets the amount of reserved resources that is counted from `now` on.
    pub fn set(&mut self, footprint: Footprint, now: Timestamp) {
        if footprint != self.footprint {
            // Do not count a period twice if the clock moves backwards.
            *self = Self {
                footprint,
                since: now.max(self.since),
                months: self.totals_until(now),
            };
        }
    }

    /// Whether the meter has nothing to report: no resources are reserved, and no month within the
    /// retention period has any usage.
    pub fn is_blank(&self, now: Timestamp) -> bool {
        self.footprint == Footprint::default() && self.totals_until(now).is_empty()
    }

    /// Returns the usage by UTC month (for example `2026-11`), rounded to one decimal place.
    #[expect(clippy::cast_precision_loss, reason = "the result is rounded")]
    pub fn read(&self, now: Timestamp) -> BTreeMap<String, Usage> {
        let hours = |seconds: u64| (seconds as f64 / 360.0).round() / 10.0;
        let usage = |[members, memory, storage]: [u64; 3]| Usage {
            member_hours: hours(members),
            memory_gib_hours: hours(memory >> 10),
            storage_gib_hours: hours(storage >> 10),
        };
        self.totals_until(now)
            .into_iter()
            .map(|(month, sums)| (month, usage(sums)))
            .collect()
    }

    fn totals_until(&self, now: Timestamp) -> BTreeMap<String, [u64; 3]> {
        let Footprint {
            members,
            memory_bytes,
            storage_bytes,
        } = self.footprint;
        let rates = [members, memory_bytes >> 20, storage_bytes >> 20];
        let mut months = self.months.clone();
        let mut from = Some(self.since);
        while let Some(begin) = from.filter(|it| *it <= now && rates != [0; 3]) {
            from = next_month(begin);
            let seconds = from
                .unwrap_or(now)
                .min(now)
                .as_second()
                .abs_diff(begin.as_second());
            for (sum, rate) in months
                .entry(month(begin))
                .or_default()
                .iter_mut()
                .zip(rates)
            {
                *sum = sum.saturating_add(rate.saturating_mul(seconds));
            }
        }
        months.split_off(&month(now - RETENTION))
    }
}

/// Formats the UTC month of a timestamp as `YYYY-MM`.
pub fn month(time: Timestamp) -> String {
    time.strftime("%Y-%m").to_string()
}

/// Formats the UTC month before that of `now` as `YYYY-MM`.
pub fn last_month(now: Timestamp) -> String {
    let days = now.to_zoned(TimeZone::UTC).day();
    month(now - SignedDuration::from_hours(24 * i64::from(days)))
}

fn next_month(time: Timestamp) -> Option<Timestamp> {
    let first = time
        .to_zoned(TimeZone::UTC)
        .date()
        .last_of_month()
        .tomorrow()
        .ok()?;
    Some(first.to_zoned(TimeZone::UTC).ok()?.timestamp())
}
