//! Computes and describes the progress of backups, restores, imports and moves of data.

use backlot_api::progress::Progress;
use backlot_standard::operation::Throughput;
use backlot_standard::status::MemberStatus;
use jiff::SignedDuration;

use super::quantity::format_approximate;

/// The largest integer that the API server stores. Members report the inputs, so they can be
/// arbitrary.
const MAX: u64 = i64::MAX.unsigned_abs();

/// Estimates the time left. A total that the transfer has exceeded was only an estimate, and is
/// omitted.
pub(crate) fn estimate(done: u64, total: Option<u64>, bytes_per_second: Option<u64>) -> Progress {
    let done_bytes = done.min(MAX);
    let total_bytes = total.filter(|total| (done_bytes..=MAX).contains(total));
    let bytes_per_second = bytes_per_second.filter(|rate| (1..=MAX).contains(rate));
    Progress {
        done_bytes,
        total_bytes,
        bytes_per_second,
        remaining_seconds: (total_bytes.zip(bytes_per_second))
            .map(|(total, rate)| (total - done_bytes) / rate),
    }
}

/// Returns a text such as `1.0Gi of 4.0Gi at 50Mi/s, 1m 1s left`, without the unknown parts.
pub(crate) fn describe(progress: &Progress) -> String {
    let time = |seconds: u64| SignedDuration::from_secs(seconds.try_into().unwrap_or(i64::MAX));
    let parts = [
        Some(format_approximate(progress.done_bytes)),
        (progress.total_bytes).map(|total| format!(" of {}", format_approximate(total))),
        (progress.bytes_per_second).map(|rate| format!(" at {}/s", format_approximate(rate))),
        (progress.remaining_seconds).map(|left| format!(", {:#} left", time(left))),
    ];
    parts.into_iter().flatten().collect()
}

/// Like [`describe`], for an agent's measurement.
pub(crate) fn describe_throughput(measured: Throughput) -> String {
    let rate = Some(measured.bytes_per_second);
    describe(&estimate(measured.done_bytes, measured.total_bytes, rate))
}

/// Returns a text such as `copied 1.0Gi at 50Mi/s` while a verb fills the member's volumes.
pub(crate) fn describe_loading(member: Option<&MemberStatus>) -> Option<String> {
    Some(format!("copied {}", describe_throughput(member?.loading?)))
}
