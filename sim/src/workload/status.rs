//! Asks for the cluster's status, as an operator's monitoring does.

use std::time::Duration;

use rand::RngExt;
use tokio::time::sleep;
use weir_admin::Status;
use weir_checker::reply::Fate;

use super::{Phase, Stage, Worker};
use crate::invariants::status_is_truthful;

/// Above the numbers of the other clients.
const CLIENT: u32 = 801;
/// A status takes a few seconds if a node is silent.
const TIMEOUT: Duration = Duration::from_secs(7);
const PAUSE: Duration = Duration::from_millis(300);

/// Runs on a host of its own until the simulation ends.
pub(crate) async fn run(stage: Stage) -> turmoil::Result {
    let mut me = Worker::new(&stage, CLIENT);
    (me.client.patience, me.client.recorder) = (TIMEOUT, None);
    loop {
        sleep(PAUSE).await;
        if stage.phase.get() < Phase::Work {
            continue;
        }
        let (address, _) = &stage.nodes[me.client.rng().random_range(0..stage.nodes.len())];
        let began = stage.trace.precise_now();
        let Fate::Done(reply) = me.client.attempt_at(address, &["WEIR", "STATUS"]).await else { continue };
        let status: Status = serde_json::from_slice(reply.bytes().ok_or("the status is not a string")?)?;
        let mut reports = stage.reports.borrow_mut();
        let was_down = |address: &str| {
            let machine = stage.nodes.iter().position(|(known, _)| known == address);
            machine.and_then(|machine| reports.down_since.get(&machine)).is_some_and(|since| *since <= began)
        };
        if let Err(evidence) = status_is_truthful::check_green(&status, was_down) {
            stage.recorder.violation(status_is_truthful::NAME, format!("on {address}, {evidence}"));
        }
        reports.status = Some((began, (!status.healthy).then(|| status_is_truthful::describe(&status))));
    }
}
