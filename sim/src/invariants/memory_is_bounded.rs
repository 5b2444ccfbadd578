//! The pinned memory of every node, whether it leads or follows, stays within `maxmemory` plus the reserve. Memory that
//! was freed can be used again.

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "memory_is_bounded";

pub(crate) fn check(
    node: &str,
    pinned_bytes: u64,
    maxmemory: u64,
    reserve_bytes: u64,
) -> Result<(), Evidence> {
    if pinned_bytes > maxmemory + reserve_bytes {
        return Err(evidence!(
            "{node} has pinned {pinned_bytes} bytes, with maxmemory {maxmemory} and a reserve of {reserve_bytes}"
        ));
    }
    Ok(())
}

/// Checks a write to `key` after all data has been deleted.
pub(crate) fn check_freed(key: &str, is_refused: bool) -> Result<(), Evidence> {
    if is_refused {
        return Err(evidence!("a write to {key} gets OOM although all data has been deleted"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_beyond_the_reserve_is_seen() {
        assert!(check("n1", 110, 100, 10).is_ok());
        assert!(check("n1", 111, 100, 10).is_err());
    }
}
