//! A deduplication record is honored for its whole duration, and is freed soon afterwards without further writes.

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "records_expire_on_time";

/// The `IDMP-DURATION` of the workload's stream.
pub(crate) const DURATION_MS: u64 = 1000;
/// How long a healthy cluster may keep a record after the last write, including its duration.
pub(crate) const KEPT_MS_MAX: u64 = 10_000;

/// Checks the IDs that two XADDs with the same idempotent ID returned. An ID starts with the cluster's time.
pub(crate) fn check_repeat(first: (u64, u64), second: (u64, u64)) -> Result<(), Evidence> {
    if first == second || second.0 >= first.0 + DURATION_MS {
        return Ok(());
    }
    Err(evidence!("a repeated XADD got {second:?} within {DURATION_MS} ms of {first:?}"))
}

/// Checks the number of records in a stream that has been idle for `idle_ms`.
pub(crate) fn check_idle(records: i64, idle_ms: u64) -> Result<(), Evidence> {
    if records == 0 || idle_ms <= KEPT_MS_MAX {
        return Ok(());
    }
    Err(evidence!("{records} records with a duration of {DURATION_MS} ms remain after {idle_ms} ms"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_that_are_freed_early_or_never_are_seen() {
        assert!(check_repeat((5, 0), (5, 0)).is_ok());
        assert!(check_repeat((5, 0), (1005, 0)).is_ok());
        assert!(check_repeat((5, 0), (1004, 0)).is_err());
        assert!(check_idle(3, KEPT_MS_MAX).is_ok());
        assert!(check_idle(0, KEPT_MS_MAX + 1).is_ok());
        assert!(check_idle(3, KEPT_MS_MAX + 1).is_err());
    }
}
