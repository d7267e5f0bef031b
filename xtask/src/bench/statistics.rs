//! Summaries of repeated measurements.

/// Returns the median, or NaN if there are no values.
pub fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut sorted: Vec<_> = values.into_iter().collect();
    sorted.sort_by(f64::total_cmp);
    let at = |index: usize| sorted.get(index).copied().unwrap_or(f64::NAN);
    at(sorted.len() / 2).midpoint(at(sorted.len().saturating_sub(1) / 2))
}

/// Returns the mean, and twice its standard error. For 20 or more values, that is about the margin
/// of a 95 % confidence interval.
pub fn mean_with_margin(values: &[f64]) -> (f64, f64) {
    let count: f64 = values.iter().map(|_| 1.0).sum();
    let mean = values.iter().sum::<f64>() / count;
    let variance = values.iter().map(|it| (it - mean).powi(2)).sum::<f64>() / (count - 1.0);
    (mean, 2.0 * (variance / count).sqrt())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summaries_match_hand_calculations() {
        let (mean, margin) = mean_with_margin(&[1.0, 3.0]);
        let medians = [median([3.0, 1.0, 8.0]), median([4.0, 1.0, 2.0, 9.0])];
        assert_eq!(format!("{mean} {margin} {medians:?}"), "2 2 [3.0, 3.0]");
    }
}
