//! What a namespace has reserved at a site, month by month.
//!
//! Invariant: a meter changes only when the footprint does. So nothing is written at rest, and the time in which hub or
//! site were away counts with the footprint that was known last.

use std::collections::BTreeMap;

use backlot_api::database_quota::Footprint;
use backlot_api::fleet::Usage;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

/// How long a month is kept: it can be compared with that of the year before.
const KEPT: SignedDuration = SignedDuration::from_hours(400 * 24);

/// A footprint over time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Meter {
    footprint: Footprint,
    since: Timestamp,
    /// By month, until `since`: members, MiB of memory and MiB of volumes, each times seconds.
    months: BTreeMap<String, [u64; 3]>,
}

impl Meter {
    /// Counts with this footprint from now on.
    pub fn set(&mut self, footprint: Footprint, now: Timestamp) {
        if footprint != self.footprint {
            // A clock that was set back counts nothing twice.
            *self = Self {
                footprint,
                since: now.max(self.since),
                months: self.until(now),
            };
        }
    }

    /// Whether it counts nothing, and has nothing left to tell.
    pub fn is_blank(&self, now: Timestamp) -> bool {
        self.footprint == Footprint::default() && self.until(now).is_empty()
    }

    /// The usage by month (`2026-11`, in UTC), to a tenth.
    #[expect(clippy::cast_precision_loss, reason = "it is rounded anyway")]
    pub fn read(&self, now: Timestamp) -> BTreeMap<String, Usage> {
        let hours = |seconds: u64| (seconds as f64 / 360.0).round() / 10.0;
        let usage = |[members, memory, storage]: [u64; 3]| Usage {
            member_hours: hours(members),
            memory_gib_hours: hours(memory >> 10),
            storage_gib_hours: hours(storage >> 10),
        };
        self.until(now)
            .into_iter()
            .map(|(month, sums)| (month, usage(sums)))
            .collect()
    }

    fn until(&self, now: Timestamp) -> BTreeMap<String, [u64; 3]> {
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
        months.split_off(&month(now - KEPT))
    }
}

/// The month of a moment, as usage names it.
pub fn month(moment: Timestamp) -> String {
    moment.strftime("%Y-%m").to_string()
}

/// The month before that.
pub fn last_month(now: Timestamp) -> String {
    let days = now.to_zoned(TimeZone::UTC).day();
    month(now - SignedDuration::from_hours(24 * i64::from(days)))
}

fn next_month(moment: Timestamp) -> Option<Timestamp> {
    let first = moment
        .to_zoned(TimeZone::UTC)
        .date()
        .last_of_month()
        .tomorrow()
        .ok()?;
    Some(first.to_zoned(TimeZone::UTC).ok()?.timestamp())
}
