//! A shared sum, to which each part counts for as long as it exists.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

#[derive(Clone, Default)]
pub(super) struct Tally(Arc<AtomicUsize>);

/// A part of a [`Tally`], which is subtracted when it is dropped.
pub(super) struct Charge(Arc<AtomicUsize>, usize);

impl Tally {
    pub(super) fn charge(&self, amount: usize) -> Charge {
        self.0.fetch_add(amount, Ordering::Relaxed);
        Charge(self.0.clone(), amount)
    }

    pub(super) fn total(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::Relaxed);
    }
}
