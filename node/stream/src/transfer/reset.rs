//! The offline repair of a shard after its cluster lost the majority.

use crate::base::SlotSet;
use crate::machine::Machine;
use crate::machine::transfers::Transfers;

impl Machine {
    /// Makes the shard serve exactly `slots`, frozen ones included, deletes all other keys, and forgets every migration,
    /// load and standby role. This bypasses the log, so it is safe only if done to all shards of a new cluster.
    pub fn reset_transfers(&mut self, slots: &SlotSet) {
        if let Some((_, keys)) = self.frozen() {
            self.keyspace.adopt(&keys.0);
        }
        self.keyspace.cut(&SlotSet::all().without(slots));
        self.owned = slots.clone();
        *self.transfers_mut() = Transfers { founded: true, ..Transfers::default() };
    }
}
