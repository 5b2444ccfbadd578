//! Applies proposals ahead of their commit to a clone of the state.

use crate::planted;
use crate::state::Core;
use std::collections::VecDeque;
use std::sync::Arc;
use weir_stream::{Batch, Effect, Machine};

pub(crate) struct Replay {
    pub(crate) machine: Machine,
    ahead: VecDeque<Arc<Batch>>,
    /// The commands of the first batch that have been applied.
    done: usize,
}

impl Replay {
    pub(crate) fn new(machine: Machine, mut ahead: Vec<Arc<Batch>>) -> Replay {
        if planted::ignores_proposals_in_flight() {
            ahead.clear();
        }
        Replay { machine, ahead: ahead.into(), done: 0 }
    }

    /// Applies the remaining commands. With `only_short`, stops before one that may take long and returns `false`.
    pub(crate) fn advance(&mut self, core: &Core, only_short: bool) -> bool {
        while let Some(batch) = self.ahead.front() {
            for command in &batch.commands[self.done..] {
                if only_short && self.machine.is_long_write(command) {
                    return false;
                }
                for effect in self.machine.apply(batch.stamp, command, false).effects {
                    // The clone may be the last owner of the value by now, so free it in the background.
                    if let Effect::Garbage(garbage) = effect {
                        core.garbage.send(garbage);
                    }
                }
                self.done += 1;
            }
            self.ahead.pop_front();
            self.done = 0;
        }
        true
    }
}
