//! What all relays share: it turns the schedule's choices into faults, and records them.

use super::cluster::{Cluster, Outage};
use super::jobs::Jobs;
use super::ledger::{Ledger, short};
use super::requests::{Acknowledgement, Operation};
use super::schedule::{Fault, Point, Schedule};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;
use weir_env::time::Instant;
use weir_resp::Value;
use weir_stream::Database;

/// The most streams that are remembered as reclaimed.
const RECLAIMED_MAX: usize = 10_000;
/// The most operations whose retries are awaited. At that number, the earlier ones are forgotten.
const RETRIES_MAX: usize = 100_000;

/// What a relay does with the replies from a fault on.
pub(super) enum Withhold {
    /// It delivers them after this time.
    Delay(Duration),
    /// It closes the connection, at the latest after this time.
    Lose(Duration),
}

pub(super) struct Injector {
    pub(super) cluster: Arc<Cluster>,
    pub(super) schedule: Mutex<Schedule>,
    pub(super) ledger: Mutex<Ledger>,
    /// The streams whose pending entries somebody claims, or that have a policy.
    reclaimed: Mutex<BTreeSet<Bytes>>,
    /// The digests of the operations that have lost their reply. Their retries meet no fault.
    retries: Mutex<BTreeSet<u64>>,
}

impl Injector {
    pub(super) fn new(cluster: Arc<Cluster>, schedule: Schedule, ledger: Ledger) -> Injector {
        Injector {
            cluster,
            schedule: schedule.into(),
            ledger: ledger.into(),
            reclaimed: Mutex::default(),
            retries: Mutex::default(),
        }
    }

    pub(super) fn note_reclaimed(&self, key: &[u8]) {
        let mut reclaimed = self.reclaimed.lock();
        if reclaimed.len() < RECLAIMED_MAX && !reclaimed.contains(key) {
            reclaimed.insert(Bytes::copy_from_slice(key));
        }
    }

    /// Records that the client has not got the result of `operation`.
    pub(super) fn note_unanswered(&self, operation: Operation, reply: Option<Value>) {
        let mut retries = self.retries.lock();
        if retries.len() >= RETRIES_MAX {
            retries.clear();
        }
        retries.insert(digest(&operation));
        if reply.is_some() {
            self.schedule.lock().note_interrupted(operation.name());
        }
        self.ledger.lock().note_unanswered(operation, reply);
    }

    /// Returns the fault that an acknowledgement meets before it is sent, if any.
    pub(super) fn before(&self, acknowledgement: &Acknowledgement) -> Option<(Fault, Duration)> {
        let (point, now) = (Point::Acknowledgement(acknowledgement.name), Instant::now());
        let mut schedule = self.schedule.lock();
        let chosen =
            schedule.first_job(point, &acknowledgement.stream_use, now).or_else(|| schedule.next(point, now));
        // Without a receipt, only a claim or a policy can take a job from its consumer.
        let can_be_taken =
            || acknowledgement.has_receipts() || self.reclaimed.lock().contains(&acknowledgement.key);
        chosen.filter(|(fault, _)| *fault != Fault::RepeatedDelivery || can_be_taken())
    }

    /// May start a fault after `operation` has taken effect, and before `node` has delivered its reply.
    pub(super) fn after(&self, operation: &Operation, node: usize) -> Option<Withhold> {
        let (fault, duration) = self.choose_after(operation)?;
        let (key, seconds) = (&operation.writes[0].key, duration.as_secs_f64());
        let command = format!("{} on {}", operation.name().to_uppercase().replace('|', " "), short(key));
        let (detail, withhold) = match fault {
            Fault::Failover | Fault::FrozenNode => {
                let (outage, state, withhold) = match fault {
                    Fault::Failover => (Outage::Crash, "down", Withhold::Lose(duration)),
                    _ => (Outage::Freeze, "frozen", Withhold::Delay(duration)),
                };
                let Some(leader) = self.cluster.strike(outage, duration, node, (operation.database, key))
                else {
                    // A short test should meet both kinds.
                    if !self.ledger.lock().counts.contains_key(&fault) {
                        self.schedule.lock().postpone(fault, duration);
                    }
                    return None;
                };
                let name = self.cluster.name(leader);
                (
                    format!("the leader {name} is {state} for {seconds:.1} s after {command}"),
                    (leader == node).then_some(withhold),
                )
            }
            Fault::LateReply => {
                (format!("the reply to {command} takes {seconds:.1} s"), Some(Withhold::Delay(duration)))
            }
            _ => {
                (format!("{command} takes effect, and the connection breaks"), Some(Withhold::Lose(duration)))
            }
        };
        self.ledger.lock().note_fault(fault, detail);
        withhold
    }

    fn choose_after(&self, operation: &Operation) -> Option<(Fault, Duration)> {
        let (point, now) = (Point::Reply(operation.name()), Instant::now());
        let is_retry = self.retries.lock().remove(&digest(operation));
        let mut schedule = self.schedule.lock();
        schedule.note_succeeded(operation.name());
        if let Some(stream) = operation.stream_use()
            && let Some(chosen) = schedule.first_job(point, &stream, now)
        {
            schedule.note_struck(stream);
            // Its reply has already been lost together with another.
            return (!is_retry).then_some(chosen);
        }
        if is_retry { None } else { schedule.next(point, now) }
    }

    /// Records that one database or all have been flushed, and had these jobs.
    pub(super) fn note_flush(&self, database: Option<Database>, jobs: Jobs) {
        self.retries.lock().clear();
        self.schedule.lock().note_flush(database);
        self.ledger.lock().note_flush(database, jobs);
    }
}

fn digest(operation: &Operation) -> u64 {
    let mut hasher = DefaultHasher::new();
    operation.hash(&mut hasher);
    hasher.finish()
}
