//! Refuses the ordered commands that wait in a lane when a write fails. A new leader would otherwise apply a push without
//! the data that was written ahead of it.

use super::stages::Dependence;
use super::{BATCH_COMMANDS_MAX, Item, Usage};
use crate::routing::redirect::{NO_LEADER, NOT_SERVED, Redirect, TOO_MANY_HELD};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use weir_shard::Answer;
use weir_stream::{Refusal, Reply};

/// The reply to a command that had to take effect after a write that has failed.
pub(crate) const BEHIND_FAILED_WRITE: &str =
    "TRYAGAIN not executed, because an earlier write of this connection failed or has an unknown outcome";

/// Accompanies the result of a failed write, and is dropped when the connection takes that result.
pub(crate) struct Failure {
    usage: Arc<Usage>,
    number: u64,
}

impl Failure {
    /// Records a failure if `item` is a write that the cluster could not serve, or whose outcome is unknown. An error that
    /// a single Redis also gives, such as WRONGTYPE, does not stop a pipeline.
    pub(super) fn of(item: &Item, answer: &Answer) -> Option<Failure> {
        let has_failed = match answer {
            Answer::Unknown | Answer::Busy => true,
            Answer::Reply { reply: Reply::Error(Refusal::Text(text)), index: 0 } => {
                let refusals = [NO_LEADER, NOT_SERVED, TOO_MANY_HELD, Redirect::TryAgain];
                refusals.map(|refusal| refusal.to_string()).contains(text)
            }
            _ => false,
        };
        if !has_failed || item.work.is_read() {
            return None;
        }
        let mut failures = item.share.0.failures.lock();
        failures.insert(item.number);
        // A command needs only the last failure before it, and only the rest of its own batch can overtake it.
        if failures.len() > BATCH_COMMANDS_MAX + 1 {
            failures.pop_first();
        }
        Some(Failure { usage: item.share.0.clone(), number: item.number })
    }
}

impl Drop for Failure {
    fn drop(&mut self) {
        self.usage.taken_failure.fetch_max(self.number, Ordering::Relaxed);
    }
}

/// Whether `item` is ordered, and was queued before its connection knew of an earlier write that has failed.
pub(super) fn is_behind(item: &Item) -> bool {
    item.dependence != Dependence::None
        && item
            .share
            .0
            .failures
            .lock()
            .range(..item.number)
            .next_back()
            .is_some_and(|failed| *failed > item.known_failure)
}

/// Removes the commands that are behind a failed write from `items`, and replies to them.
pub(super) fn refuse_behind(items: &mut Vec<Item>) {
    for item in items.extract_if(.., |item| is_behind(item)) {
        item.refuse(BEHIND_FAILED_WRITE);
    }
}
