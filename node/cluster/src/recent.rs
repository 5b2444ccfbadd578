//! Telling afterwards whether a change that was proposed has been made.

use serde::{Deserialize, Serialize};

/// As many changes can be told.
const MAX: usize = 64;

/// Ids of the last changes, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recent(Vec<u64>);

impl Recent {
    /// Whether the change with this id is among them.
    pub fn has(&self, id: u64) -> bool {
        self.0.contains(&id)
    }

    /// A change was made.
    pub fn note(&mut self, id: u64) {
        if self.0.len() == MAX {
            self.0.remove(0);
        }
        self.0.push(id);
    }
}
