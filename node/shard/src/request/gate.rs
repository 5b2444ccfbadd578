//! Pauses new commands on the slots of a migration, so that those in flight can finish before the slots freeze.
//!
//! The gate only keeps pipelines in order and free of errors. Safety comes from the ownership check in apply.

use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;
use weir_stream::transfer::SlotSet;

#[derive(Default)]
pub(crate) struct Gate {
    /// Whether `state` is set. Commands check nothing else while no migration runs.
    pub(crate) installed: AtomicBool,
    pub(crate) state: Mutex<Option<State>>,
    pub(crate) opened: Notify,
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

    pub(crate) fn with<R>(&self, look: impl FnOnce(&mut State) -> Option<R>) -> Option<R> {
        self.installed.load(Ordering::Acquire).then(|| self.state.lock().as_mut().and_then(look))?
    }
}
