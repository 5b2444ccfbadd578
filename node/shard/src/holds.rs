//! Writes that wait for a script, so that it is not overtaken for ever.

use crate::request::Submission;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use weir_script::Reach;
use weir_stream::Command;

/// What is held now. The batcher looks here at each command that it takes.
#[derive(Default)]
pub(crate) struct Holds {
    count: AtomicUsize,
    held: Mutex<Vec<Reach>>,
    /// Holds that ended.
    ended: AtomicUsize,
    /// Scripts that depend on every key of a database and are running again.
    pub(crate) over_all_keys: AtomicUsize,
}

/// Writes that the batcher took and put aside.
#[derive(Default)]
pub(crate) struct Held {
    pub(crate) waiting: Vec<Submission>,
    /// What may go on, in its order; some of it may have to wait again.
    freed: VecDeque<Submission>,
    /// [`Holds::ended`] when it was last looked at.
    seen: usize,
}

impl Held {
    /// The next one that may go on, before any that came later.
    pub(crate) fn next(&mut self, holds: &Holds) -> Option<Submission> {
        self.refresh(holds);
        self.freed.pop_front()
    }

    pub(crate) fn freed(&self) -> impl Iterator<Item = &Submission> {
        self.freed.iter()
    }

    /// Frees what is waiting if a hold has ended.
    pub(crate) fn refresh(&mut self, holds: &Holds) {
        let ended = holds.ended.load(Ordering::Acquire);
        if self.seen != ended {
            self.seen = ended;
            // What is left of those that were freed before came after them.
            let waiting = std::mem::take(&mut self.waiting).into_iter();
            self.freed = waiting.chain(std::mem::take(&mut self.freed)).collect();
        }
    }
}

impl Holds {
    /// Lets later writes to these keys wait.
    pub(crate) fn hold(&self, reach: Reach) {
        self.held.lock().push(reach);
        self.count.fetch_add(1, Ordering::Release);
    }

    /// Ends one hold on these keys.
    pub(crate) fn release(&self, reach: Reach) {
        let mut held = self.held.lock();
        if let Some(at) = held.iter().position(|other| *other == reach) {
            held.swap_remove(at);
        }
        drop(held);
        self.count.fetch_sub(1, Ordering::Release);
        self.ended.fetch_add(1, Ordering::Release);
    }

    /// Whether a script that depends on every key of a database is running again, so that any expiry would overtake it.
    pub(crate) fn pauses_expiry(&self) -> bool {
        self.over_all_keys.load(Ordering::Acquire) > 0
    }

    /// Whether the command has to wait. Scripts take turns among themselves, and a key that ends does so once.
    pub(crate) fn stops(&self, command: &Command) -> bool {
        if self.count.load(Ordering::Acquire) == 0 || command.is_script() {
            return false;
        }
        if let Command::ExpireDue { keys } = command.inner()
            && (keys.is_empty() || !self.pauses_expiry())
        {
            return false;
        }
        // It may change any stream.
        if matches!(command, Command::ExpireRecords { .. }) {
            return true;
        }
        let held = self.held.lock();
        let touches = |reach: &Reach| command.find_slot(|slot| reach.meets(slot.into())).is_some();
        held.iter().any(touches)
    }
}
