//! Applies proposals ahead of their commit to a clone of the state.

use crate::batch::draft::Draft;
use crate::planted;
use crate::state::in_flight::InFlight;
use crate::state::{Core, State};
use std::collections::VecDeque;
use std::sync::Arc;
use weir_stream::{Batch, Effect, Machine};

pub(crate) struct Replay {
    pub(crate) machine: Machine,
    ahead: VecDeque<Arc<Batch>>,
    /// The commands of the first batch that have been applied.
    done: usize,
    /// The epoch in which the result is exactly the state that apply will reach.
    pub(crate) epoch: Option<u64>,
}

impl Replay {
    /// A replay that has nothing to apply.
    pub(crate) fn of(machine: Machine) -> Replay {
        Replay { machine, ahead: VecDeque::new(), done: 0, epoch: None }
    }

    /// Plans the replay up to the start of `draft`. It begins after the last script whose result is still known.
    pub(crate) fn up_to(draft: &Draft, state: &State, proposals: &InFlight) -> Replay {
        let nonces = proposals.unapplied(draft.term).map(|(nonce, _)| nonce);
        let epoch = state.lineage.epoch_after(nonces.chain([draft.nonce]));
        let (mut machine, mut ahead, mut done) = (&state.machine, VecDeque::new(), 0);
        for (_, proposal) in proposals.unapplied(draft.term) {
            if let Some((prediction, end)) = proposal.predictions.last(epoch) {
                (machine, done) = (prediction.machine(), end);
                ahead.clear();
            }
            ahead.push_back(proposal.batch.clone());
        }
        Replay { machine: machine.clone(), ahead, done, epoch }
    }

    /// Adds the commands that `draft` has so far.
    pub(crate) fn include(&mut self, draft: &Draft) {
        self.ahead.push_back(Arc::new(draft.so_far()));
        if planted::ignores_proposals_in_flight() {
            self.ahead.clear();
        }
    }

    /// Applies the remaining commands. With `only_short`, stops before one that may take long and returns `false`.
    pub(crate) fn advance(&mut self, core: &Core, only_short: bool) -> bool {
        while let Some(batch) = self.ahead.front() {
            for command in &batch.commands[self.done..] {
                if only_short && self.machine.is_long_write_on_clone(command) {
                    return false;
                }
                core.metrics.count_script_writes(command);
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
