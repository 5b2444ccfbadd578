//! A Raft ID belongs to one node ID for the life of the cluster.

use std::collections::BTreeMap;

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "one_identity_per_raft_id";

/// The first node ID that was seen with each Raft ID.
#[derive(Default)]
pub(crate) struct Identities(BTreeMap<u64, String>);

impl Identities {
    pub(crate) fn saw(&mut self, number: u64, id: &str) -> Result<(), Evidence> {
        let first = self.0.entry(number).or_insert_with(|| id.to_owned());
        if first == id {
            Ok(())
        } else {
            Err(evidence!("Raft ID {number} belonged to {first} and now to {id}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reused_raft_id_is_seen() {
        let mut identities = Identities::default();
        assert!(identities.saw(3, "old").is_ok());
        assert!(identities.saw(3, "old").is_ok());
        assert!(identities.saw(4, "new").is_ok());
        assert!(identities.saw(3, "new").is_err());
    }
}
