//! Limits on the durations that callers pass in.

use std::time::Duration;

/// Shortens a wait such as `Duration::MAX` to one that can be added to a time, and that the server accepts.
pub(crate) fn bounded(time: Duration) -> Duration {
    time.min(Duration::from_secs(365 * 86_400))
}
