//! A node that runs on an old copy of its directory fences itself on disk once it reaches a peer that saw a later
//! state. The checks of the client history then show that no acknowledged write was lost.

use std::time::Duration;

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "stale_copies_are_fenced";

/// How long the node may be in reach of such a peer.
pub(crate) const WITHIN: Duration = Duration::from_secs(2);

/// Checks the node ID and the fence in a directory that was restored from a copy with `stale_id`.
pub(crate) fn check(stale_id: &str, id: &str, fenced: bool) -> Result<(), Evidence> {
    if fenced || id != stale_id {
        return Ok(());
    }
    Err(evidence!("the restored directory still has the identity {id} and no fence"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_identity_without_a_fence_is_seen() {
        assert!(check("old", "old", true).is_ok());
        assert!(check("old", "new", false).is_ok());
        assert!(check("old", "old", false).is_err());
    }
}
