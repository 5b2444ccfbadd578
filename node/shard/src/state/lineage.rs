//! Decides whether apply has reached exactly the state on which a script ran. See ADR 0019.
//!
//! The batcher numbers its entries consecutively. An *epoch* lasts while nothing but such a sequence changes the state.
//! A prediction is made from the applied state and all later entries of the batcher, so it holds for the rest of its
//! epoch.

use crate::planted;
use std::collections::VecDeque;
use weir_raft::Nonce;
use weir_stream::{Machine, Prediction};

/// Identifies the applied state.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Lineage {
    epoch: u64,
    /// The entry that continues the epoch.
    next: Option<u64>,
}

impl Lineage {
    /// Records that an entry is about to be applied. `nonce` is `None` unless it is one of the batcher's.
    pub(crate) fn enter(&mut self, nonce: Option<Nonce>) {
        if nonce.is_none_or(|nonce| self.next != Some(nonce.0)) {
            self.end_epoch();
        }
        self.next = nonce.map(|nonce| nonce.0.wrapping_add(1));
    }

    /// Invalidates all predictions. Call it whenever the state changes outside apply.
    pub(crate) fn end_epoch(&mut self) {
        self.epoch += 1;
    }

    /// Returns the current epoch if applying these entries would continue it.
    pub(crate) fn epoch_after(mut self, nonces: impl Iterator<Item = Nonce>) -> Option<u64> {
        let epoch = self.epoch;
        nonces.for_each(|nonce| self.enter(Some(nonce)));
        (self.epoch == epoch).then_some(epoch)
    }
}

/// The predicted results of adjacent script commands in one entry.
#[derive(Default)]
pub(crate) struct Predictions {
    epoch: Option<u64>,
    /// The position in the entry of the command that `results` starts with.
    first: usize,
    results: VecDeque<Prediction>,
    is_closed: bool,
}

impl Predictions {
    /// Starts the list for a round that runs on the state before the command at `first`.
    pub(crate) fn new(epoch: Option<u64>, first: usize) -> Predictions {
        Predictions { epoch, first, results: VecDeque::new(), is_closed: epoch.is_none() }
    }

    /// Adds the result of the round's next group that changed anything. Each result builds on the one before, so the
    /// list ends with a group that has none, or with another command between two groups.
    pub(crate) fn push(&mut self, position: usize, result: Option<Prediction>) {
        self.is_closed |= result.is_none() || position != self.first + self.results.len();
        self.results.extend(result.filter(|_| !self.is_closed));
    }

    /// The last result and the position after its command, if it is valid in `epoch`.
    pub(crate) fn last(&self, epoch: Option<u64>) -> Option<(&Prediction, usize)> {
        let last = self.results.back().filter(|_| self.epoch == epoch)?;
        Some((last, self.first + self.results.len()))
    }

    /// Takes the result of the command at `position` if it is valid. Call it for each command in order.
    pub(crate) fn take(
        &mut self,
        position: usize,
        lineage: Lineage,
        applied: &Machine,
    ) -> Option<Prediction> {
        if position != self.first {
            return None;
        }
        self.first += 1;
        let is_current = self.epoch == Some(lineage.epoch) && planted::allows_predictions();
        let result = self.results.pop_front().filter(|_| is_current)?;
        // The epoch guarantees this. It is checked anyway, because followers reject a script with other versions.
        let fits = result.starts_from(applied) || planted::trusts_predictions();
        debug_assert!(fits, "the state has changed outside apply, but its epoch has not ended");
        fits.then_some(result)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consecutive_entries_of_the_batcher_continue_an_epoch() {
        let after = |lineage: Lineage, nonces: &[u64]| lineage.epoch_after(nonces.iter().copied().map(Nonce));
        let mut lineage = Lineage::default();
        assert_eq!(after(lineage, &[7]), None);
        lineage.enter(Some(Nonce(7)));
        let epoch = after(lineage, &[8, 9]).unwrap();
        assert_eq!((after(lineage, &[9]), after(lineage, &[8, 10])), (None, None));
        for (applied, continues) in [(Some(Nonce(8)), true), (Some(Nonce(9)), false), (None, false)] {
            let mut later = lineage;
            later.enter(applied);
            assert_eq!(later.epoch == epoch, continues, "{applied:?}");
        }
    }
}
