//! Sets the slots that the shard serves. The keys of a slot that it gives up are unreachable, but stay until they are
//! removed, so that the new owner can still copy them.

use crate::base::SlotSet;
use crate::machine::{Effect, Machine, Unit};
use crate::reply::{Refusal, Reply};
use weir_types::{SLOT_COUNT, Slot, SlotRange};

impl Machine {
    pub(crate) fn set_owned_slots(
        &mut self,
        unit: &mut Unit,
        ranges: &[SlotRange],
    ) -> Result<Reply, Refusal> {
        let before = core::mem::replace(&mut self.owned, SlotSet::new(ranges.to_vec()));
        let moved =
            (0..SLOT_COUNT).map(Slot).filter(|slot| before.contains(*slot) && !self.owned.contains(*slot));
        moved.for_each(|slot| unit.effect(Effect::SlotMoved(slot)));
        Ok(Reply::Ok)
    }
}
