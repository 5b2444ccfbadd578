//! Keeps the window of KEYRATE for ordering keys that have left the index. See ADR 0062.
//!
//! A key stays in the index while it has a row in [`Flow::key_usage`], and takes far more memory than that row. When
//! memory is short, the leader therefore has those rows stored by the hashes of their keys, with rounded times. Both a
//! collision and the rounding can only make a key wait longer.

use super::Flow;
use super::key::KeyState;
use super::rates::record;
use alloc::vec::Vec;

/// The times of one window are rounded up to this many values. This and [`HASHED_MAX`] are part of format level 10.
const SLICES: u64 = 16;
/// The most rows that one command moves.
const HASHED_MAX: usize = 4096;

impl Flow {
    /// Moves the oldest rows of `key_usage` to `hashed_usage`, and removes the keys that only they had kept.
    pub(crate) fn hash_usage(&mut self) {
        let (slice_ms, stepped_ms) =
            (self.state.limits.key_rate.window_ms.div_ceil(SLICES).max(1), self.state.stepped_ms);
        for row @ [at_ms, number, count] in Vec::from_iter(self.key_usage.iter().take(HASHED_MAX)) {
            self.key_usage.remove(row);
            let Some(hash) = self.keys.get(number).map(|key| key.hash) else { continue };
            let rounded_ms = at_ms.saturating_add(stepped_ms).div_ceil(slice_ms).saturating_mul(slice_ms);
            record(&mut self.hashed_usage, rounded_ms.saturating_sub(stepped_ms), hash.into(), count);
            self.change_key(number, |key| key.used = key.used.wrapping_sub(count as u32));
            self.count_hashed(hash.into(), count);
        }
    }

    /// Moves the rows that were rounded into the future to `now_ms`. They could outlast a shorter window many times.
    pub(super) fn cap_hashed_times(&mut self, now_ms: u64) {
        let at_ms = now_ms.saturating_sub(self.state.stepped_ms);
        while let Some(row @ [_, hash, count]) = self.hashed_usage.last().filter(|row| row[0] > at_ms) {
            self.hashed_usage.remove(row);
            record(&mut self.hashed_usage, at_ms, hash, count);
        }
    }

    /// Adds `more` deliveries to each key with this hash. The addition wraps, so it can also subtract.
    pub(super) fn count_hashed(&mut self, hash: u64, more: u64) {
        let mut counted = Vec::new();
        let is_named = |flow: &Flow, number| flow.keys.get(number).is_some_and(|key| key.name.is_some());
        while let Some(number) =
            self.by_name.find(hash as u32, |number| !counted.contains(&number) && is_named(self, number))
        {
            self.update_key(number, |key| key.hashed = key.hashed.wrapping_add(more as u32));
            counted.push(number);
        }
    }

    /// Sets [`KeyState::hashed`] of a key that was just added or renamed.
    #[inline]
    pub(super) fn load_hashed_usage(&mut self, number: u64) {
        if self.hashed_usage.len() > 0
            && let Some(count @ 1..) = self.keys.get(number).map(|key| self.hashed_usage_of(key))
        {
            self.update_key(number, |key| key.hashed = count);
        }
    }

    fn hashed_usage_of(&self, key: &KeyState) -> u32 {
        let (hash, mut total) = (u64::from(key.hash), 0u32);
        let mut next_ms = key.name.is_some().then_some(0);
        while let Some([at_ms, ..]) = next_ms.and_then(|ms| self.hashed_usage.ceiling([ms, 0, 0])) {
            total = total.wrapping_add(self.hashed_usage.get(at_ms, hash).unwrap_or(0) as u32);
            next_ms = at_ms.checked_add(1);
        }
        total
    }
}
