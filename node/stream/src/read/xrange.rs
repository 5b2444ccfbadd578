//! XLEN, XRANGE and XREVRANGE.

use crate::cold::Found;
use crate::command::Key;
use crate::machine::Machine;
use crate::reply::{Entries, Refusal, Reply, ReplyMeter, int};
use core::ops::ControlFlow;
use weir_types::EntryId;

impl Machine {
    pub(crate) fn xlen(&self, key: &Key) -> Result<Reply, Refusal> {
        Ok(int(self.keyspace.stream(key)?.map_or(0, |stream| stream.entries.len)))
    }

    pub(crate) fn xrange(
        &self,
        key: &Key,
        start: EntryId,
        end: EntryId,
        count: Option<u64>,
        reverse: bool,
        meter: &ReplyMeter,
    ) -> Result<Reply, Refusal> {
        let mut list = Entries::new();
        let Some(stream) = self.keyspace.stream(key)? else { return Ok(Reply::Entries(list)) };
        let mut left = count.unwrap_or(u64::MAX);
        if left == 0 {
            return Ok(Reply::NilArray);
        }
        let visit = |entry: Found<'_>| {
            if !meter.push_entry(&mut list, &entry) {
                return ControlFlow::Break(());
            }
            left -= 1;
            list.expect(left.min(stream.entries.len));
            if left > 0 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        if reverse {
            stream.entries.walk_back(start, end, visit);
            list.mark_as_scan();
        } else {
            stream.entries.walk(start, end, visit);
            list.read_ahead(&stream.entries);
        }
        Ok(Reply::Entries(list))
    }
}
