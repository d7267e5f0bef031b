//! Sweeps repeat one test for many injected faults. `make test` runs a sample of the cases, and
//! `make qualify` runs all of them (docs/project/testing.md).

/// Distance between sampled cases. It is prime, so that a sample does not align with a cycle of faults.
const STRIDE: usize = 13;

pub(crate) fn is_full() -> bool {
    std::env::var("BACKLOT_SWEEP").is_ok_and(|value| value == "full")
}

/// Every case if `BACKLOT_SWEEP` is `full`; otherwise evenly spaced cases that include the middle one.
pub fn sample<T>(cases: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
    let stride = if is_full() { 1 } else { STRIDE };
    let cases = Vec::from_iter(cases);
    let first = cases.len() / 2 % stride;
    cases.into_iter().skip(first).step_by(stride)
}
