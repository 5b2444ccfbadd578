//! After the faults, a consumer can read each of its pending entries again, and XACK then removes it from the pending
//! list.

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "pending_is_settled";

/// How often all consumers reread their pending entries. One round is not enough, because an entry may change its owner
/// meanwhile.
pub(crate) const ROUNDS_MAX: usize = 4;

/// `left` is the number of entries that are still pending after `round` rounds.
pub(crate) fn check(key: &str, group: &str, round: usize, left: usize) -> Result<(), Evidence> {
    if left == 0 || round < ROUNDS_MAX {
        return Ok(());
    }
    Err(evidence!(
        "{key} {group}: {left} entries stay pending, though their owners read and acknowledged them"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_that_stays_pending_is_seen() {
        assert!(check("s1", "g0", 4, 0).is_ok());
        assert!(check("s1", "g0", 1, 3).is_ok());
        assert!(check("s1", "g0", 4, 3).is_err());
    }
}
