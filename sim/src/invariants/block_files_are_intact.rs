//! A replica finds no block file damaged or missing unless the simulator damaged one, and such damage is repaired.
//!
//! Replicas repair each other, so no client would notice a file that was deleted too early or never synced.

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "block_files_are_intact";

/// `found`: the files that the replica has found damaged. `injected`: the simulator damaged a block file of the node.
pub(crate) fn check(node: &str, shard: u32, found: u64, injected: bool) -> Result<(), Evidence> {
    if found == 0 || injected {
        return Ok(());
    }
    Err(evidence!(
        "{node} found {found} block files of shard {shard} damaged or missing, but nobody damaged one"
    ))
}

/// After the faults. `damaged`: the damaged files that still hold entries. `readable`: every entry could be read.
pub(crate) fn check_repaired(node: &str, shard: u32, damaged: u64, readable: bool) -> Result<(), Evidence> {
    if damaged == 0 && readable {
        return Ok(());
    }
    Err(evidence!(
        "{node} has not repaired its block files of shard {shard}: {damaged} are known to be damaged"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_without_a_cause_and_damage_that_stays_are_seen() {
        assert!(check("n1", 0, 0, false).is_ok());
        assert!(check("n1", 0, 1, true).is_ok());
        assert!(check("n1", 0, 1, false).is_err());
        assert!(check_repaired("n1", 0, 0, true).is_ok());
        assert!(check_repaired("n1", 0, 1, true).is_err());
        assert!(check_repaired("n1", 0, 0, false).is_err());
    }
}
