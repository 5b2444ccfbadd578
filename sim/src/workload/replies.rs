//! Handles the outcome of a request for the workloads that keep a history of their own.

use std::time::Duration;

use tokio::time::sleep;
use weir_checker::reply::{Fate, is_passing};
use weir_resp::{ErrorKind, Value};

use super::Worker;

pub(super) const RETRY_AFTER: Duration = Duration::from_millis(40);

/// Returns the reply, or waits a little if there is none.
pub(super) async fn conclude(me: &Worker, request: &str, fate: Fate) -> Option<Value> {
    me.stage.recorder.count_call();
    match fate {
        Fate::Done(reply) => return Some(reply),
        Fate::Refused(error) if !is_passing(&error) && ErrorKind::of(&error) != ErrorKind::NeedsUpgrade => {
            unexpected(me, request, &error)
        }
        _ => me.stage.trace.line(&me.name, format_args!("{request} > {fate:?}")),
    }
    sleep(RETRY_AFTER).await;
    None
}

pub(super) fn unexpected(me: &Worker, request: &str, reply: &dyn std::fmt::Debug) {
    me.stage.recorder.violation("errors_are_expected", format!("{request} replied {reply:?}"));
}
