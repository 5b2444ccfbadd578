//! SORT with STORE.

use super::events::EditEvents;
use crate::command::{Key, Sort};
use crate::machine::{EventClass, Machine, Unit};
use crate::reply::{Refusal, Reply, ReplyLimit, ReplyMeter, int};
use crate::values::List;

impl Machine {
    /// Whether sorting `from` would produce more than `bytes_max`. Does not build the result.
    pub fn sort_exceeds(&self, from: &Key, sort: &Sort, bytes_max: usize) -> bool {
        let meter = ReplyMeter::first_pass(ReplyLimit::strict(bytes_max));
        self.sorted(self.last_stamp_ms, from, sort, &meter).is_ok() && meter.is_exceeded()
    }

    /// Stores the sorted rows as a list, and returns its length.
    pub(crate) fn sort_to(
        &mut self,
        unit: &mut Unit,
        from: &Key,
        to: &Key,
        sort: &Sort,
    ) -> Result<Reply, Refusal> {
        let mut list = List::default();
        // These rows become state, so no node-local limit may cut them short.
        let unlimited = ReplyMeter::new(ReplyLimit::strict(usize::MAX));
        for element in self.sorted(unit.now_ms, from, sort, &unlimited)? {
            list.elements.push_back(&element.unwrap_or_default());
        }
        let length = list.elements.len();
        self.store(unit, to, list);
        Ok(int(length))
    }
}

impl EditEvents for Sort {
    const CLASS: EventClass = EventClass::List;

    fn events(&self, _place: usize, _now_ms: u64) -> &'static [&'static str] {
        &["sortstore"]
    }

    fn replaces(&self) -> bool {
        true
    }
}
