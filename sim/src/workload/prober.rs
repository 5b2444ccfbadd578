//! Writes and reads one stream in turn, retrying each request until it succeeds. The liveness monitor bounds the wait.

use std::time::Duration;

use tokio::time::sleep;
use weir_checker::history::Outcome;

use super::{Worker, words};
use crate::invariants::time_follows_clocks::Sample;

const RETRY_PAUSE: Duration = Duration::from_millis(50);

pub(super) async fn run(mut me: Worker, key: usize) {
    me.client.never_stray();
    me.client.patience = Duration::from_secs(1) + me.stage.write_time;
    let name = me.stage.keys[key].clone();
    while me.again().await {
        let started = me.begin_request(format!("{name}: XADD"));
        let id = loop {
            match me.add(key).await {
                Some((_, Outcome::Added(id))) => break id,
                _ => sleep(RETRY_PAUSE).await,
            }
        };
        let ended = me.begin_request(format!("{name}: XLEN"));
        me.stage.reports.borrow_mut().ids.push(Sample { started, ended, id_ms: id.ms });
        if let Err(error) = me.client.insist(&name, &words(&["XLEN", &name])).await {
            me.stage.recorder.violation("errors_are_expected", format!("XLEN: {error}"));
        }
        me.end_request();
    }
}

impl Worker {
    /// Reports that this client now waits for `request` to succeed. Returns the current time.
    pub(super) fn begin_request(&self, request: String) -> Duration {
        let now = self.stage.trace.precise_now();
        self.stage.reports.borrow_mut().waiting.insert(self.number, (request, now));
        now
    }

    pub(super) fn end_request(&self) {
        self.stage.reports.borrow_mut().waiting.remove(&self.number);
    }
}
