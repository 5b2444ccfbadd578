//! Counts and sizes of one key, or summed over a slot, database or shard.

/// The counts and sizes of a shard's data, which every command keeps up to date.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stats {
    /// Keys of any type.
    pub keys: u64,
    /// Keys that hold streams.
    pub streams: u64,
    /// Entries of all streams.
    pub entries: u64,
    /// Groups of all streams.
    pub groups: u64,
    /// Consumers of all groups.
    pub consumers: u64,
    /// Pending entries of all groups.
    pub pending: u64,
    /// Memory of keys and values in bytes, estimated.
    pub memory_bytes: u64,
    /// Keys with a deadline.
    pub ending: u64,
    /// Hashes in which a field has a deadline.
    pub ending_in_part: u64,
    /// The part of `memory_bytes` in sealed stream blocks, which can be evicted.
    pub sealed_bytes: u64,
    /// The part of `memory_bytes` in open stream blocks that are worth sealing. Staged and frozen keys have none.
    pub open_bytes: u64,
    /// The uncompressed length of the stream blocks that are on disk. They are not part of `memory_bytes`.
    pub cold_bytes: u64,
    /// Timers that have not fired.
    pub timers: u64,
    /// Pending entries that a policy will deliver again.
    pub retries: u64,
    /// Pending entries with no attempts left.
    pub exhausted: u64,
}

impl Stats {
    /// The size of the data, in memory and on disk.
    pub fn data_bytes(&self) -> u64 {
        self.memory_bytes + self.cold_bytes
    }

    pub(crate) const ZERO: Stats = Stats {
        keys: 0,
        streams: 0,
        entries: 0,
        groups: 0,
        consumers: 0,
        pending: 0,
        memory_bytes: 0,
        ending: 0,
        ending_in_part: 0,
        sealed_bytes: 0,
        open_bytes: 0,
        cold_bytes: 0,
        timers: 0,
        retries: 0,
        exhausted: 0,
    };

    #[inline]
    pub(crate) fn replace(&mut self, before: &Stats, after: &Stats) {
        let swap =
            |sum: &mut u64, before: u64, after: u64| *sum = sum.wrapping_sub(before).wrapping_add(after);
        swap(&mut self.keys, before.keys, after.keys);
        swap(&mut self.streams, before.streams, after.streams);
        swap(&mut self.entries, before.entries, after.entries);
        swap(&mut self.groups, before.groups, after.groups);
        swap(&mut self.consumers, before.consumers, after.consumers);
        swap(&mut self.pending, before.pending, after.pending);
        swap(&mut self.memory_bytes, before.memory_bytes, after.memory_bytes);
        swap(&mut self.ending, before.ending, after.ending);
        swap(&mut self.ending_in_part, before.ending_in_part, after.ending_in_part);
        swap(&mut self.sealed_bytes, before.sealed_bytes, after.sealed_bytes);
        swap(&mut self.open_bytes, before.open_bytes, after.open_bytes);
        swap(&mut self.cold_bytes, before.cold_bytes, after.cold_bytes);
        swap(&mut self.timers, before.timers, after.timers);
        swap(&mut self.retries, before.retries, after.retries);
        swap(&mut self.exhausted, before.exhausted, after.exhausted);
    }
}
