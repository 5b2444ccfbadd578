//! Once all faults are over, every key can be written again within ten times the longest election timeout. Soon after
//! that, all entries have been read back and acknowledged.

use std::time::Duration;

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "heals_in_time";

/// The number of election timeouts within which every key must have been written again.
pub(crate) const ELECTIONS_MAX: u32 = 10;

/// Fails if a wait that began at `from` has lasted longer than `within`. `what` says what has not happened.
pub(crate) fn check(what: &str, from: Duration, now: Duration, within: Duration) -> Result<(), Evidence> {
    if now.saturating_sub(from) <= within {
        return Ok(());
    }
    Err(evidence!("{what} in {within:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn healing_that_takes_too_long_is_seen() {
        let at = Duration::from_millis;
        assert!(check("it did not heal", at(100), at(4100), at(4000)).is_ok());
        assert!(check("it did not heal", at(100), at(4101), at(4000)).is_err());
    }
}
