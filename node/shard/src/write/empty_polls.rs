//! Serves group reads and blocking pops that find nothing, without a log entry. See ADR 0004.

use crate::blocking::{Waiter, WaiterKind};
use crate::request::{Answer, Submission};
use crate::state::{Core, State};
use weir_cluster::level::Feature;
use weir_stream::{Command, Reply};

/// Blocks the client immediately if its command would find nothing when applied. Otherwise returns the
/// submission, which must then be proposed.
///
/// This cannot reorder a pipeline, because a connection submits a blocking command only after its earlier
/// commands are applied.
pub(crate) fn block(core: &Core, submission: Submission) -> Option<Submission> {
    let Some(park) = submission.park else { return Some(submission) };
    let mut state = core.lock();
    // Check leadership under the lock. Otherwise the client could block just after a loss of leadership has
    // redirected all others.
    if !core.may_propose() || !try_poll(core, &mut state, &submission.command) {
        return Some(submission);
    }
    let Submission { command, ticket, sender, .. } = submission;
    core.park(&mut state, Waiter { ticket, park, sender: sender?, kind: WaiterKind::Taker(command) });
    None
}

/// Whether all of `batch` are non-blocking group reads that would find nothing at the end of the log.
pub(crate) fn all_empty(core: &Core, batch: &[Submission]) -> bool {
    // If the reply to a forwarded poll is lost, an inquiry finds no receipt and the poll is sent again. That is not
    // possible once later commands of its call have run.
    let needs_no_receipt = |one: &Submission| {
        one.sender.as_ref().is_some_and(|sender| {
            sender.marks.is_empty()
                || sender.forwarded_call().is_none() && core.node.level().has(Feature::Level9)
        })
    };
    let is_poll =
        |one: &Submission| one.park.is_none() && one.command.group_read().is_some() && needs_no_receipt(one);
    if batch.is_empty() || !batch.iter().all(is_poll) {
        return false;
    }
    let state = core.lock();
    let now_ms = now_ms(core, &state);
    core.proposals.in_flight().is_idle()
        && batch.iter().all(|one| state.machine.is_empty_poll(now_ms, &one.command))
}

/// Replies to the first `count` polls of `batch`, for which leadership has been confirmed. Returns `false` if some have
/// to be logged after all; they stay in `batch`.
pub(crate) fn reply(core: &Core, batch: &mut Vec<Submission>, count: usize) -> bool {
    let mut state = core.lock();
    let empty = batch[..count].iter().take_while(|one| try_poll(core, &mut state, &one.command)).count();
    drop(state);
    for sender in batch.drain(..empty).filter_map(|one| one.sender) {
        sender.send(Answer::Reply { reply: Reply::NilArray, index: 0 });
    }
    core.proposals.count_replies(empty);
    empty == count
}

/// If `command` finds nothing and needs no log entry, records its consumer's seen time and returns `true`.
fn try_poll(core: &Core, state: &mut State, command: &Command) -> bool {
    let now_ms = now_ms(core, state);
    let is_done = state.machine.is_empty_poll(now_ms, command)
        && !core.holds.stops(command)
        && state.seen.record(command, now_ms);
    if is_done {
        core.metrics.count(state.machine.source_lookups(command.database(), command.inner()));
    }
    is_done
}

fn now_ms(core: &Core, state: &State) -> u64 {
    core.clock.now_ms().max(state.machine.last_stamp_ms())
}
