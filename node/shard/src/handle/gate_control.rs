//! The interface of a replica's gate to the migration driver and the router.

use crate::handle::ShardHandle;
use crate::request::gate::Gate;
use std::sync::Arc;
use weir_stream::transfer::SlotSet;

/// Controls the gate of a replica, and removes it when dropped. It starts open.
pub struct GateControl(ShardHandle);

impl GateControl {
    /// Makes new commands on the slots wait.
    pub fn close(&self) {
        self.gate().with(|state| Some(std::mem::replace(&mut state.closed, true)));
    }

    /// Lets commands on the slots run again.
    pub fn open(&self) {
        if self.gate().with(|state| Some(std::mem::take(&mut state.closed))) == Some(true) {
            self.gate().opened.notify_waiters();
            // Commands from the cluster port wait in the router, which checks again when the topology signals
            // a change.
            self.0.0.core.node.services().inspect(|services| services.topology.touch());
        }
    }

    /// Whether no command on the slots is in flight, apart from those that may block.
    pub fn is_drained(&self) -> bool {
        self.gate().with(|state| Some(Arc::strong_count(&state.passes))) == Some(1)
    }

    /// Whether a script from before the gate was installed, or a command behind one, is still in flight on any slot.
    /// [`Self::is_drained`] does not count those.
    pub fn has_earlier_scripts(&self) -> bool {
        self.gate().has_earlier_passes()
    }

    fn gate(&self) -> &Gate {
        &self.0.0.core.gate
    }
}

impl Drop for GateControl {
    fn drop(&mut self) {
        self.open();
        self.gate().remove();
    }
}

impl ShardHandle {
    /// Installs an open gate for `slots`. A replica has at most one gate at a time.
    pub fn gate(&self, slots: SlotSet) -> GateControl {
        self.0.core.gate.install(slots);
        GateControl(self.clone())
    }

    /// Whether a command should wait for a migration. `touches` returns whether the command has a key in the
    /// given slots.
    pub fn is_paused(&self, touches: impl FnOnce(&SlotSet) -> bool) -> bool {
        self.0.core.gate.with(|state| Some(state.closed && touches(&state.slots))) == Some(true)
    }

    /// Waits until the gate is opened, if it is closed for the command. The gate may have been closed again
    /// by the time this returns.
    pub async fn unpaused(&self, touches: impl FnOnce(&SlotSet) -> bool) {
        let opened = self.0.core.gate.opened.notified();
        if self.is_paused(touches) {
            opened.await;
        }
    }
}
