//! Enforces the bound on a node's indexes for the commands of clients, and for dead letters.
//!
//! Apply adds an appended entry to every index of its stream, so a small XADD can store far more than its arguments.
//! As in [`super::growth`], the leader checks such writes in log order, and ends a batch once their estimated growth
//! could exceed the limit.

use crate::batch::growth::{refuse, unapplied_bytes_max};
use crate::request::Submission;
use crate::state::Core;
use weir_env::in_place;
use weir_raft::Nonce;
use weir_stream::Command;
use weir_stream::delivery::IndexForecast;

/// The estimated growth of indexes in each entry in flight.
#[derive(Default)]
pub(crate) struct IndexGrowthInFlight(Vec<(Nonce, IndexForecast)>);

impl IndexGrowthInFlight {
    /// Keeps in `batch` the commands that may join the entry `nonce`, and rejects those for which there is no memory.
    /// Returns the remaining commands, which must wait for all entries in flight.
    pub(crate) fn admit(
        &mut self,
        core: &Core,
        batch: &mut Vec<Submission>,
        nonce: Nonce,
    ) -> Vec<Submission> {
        if core.payloads.cache.maxmemory().is_none()
            || self.0.is_empty()
                && !core.indexes.any()
                && !batch.iter().any(|one| one.command.may_create_index())
        {
            return Vec::new();
        }
        let mut state = core.lock();
        let mut has_writes_ahead = {
            let proposals = core.proposals.in_flight();
            self.0.retain(|(nonce, _)| proposals.contains(*nonce));
            proposals.len() > 0
        };
        let Some(limit) = core.index_limit() else { return Vec::new() };
        let (memory_room, index_room) = (limit.memory.room(&state.machine), limit.room(&state.machine));
        let (mut unapplied, mut added) = (IndexForecast::default(), IndexForecast::default());
        self.0.iter().for_each(|(_, earlier)| unapplied.add(*earlier));

        let (mut at, mut waiting) = (0, Vec::new());
        while let Some(one) = batch.get(at) {
            let forecast = match is_checked(&one.command) {
                true => state.machine.index_forecast(&one.command, unapplied.indexes),
                false => IndexForecast::default(),
            };
            if forecast.bytes > 0 {
                let lacks_memory = memory_room.is_none() && one.command.cost().needs_memory;
                let is_risky = lacks_memory || unapplied.bytes.saturating_add(forecast.bytes) >= index_room;
                let is_far_ahead = unapplied.bytes > unapplied_bytes_max(memory_room.unwrap_or(0));
                // The earlier writes may free memory, or need less than estimated.
                if has_writes_ahead && (is_risky || is_far_ahead) {
                    waiting = batch.split_off(at);
                    break;
                }
                let mut is_refused = lacks_memory;
                if is_risky && !is_refused {
                    let clone = state.machine.clone();
                    drop(state);
                    is_refused = in_place(|| limit.is_exceeded_by(&one.command, &clone));
                    state = core.lock();
                }
                if is_refused {
                    refuse(batch.remove(at));
                    continue;
                }
            }
            unapplied.add(forecast);
            added.add(forecast);
            (at, has_writes_ahead) = (at + 1, true);
        }
        if added.bytes > 0 || added.indexes > 0 {
            self.0.push((nonce, added));
        }
        waiting
    }
}

/// Scripts were checked while they ran. A load repeats writes that its source has accepted.
fn is_checked(command: &Command) -> bool {
    !command.is_script() && !matches!(command, Command::Transfer(_))
}
