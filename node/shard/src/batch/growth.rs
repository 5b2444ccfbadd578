//! Enforces `maxmemory` for writes that can store far more than their arguments, such as SETRANGE and COPY.
//!
//! A connection checks the limit against the applied state, which lacks the writes in flight. The leader
//! therefore checks these writes again in log order, and ends a batch once their estimated growth could
//! exceed the limit.

use crate::request::{Answer, Submission};
use crate::state::Core;
use weir_env::in_place;
use weir_env::mark;
use weir_env::thresholds::shrunk;
use weir_raft::Nonce;
use weir_stream::{Command, Forecast, Shortage};

/// This much estimated growth may always be in flight, however little memory is left.
const UNAPPLIED_BYTES_MIN: u64 = 1 << 20;
/// Shards cannot see each other's writes in flight, so each may use only the free memory divided by this
/// number.
const SHARES: u64 = 16;

/// How much growth a shard may propose before it waits for apply, with `room` bytes left of `maxmemory`.
pub(crate) fn unapplied_bytes_max(room: u64) -> u64 {
    (room / SHARES).max(shrunk(UNAPPLIED_BYTES_MIN))
}

/// The estimated growth of the entries in flight.
#[derive(Default)]
pub(crate) struct GrowthInFlight(Vec<(Nonce, Forecast)>);

impl GrowthInFlight {
    /// Keeps in `batch` the commands that may join the entry `nonce`, and rejects those for which there is no
    /// memory. Returns the remaining commands, which must wait for all entries in flight.
    pub(crate) fn admit(
        &mut self,
        core: &Core,
        batch: &mut Vec<Submission>,
        nonce: Nonce,
    ) -> Vec<Submission> {
        if core.payloads.cache.maxmemory().is_none() || !batch.iter().any(is_checked) {
            return Vec::new();
        }
        // Work under the lock instead of on a clone. While a clone exists, apply has to copy each large
        // string that it changes.
        let mut state = core.lock();
        let mut bytes_ahead = {
            let proposals = core.proposals.in_flight();
            self.0.retain(|(nonce, _)| proposals.contains(*nonce));
            // Proposals that have timed out cannot be waited for.
            if proposals.len() > 0 { proposals.bytes() as u64 } else { 0 }
        };
        let Some(limit) = core.budget().map(|budget| budget.limit(&state.machine)) else { return Vec::new() };
        let room = limit.room(&state.machine);
        let mut unapplied = self.0.iter().map(|(_, one)| one.bytes).fold(0, u64::saturating_add);
        let mut waiting = std::mem::take(batch).into_iter();
        while let Some(one) = waiting.next() {
            if is_checked(&one) {
                // A commit may use the reserve, which `budget_check` accounts for.
                let Some(room) = room.or_else(|| one.command.is_commit().then_some(0)) else {
                    // No memory is left, but the earlier writes may free some, so wait for them before
                    // rejecting this one.
                    if bytes_ahead > 0 {
                        return std::iter::once(one).chain(waiting).collect();
                    }
                    refuse(core, one, Shortage::Memory);
                    continue;
                };
                let largest = self.0.last().map_or(0, |(_, last)| last.value_bytes_max);
                let forecast = state.machine.forecast(&one.command, largest.max(bytes_ahead));
                let is_risky = forecast.may_overdraw(room);
                if unapplied > unapplied_bytes_max(room) || is_risky && bytes_ahead > 0 {
                    mark!("batch waits for memory");
                    return std::iter::once(one).chain(waiting).collect();
                }
                if is_risky {
                    let clone = state.machine.clone();
                    drop(state);
                    let overdraws = in_place(|| limit.is_overdrawn_by(&one.command, &clone));
                    state = core.lock();
                    if overdraws {
                        refuse(core, one, Shortage::Memory);
                        continue;
                    }
                }
                unapplied = unapplied.saturating_add(forecast.bytes);
                self.0.push((nonce, forecast));
            }
            bytes_ahead += one.bytes as u64;
            batch.push(one);
        }
        Vec::new()
    }
}

/// Whether a command needs this check. Scripts were checked while they ran. A load repeats writes that its
/// source has accepted, and is checked per step.
fn is_checked(one: &Submission) -> bool {
    let command = &one.command;
    !command.is_append()
        && command.cost().amplifies()
        && !command.is_script()
        && !matches!(command, Command::Transfer(_))
}

pub(super) fn refuse(core: &Core, one: Submission, shortage: Shortage) {
    if one.command.is_commit() {
        core.metrics.commits_refused.inc();
        core.refused_fan_outs.note(&one.command, shortage);
    } else if shortage.concerns_ids() {
        core.refused_ids.note(1, &core.metrics);
    }
    if let Some(sender) = one.sender {
        sender.send(Answer::Reply { reply: shortage.into(), index: 0 });
    }
}
