//! A client-side cache may be stale for a moment, but every stale key is invalidated in the end.

use std::time::Duration;

use weir_resp::Value;

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "caches_converge";

/// A node that is missing changes flushes its clients' caches within about three seconds.
const STALE_MAX: Duration = Duration::from_secs(8);

/// `quiet` is the time since the last fault and the last write to the key.
pub(crate) fn check(key: &str, cached: &Value, stored: &Value, quiet: Duration) -> Result<(), Evidence> {
    if cached == stored || quiet < STALE_MAX {
        return Ok(());
    }
    Err(evidence!("{key} is {stored:?}, but is still cached as {cached:?} after {} s", quiet.as_secs()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_stays_stale_is_seen() {
        assert!(check("k", &Value::Int(1), &Value::Null, Duration::ZERO).is_ok());
        assert!(check("k", &Value::Int(1), &Value::Null, STALE_MAX).is_err());
        assert!(check("k", &Value::Null, &Value::Null, STALE_MAX).is_ok());
    }
}
