//! The consumers of a group, with their numbers and the times at which they were seen.

use super::{Consumer, Group};
use crate::base::{Validity, require, same};
use crate::stream::{NOBODY, PendingRow};
use bytes::Bytes;
use weir_types::EntryId;

impl Group {
    /// The name of the consumer with this number.
    pub(crate) fn name_of(&self, number: u32) -> Option<&Bytes> {
        self.names.get(&number)
    }

    /// The name of a row's owner as clients see it, which is empty if the row is released.
    pub(crate) fn owner_of(&self, row: PendingRow) -> Bytes {
        row.owner().and_then(|number| self.name_of(number)).cloned().unwrap_or_default()
    }

    pub(crate) fn number_of(&self, name: &[u8]) -> Option<u32> {
        self.consumers.get(name).map(|consumer| consumer.number)
    }

    pub(crate) fn consumer(&self, number: u32) -> Option<&Consumer> {
        self.consumers.get(self.names.get(&number)?)
    }

    pub(super) fn consumer_mut(&mut self, number: u32) -> Option<&mut Consumer> {
        self.consumers.get_mut(self.names.get(&number)?)
    }

    /// Sets a consumer's seen time to `now_ms`, and returns its number. Creates the consumer if necessary.
    pub(crate) fn see(&mut self, name: &[u8], now_ms: u64) -> u32 {
        if let Some(consumer) = self.consumers.get_mut(name) {
            consumer.seen_ms = now_ms;
            return consumer.number;
        }
        let number = self.free_number();
        let name = Bytes::copy_from_slice(name);
        self.consumers
            .insert(name.clone(), Consumer { number, seen_ms: now_ms, active_ms: None, pending: 0 });
        self.names.insert(number, name);
        number
    }

    /// Moves the seen time of an existing consumer forward to `at_ms`, so that CONSUMERTTL does not remove it.
    pub(crate) fn keep_alive(&mut self, number: u32, at_ms: u64) {
        if let Some(consumer) = self.consumer_mut(number) {
            consumer.seen_ms = consumer.seen_ms.max(at_ms);
        }
    }

    /// Sets [`Consumer::active_ms`].
    pub(crate) fn set_active(&mut self, name: &[u8], active_ms: Option<u64>) {
        if let Some(consumer) = self.consumers.get_mut(name) {
            consumer.active_ms = active_ms;
        }
    }

    fn free_number(&mut self) -> u32 {
        if let Some(next) = self.next_number.checked_add(1) {
            return core::mem::replace(&mut self.next_number, next);
        }
        // All 2^32 numbers have been used, so reuse the lowest free one. There always is one below `NOBODY`.
        let taken = self.names.iter().map(|(number, _)| *number);
        taken.zip(0..).take_while(|(taken, free)| taken == free).count() as u32
    }

    /// Checks the group's own tables. Those of `queue` have their own checks.
    pub(crate) fn validate_rows(&self) -> Validity {
        require!(!self.journal.is_open(), "the journal is open");
        self.pending.validate()?;
        same("the number of names", self.names.len(), self.consumers.len())?;
        let mut owned = 0;
        for (name, consumer) in self.consumers.iter() {
            require!(consumer.number != NOBODY, "{name:?} has the number of released rows");
            same("the name of a consumer", self.names.get(&consumer.number), Some(name))?;
            let rows = self.pending.iter_owned_from(consumer.number, EntryId::MIN).count() as u64;
            same("a consumer's number of pending entries", consumer.pending, rows)?;
            owned += rows;
        }
        same("the number of rows that have an owner", self.pending.len() - self.pending.released(), owned)
    }
}
