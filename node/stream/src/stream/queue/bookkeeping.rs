//! The totals by which the leader budgets the memory of queues.

/// What the server keeps in order to run the groups of a stream, or of all streams in a slot, database or shard.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Bookkeeping {
    /// The memory of indexes, receipts, error texts, replayed entries, and pending entries under a policy.
    pub bytes: u64,
    /// The part of `bytes` in indexes, rates and pauses.
    pub index_bytes: u64,
    /// The part of `bytes` in the payloads of replayed entries.
    pub replayed_bytes: u64,
    /// The memory of deduplication records, fired tokens and the IDs of jobs. It is not part of `bytes`, because it
    /// counts as users' data.
    pub promised_bytes: u64,
    /// The memory of the ended job records that no other job needs. It counts as users' data too.
    pub ended_bytes: u64,
    /// The part of `ended_bytes` in notes, errors and inputs. The rest is part of `promised_bytes`.
    pub result_bytes: u64,
    /// The memory of the notes, errors and held fields of job records that could move to disk.
    pub offloadable_bytes: u64,
    /// The number of groups with a policy.
    pub policies: u32,
    /// The number of those that have a quota.
    pub quotas: u32,
}

impl Bookkeeping {
    pub(crate) const ZERO: Bookkeeping = Bookkeeping {
        bytes: 0,
        index_bytes: 0,
        replayed_bytes: 0,
        promised_bytes: 0,
        ended_bytes: 0,
        result_bytes: 0,
        offloadable_bytes: 0,
        policies: 0,
        quotas: 0,
    };

    /// Updates a sum after one of its terms has changed.
    pub(crate) fn replace(&mut self, before: &Bookkeeping, after: &Bookkeeping) {
        self.bytes = self.bytes.wrapping_sub(before.bytes).wrapping_add(after.bytes);
        self.index_bytes = self.index_bytes.wrapping_sub(before.index_bytes).wrapping_add(after.index_bytes);
        self.replayed_bytes =
            self.replayed_bytes.wrapping_sub(before.replayed_bytes).wrapping_add(after.replayed_bytes);
        self.promised_bytes =
            self.promised_bytes.wrapping_sub(before.promised_bytes).wrapping_add(after.promised_bytes);
        self.ended_bytes = self.ended_bytes.wrapping_sub(before.ended_bytes).wrapping_add(after.ended_bytes);
        self.result_bytes =
            self.result_bytes.wrapping_sub(before.result_bytes).wrapping_add(after.result_bytes);
        self.offloadable_bytes = self
            .offloadable_bytes
            .wrapping_sub(before.offloadable_bytes)
            .wrapping_add(after.offloadable_bytes);
        self.policies = self.policies.wrapping_sub(before.policies).wrapping_add(after.policies);
        self.quotas = self.quotas.wrapping_sub(before.quotas).wrapping_add(after.quotas);
    }
}
