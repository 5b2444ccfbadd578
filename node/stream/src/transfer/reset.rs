//! The offline repair of a shard after its cluster lost the majority.

use super::SlotSet;
use super::state::Transfers;
use crate::machine::Machine;

impl Machine {
    /// Makes the shard serve exactly `slots`, frozen ones included, deletes all other keys, and forgets every migration
    /// and load. This bypasses the log, so it is safe only if done to all shards of a new cluster.
    pub fn reset_transfers(&mut self, slots: &SlotSet) {
        if let Some((_, keys)) = self.frozen() {
            self.keyspace.adopt(&keys.0);
        }
        self.keyspace.cut(&SlotSet::all().without(slots));
        self.owned = slots.clone();
        *self.transfers_mut() = Transfers { founded: true, ..Transfers::default() };
    }
}
