//! Which backups stay. Pure.

use backlot_api::protection::Retention;
use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;

/// For each backup (when it ended, whether a schedule made it; the oldest first) whether it stays.
///
/// The newest scheduled one always does. One that a person asked for takes nobody's place, and stays until
/// it is older than all scheduled ones that do, and than the time that `keep` reaches back.
pub fn kept(backups: &[(Timestamp, bool)], keep: Retention) -> Vec<bool> {
    type Period = fn(usize, Date) -> (i64, i64);
    let rules: [(u32, Period); 4] = [
        (keep.last.max(1), |index, _| {
            (index.try_into().unwrap_or(0), 0)
        }),
        (keep.daily, |_, day| {
            (day.year().into(), day.day_of_year().into())
        }),
        (keep.weekly, |_, day| {
            (
                day.iso_week_date().year().into(),
                day.iso_week_date().week().into(),
            )
        }),
        (keep.monthly, |_, day| {
            (day.year().into(), day.month().into())
        }),
    ];
    let mut stays = vec![false; backups.len()];
    for (count, period) in rules {
        let scheduled = backups.iter().enumerate().rev().filter(|(_, it)| it.1);
        let of = |(index, it): (usize, &(Timestamp, bool))| {
            (index, period(index, TimeZone::UTC.to_datetime(it.0).date()))
        };
        let mut newest: Vec<_> = scheduled.map(of).collect();
        newest.dedup_by_key(|(_, period)| *period);
        for (index, _) in newest.into_iter().take(count as usize) {
            stays[index] = true;
        }
    }
    let oldest = stays.iter().position(|stays| *stays).unwrap_or(0);
    let newest = backups.last().map_or(0, |it| it.0.as_second());
    for (index, (time, _)) in backups.iter().enumerate().filter(|(_, it)| !it.1) {
        stays[index] = index >= oldest || newest - time.as_second() < span(keep);
    }
    stays
}

/// Seconds that `keep` reaches back where there is a backup every day, at least a day.
fn span(keep: Retention) -> i64 {
    let days = keep
        .daily
        .max(keep.weekly * 7)
        .max(keep.monthly * 31)
        .max(1);
    i64::from(days) * 86_400
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Hours after a Monday's midnight.
    fn at(hours: i64) -> Timestamp {
        "2026-11-02T00:00:00Z".parse::<Timestamp>().unwrap()
            + jiff::SignedDuration::from_hours(hours)
    }

    #[test]
    fn a_week_of_days_and_the_last_of_five_weeks_stay() {
        let nights: Vec<_> = (0..60).map(|day| (at(day * 24 + 2), true)).collect();
        let stays = kept(&nights, Retention::DEFAULT);
        let days: Vec<_> = (0..60).filter(|day| stays[*day]).collect();
        assert_eq!(days, [34, 41, 48, 53, 54, 55, 56, 57, 58, 59]);
    }

    #[test]
    fn a_backup_by_hand_outlives_the_next_night_but_not_all() {
        let keep = Retention {
            daily: 2,
            ..Retention::default()
        };
        let mut all = vec![(at(10), false), (at(11), false), (at(26), true)];
        assert_eq!(kept(&all, keep), [true; 3]);
        all.extend([(at(50), true), (at(74), true)]);
        assert_eq!(kept(&all, keep), [false, false, false, true, true]);
    }

    proptest! {
        #[test]
        fn the_newest_stays_and_a_second_look_removes_nothing(
            steps in prop::collection::vec((0..200_i64, any::<bool>()), 1..60),
            (last, daily, weekly, monthly) in (0..3_u32, 0..8_u32, 0..5_u32, 0..3_u32),
        ) {
            let keep = Retention { last, daily, weekly, monthly };
            let mut hours = 0;
            let all: Vec<_> = steps.iter().map(|(step, is)| { hours += step; (at(hours), *is) }).collect();
            let stays = kept(&all, keep);
            prop_assert!(stays[all.len() - 1]);
            let left: Vec<_> = all.iter().zip(stays).filter(|it| it.1).map(|it| *it.0).collect();
            prop_assert!(kept(&left, keep).iter().all(|stays| *stays));
        }
    }
}
