//! Handles the outcome of a request for the workloads that keep a history of their own.

use std::time::Duration;

use tokio::time::sleep;
use weir_checker::reply::{Fate, is_passing};
use weir_resp::{ErrorKind, Value};
use weir_stream::Shortage;

use super::Worker;
use crate::invariants::neighbors_are_spared;

pub(super) const RETRY_AFTER: Duration = Duration::from_millis(40);

/// Returns the reply, or waits a little if there is none.
pub(super) async fn conclude(me: &Worker, request: &str, fate: Fate) -> Option<Value> {
    me.stage.recorder.count_call();
    match fate {
        Fate::Done(reply) => return Some(reply),
        Fate::Refused(error) if lacks_room(me, request, &error) => {}
        Fate::Refused(error) if !is_passing(&error) && ErrorKind::of(&error) != ErrorKind::NeedsUpgrade => {
            unexpected(me, request, &error)
        }
        _ => me.stage.trace.line(&me.name, format_args!("{request} > {fate:?}")),
    }
    sleep(RETRY_AFTER).await;
    None
}

/// Whether a command got `OOM`, alone or as part of a transaction.
pub(super) fn is_out_of_room(error: &str) -> bool {
    ErrorKind::of_cause(error) == ErrorKind::OutOfMemory
}

/// Whether `error` is an `OOM` during a bad day. Reports it if the day does not fill the nodes.
pub(super) fn lacks_room(me: &Worker, request: &str, error: &str) -> bool {
    if me.stage.crowd.bad_day.is_none() || !is_out_of_room(error) {
        return false;
    }
    me.stage.trace.line(&me.name, format_args!("{request} > -{error}"));
    // All groups share the room for replayed entries, and the error tells the client to repeat its command.
    let may_be_refused = me.stage.crowd.fills_nodes() || error.starts_with(Shortage::Replays.text());
    if let Err(evidence) = neighbors_are_spared::check_refusal(request, error, !may_be_refused) {
        me.stage.recorder.violation(neighbors_are_spared::NAME, evidence);
    }
    true
}

pub(super) fn unexpected(me: &Worker, request: &str, reply: &dyn std::fmt::Debug) {
    me.stage.recorder.violation("errors_are_expected", format!("{request} replied {reply:?}"));
}
