//! Deliberate violations of the standard, selected by the `FAKE_BREAKS` environment variable. They
//! test that each conformance check detects its violation.
//!
//! Invariant: this module has no effect unless the variable is set.

use std::fs;
use std::path::Path;

/// Whether this build of the fake image is configured to violate the standard's rule `rule`.
pub fn breaks(rule: &str) -> bool {
    std::env::var("FAKE_BREAKS").is_ok_and(|broken| broken == rule)
}

/// Whether a successful call should exit with a code that the standard does not define. Only the
/// first call does, so a retry succeeds.
pub fn exits_with_unknown_code(root: &Path) -> bool {
    let mark = root.join("data/ended-oddly");
    breaks("odd-exit-code") && !mark.exists() && fs::write(mark, "").is_ok()
}

/// Whether the `starts-once` violation prevents the engine from starting again.
pub fn refuses_restart(data: &Path) -> bool {
    let mark = data.join("started");
    breaks("starts-once") && (mark.exists() || fs::write(mark, "").is_err())
}

/// Whether `password` was restored from a backup under the `copies-the-password` violation.
pub fn is_copied(data: &Path, password: &str) -> bool {
    breaks("copies-the-password")
        && fs::read_to_string(data.join("second-password")).is_ok_and(|copied| copied == password)
}
