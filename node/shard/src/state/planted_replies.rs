//! Planted bugs that acknowledge a write which is not committed.
//!
//! These hooks need [`Core`], so they cannot be in [`crate::planted`], which the lowest modules import.

use crate::request::{Answer, Waiting};
use crate::state::Core;
use weir_env::planted::{Bug, planted};
use weir_raft::{Fate, Nonce};
use weir_stream::{Batch, Reply};

/// With the bug, replies to the clients of `batch` with its predicted results before it is even proposed.
#[inline]
pub(crate) fn reply_before_commit(core: &Core, batch: &Batch, waiting: &mut [Waiting]) {
    if planted(Bug::ReplyBeforeCommit) {
        send_predicted_replies(core, batch, waiting);
    }
}

/// With the bug, replies to the clients of a rejected proposal as if it had been applied.
#[inline]
pub(crate) fn acknowledge_rejected(core: &Core, nonce: Nonce, fate: Fate) {
    if !planted(Bug::DoneThoughOverwritten) || fate != Fate::NotDone {
        return;
    }
    let proposal = core.proposals.in_flight().take(nonce);
    if let Some(mut proposal) = proposal {
        send_predicted_replies(core, &proposal.batch, &mut proposal.waiting);
    }
}

fn send_predicted_replies(core: &Core, batch: &Batch, waiting: &mut [Waiting]) {
    let mut predicted = core.lock().machine.clone();
    for (command, client) in batch.commands.iter().zip(waiting) {
        let reply = predicted.apply(batch.stamp, command, true).reply;
        if !matches!(reply, Reply::NilArray)
            && let Some(sender) = client.sender.take()
        {
            sender.send(Answer::Reply { reply, index: 0 });
        }
    }
}
