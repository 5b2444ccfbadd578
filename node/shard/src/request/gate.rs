//! Pauses new commands on the slots of a migration, so that those in flight can finish before the slots freeze.
//!
//! The gate only keeps pipelines in order and free of errors. Safety comes from the ownership check in apply.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use tokio::sync::Notify;
use weir_stream::transfer::SlotSet;

#[derive(Default)]
pub(crate) struct Gate {
    /// Whether `state` is set. Commands outside the script queue check nothing else while no migration runs.
    installed: AtomicBool,
    state: Mutex<Option<State>>,
    pub(crate) opened: Notify,
    /// Held by tasks of the script queue that are not on the gate's slots, in case the next gate is for theirs.
    other_tasks: Mutex<Pass>,
    /// The passes that were issued before the gate was installed.
    earlier: Mutex<Vec<Weak<()>>>,
}

pub(crate) struct State {
    pub(crate) slots: SlotSet,
    pub(crate) closed: bool,
    pub(crate) passes: Pass,
}

/// Held by a command on the gate's slots until it has its reply.
pub(crate) type Pass = Arc<()>;

impl Gate {
    pub(crate) fn pass(&self, touches: impl FnOnce(&SlotSet) -> bool) -> Option<Pass> {
        self.with(|state| touches(&state.slots).then(|| state.passes.clone()))
    }

    /// The pass for a task of the script queue. Unlike a plain write, it can enter the log long after it was submitted.
    pub(crate) fn task_pass(&self, touches: impl FnOnce(&SlotSet) -> bool) -> Pass {
        self.pass(touches).unwrap_or_else(|| self.other_tasks.lock().clone())
    }

    pub(crate) fn install(&self, slots: SlotSet) {
        *self.state.lock() = Some(State { slots, closed: false, passes: Pass::default() });
        self.installed.store(true, Ordering::Release);
        let other_tasks = std::mem::take(&mut *self.other_tasks.lock());
        self.retire(&other_tasks);
    }

    pub(crate) fn remove(&self) {
        self.installed.store(false, Ordering::Release);
        let state = self.state.lock().take();
        if let Some(state) = state {
            self.retire(&state.passes);
        }
    }

    pub(crate) fn has_earlier_passes(&self) -> bool {
        self.earlier.lock().iter().any(|pass| pass.strong_count() > 0)
    }

    fn retire(&self, passes: &Pass) {
        let mut earlier = self.earlier.lock();
        earlier.retain(|pass| pass.strong_count() > 0);
        earlier.push(Arc::downgrade(passes));
    }

    pub(crate) fn with<R>(&self, look: impl FnOnce(&mut State) -> Option<R>) -> Option<R> {
        self.installed.load(Ordering::Acquire).then(|| self.state.lock().as_mut().and_then(look))?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gate_knows_of_tasks_from_before_it_was_installed() {
        // Whether the task met an earlier gate, and whether that was for its slot.
        for previous in [None, Some(false), Some(true)] {
            let gate = Gate::default();
            if previous.is_some() {
                gate.install(SlotSet::all());
            }
            let task = gate.task_pass(|_| previous == Some(true));
            gate.remove();
            gate.install(SlotSet::all());
            let _later = [true, false].map(|touches| gate.task_pass(|_| touches));
            assert!(gate.has_earlier_passes(), "{previous:?}");
            drop(task);
            assert!(!gate.has_earlier_passes(), "{previous:?}");
        }
    }
}
