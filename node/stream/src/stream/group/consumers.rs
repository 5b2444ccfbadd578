//! The consumers of a group, with their numbers and the times at which they were seen.

use super::latest_seen::LatestSeen;
use super::{Consumer, Group};
use crate::base::{Validity, require, same};
use crate::stream::{NOBODY, PendingRow};
use bytes::Bytes;
use weir_types::EntryId;

/// How many timeouts a read examines to decide whether to rebuild [`LatestSeen`].
const TIMEOUTS_EXAMINED: usize = 64;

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
        let number = match self.consumers.get_mut(name) {
            Some(consumer) => {
                if now_ms < consumer.seen_ms {
                    self.latest_seen.forget(consumer.seen_ms);
                }
                consumer.seen_ms = now_ms;
                consumer.number
            }
            None => self.add_consumer(name, now_ms),
        };
        self.latest_seen.raise(number, now_ms);
        // A rebuild visits all consumers, and only one at which a retry has timed out needs the times.
        let has_timed_out =
            || self.timed_out.iter().take(TIMEOUTS_EXAMINED).any(|(_, other)| *other == number);
        if self.latest_seen.is_stale && has_timed_out() {
            self.latest_seen = self.rebuilt_latest_seen();
        }
        number
    }

    fn add_consumer(&mut self, name: &[u8], now_ms: u64) -> u32 {
        let number = self.free_number();
        let name = Bytes::copy_from_slice(name);
        self.consumers
            .insert(name.clone(), Consumer { number, seen_ms: now_ms, active_ms: None, pending: 0 });
        self.names.insert(number, name);
        number
    }

    /// Moves the seen time of an existing consumer forward to `at_ms`, so that CONSUMERTTL does not remove it.
    pub(crate) fn keep_alive(&mut self, number: u32, at_ms: u64) {
        if let Some(consumer) = self.consumer_mut(number).filter(|consumer| consumer.seen_ms < at_ms) {
            consumer.seen_ms = at_ms;
            self.latest_seen.raise(number, at_ms);
        }
    }

    /// When any consumer but this one was last seen.
    pub(crate) fn others_seen_ms(&self, number: u32) -> Option<u64> {
        let has_others = self.consumers.len() > usize::from(self.names.contains_key(&number));
        let latest = if self.latest_seen.is_stale { self.rebuilt_latest_seen() } else { self.latest_seen };
        has_others.then(|| latest.apart_from(number))
    }

    fn rebuilt_latest_seen(&self) -> LatestSeen {
        LatestSeen::of(self.consumers.iter().map(|(_, consumer)| (consumer.number, consumer.seen_ms)))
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
        let latest = self.consumers.iter().map(|(_, one)| one).max_by_key(|one| one.seen_ms);
        for number in latest.map(|one| one.number).into_iter().chain([NOBODY]) {
            let others = self.consumers.iter().filter(|(_, one)| one.number != number);
            same(
                "the latest seen time",
                self.others_seen_ms(number),
                others.map(|(_, one)| one.seen_ms).max(),
            )?;
        }
        same("the number of rows that have an owner", self.pending.len() - self.pending.released(), owned)
    }
}
