//! Remembers the IDs of recent changes, so that a proposer can check whether its change was applied.

use serde::{Deserialize, Serialize};

/// How many change IDs are remembered.
pub(crate) const MAX: usize = 64;

/// Ids of the last changes, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recent(Vec<u64>);

impl Recent {
    /// Whether the change with this id is among them.
    pub fn has(&self, id: u64) -> bool {
        self.0.contains(&id)
    }

    /// Records that the change with this ID was applied.
    pub fn note(&mut self, id: u64) {
        if self.0.len() == MAX {
            self.0.remove(0);
        }
        self.0.push(id);
    }
}
