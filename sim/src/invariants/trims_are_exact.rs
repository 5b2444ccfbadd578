//! A stream that one client appends to, deletes from and trims holds exactly what that client left in it.

use std::collections::BTreeSet;

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "trims_are_exact";

/// The most that a block spends on an entry besides its value.
const OVERHEAD_BYTES: u64 = 48;

/// Compares the IDs that a command returned with those of the model.
pub(crate) fn check(command: &str, found: &[u64], expected: &[u64]) -> Result<(), Evidence> {
    if found == expected { Ok(()) } else { Err(evidence!("{command} returned {found:?}, not {expected:?}")) }
}

/// A group read or a claim returns only entries that exist.
pub(crate) fn check_live(command: &str, found: &[u64], live: &BTreeSet<u64>) -> Result<(), Evidence> {
    match found.iter().find(|id| !live.contains(id)) {
        Some(id) => Err(evidence!("{command} returned {id}, which was deleted or never added")),
        None => Ok(()),
    }
}

/// `RETAIN-BYTES` keeps at least `limit` bytes once it has `trimmed`, and less than a block more. `kept` has the size of
/// each entry's value.
pub(crate) fn check_retained(
    kept: &[u64],
    trimmed: bool,
    limit: u64,
    block_entries: usize,
) -> Result<(), Evidence> {
    let most: u64 = kept.iter().map(|bytes| bytes + OVERHEAD_BYTES).sum();
    let without_first_block: u64 = kept.iter().skip(block_entries).sum();
    if trimmed && most < limit || without_first_block > limit {
        return Err(evidence!("RETAIN-BYTES {limit} kept values of {kept:?} bytes"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_entry_and_one_that_returns_are_seen() {
        assert!(check("XRANGE", &[1, 3], &[1, 3]).is_ok());
        assert!(check("XRANGE", &[1], &[1, 3]).is_err());
        assert!(check_live("XAUTOCLAIM", &[3], &[1, 3].into()).is_ok());
        assert!(check_live("XAUTOCLAIM", &[2], &[1, 3].into()).is_err());
    }

    #[test]
    fn retention_that_keeps_too_little_or_too_much_is_seen() {
        assert!(check_retained(&[500; 3], true, 1000, 2).is_ok());
        assert!(check_retained(&[500], false, 1000, 2).is_ok());
        assert!(check_retained(&[500], true, 1000, 2).is_err());
        assert!(check_retained(&[500; 5], true, 1000, 2).is_err());
    }
}
