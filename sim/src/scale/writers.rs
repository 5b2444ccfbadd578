//! The clients of a run: one writer per shard, and an operator who changes the cluster map.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use tokio::{task::spawn_local, time::sleep};
use weir_checker::reply::{Fate, parse_moved};
use weir_resp::Value;

use crate::{
    invariants::{Evidence, evidence},
    workload::client::Client,
    world::net::Grid,
};

/// Pause between a reply and the writer's next append.
const WRITE_PAUSE: Duration = Duration::from_millis(20);
/// Short, so that a gap shows how long the cluster takes rather than how long the client waits.
const REPLY_TIMEOUT: Duration = Duration::from_millis(100);
const POLL: Duration = Duration::from_millis(1);

/// What the clients should do.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Order {
    #[default]
    Rest,
    /// Create one user. The operator then resets the order.
    ChangeMap,
    Write,
    /// Read the length of each stream, once.
    Count,
}

/// What happened to one shard's stream.
#[derive(Default)]
pub(super) struct Stream {
    pub(super) key: String,
    /// When each append was acknowledged.
    pub(super) acknowledged: RefCell<Vec<Duration>>,
    /// Appends that may or may not have been applied.
    pub(super) unknown: Cell<usize>,
    pub(super) length: Cell<Option<usize>>,
}

/// The state that the clients share with the run.
pub(super) struct Writers {
    pub(super) order: Cell<Order>,
    /// By shard.
    pub(super) streams: Vec<Stream>,
}

impl Writers {
    pub(super) fn new(keys: impl IntoIterator<Item = String>) -> Rc<Self> {
        let streams = keys.into_iter().map(|key| Stream { key, ..Stream::default() }).collect();
        Rc::new(Self { order: Cell::default(), streams })
    }

    /// Runs all clients on the current host.
    pub(super) async fn run(self: Rc<Self>, nodes: Vec<String>, grid: Grid, seed: u64) -> turmoil::Result {
        let client = |number: usize| {
            let mut client = Client::new(nodes.clone(), grid.clone(), seed.wrapping_add(number as u64));
            client.never_stray();
            client.avoid_silent_nodes();
            client.patience = REPLY_TIMEOUT;
            client
        };
        for shard in 0..self.streams.len() {
            spawn_local(self.clone().write(client(shard), shard));
        }
        let mut operator = client(self.streams.len());
        for number in 0_u32.. {
            while self.order.get() != Order::ChangeMap {
                sleep(POLL).await;
            }
            let user = format!("user{number}");
            match operator.attempt_at(&nodes[0], &["ACL", "SETUSER", &user]).await {
                Fate::Done(_) => self.order.set(Order::Rest),
                other => return Err(evidence!("ACL SETUSER failed: {other:?}").into()),
            }
        }
        Ok(())
    }

    async fn write(self: Rc<Self>, mut client: Client, shard: usize) {
        let stream = &self.streams[shard];
        let key = stream.key.as_str();
        // Spreads the writers over one pause.
        sleep(WRITE_PAUSE.mul_f64(shard as f64 / self.streams.len() as f64)).await;
        loop {
            match self.order.get() {
                Order::Write => match client.attempt(key, &["XADD", key, "*", "a", "1"]).await {
                    Fate::Done(_) => {
                        stream.acknowledged.borrow_mut().push(turmoil::sim_elapsed().unwrap_or_default());
                    }
                    Fate::Refused(error) if parse_moved(&error).is_some() => continue,
                    Fate::Unknown(_) => stream.unknown.set(stream.unknown.get() + 1),
                    Fate::Refused(_) | Fate::Unreachable => {}
                },
                Order::Count => {
                    if let Fate::Done(Value::Int(length)) = client.attempt(key, &["XLEN", key]).await {
                        return stream.length.set(usize::try_from(length).ok());
                    }
                }
                Order::Rest | Order::ChangeMap => {}
            }
            sleep(WRITE_PAUSE).await;
        }
    }
}

impl Stream {
    /// The longest time without an acknowledged append that overlaps `from..until`.
    pub(super) fn longest_gap(&self, from: Duration, until: Duration) -> Duration {
        let times = self.acknowledged.borrow();
        let mut previous = times.iter().copied().rfind(|at| *at <= from).unwrap_or(from);
        let inside = times.iter().copied().filter(|at| from < *at && *at < until);
        inside.chain([until]).map(|at| at - std::mem::replace(&mut previous, at)).max().unwrap_or_default()
    }

    pub(super) fn acknowledged_since(&self, time: Duration) -> bool {
        self.acknowledged.borrow().last().is_some_and(|at| *at >= time)
    }

    /// Checks that the stream has every acknowledged append, and no more than were sent.
    pub(super) fn check_length(&self) -> Result<(), Evidence> {
        let (acknowledged, unknown) = (self.acknowledged.borrow().len(), self.unknown.get());
        match self.length.get() {
            Some(length) if (acknowledged..=acknowledged + unknown).contains(&length) => Ok(()),
            length => Err(evidence!(
                "stream {} has length {length:?} after {acknowledged} acknowledged and {unknown} unknown appends",
                self.key
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stream(acknowledged_ms: &[u64]) -> Stream {
        let times = acknowledged_ms.iter().copied().map(Duration::from_millis).collect();
        Stream { acknowledged: RefCell::new(times), ..Stream::default() }
    }

    #[test]
    fn a_gap_starts_at_the_last_reply_before_the_fault_and_can_last_to_the_end() {
        let gap = |times: &[u64]| {
            stream(times).longest_gap(Duration::from_millis(1000), Duration::from_millis(2000)).as_millis()
        };
        assert_eq!(gap(&[0, 990, 1600, 1990]), 610);
        assert_eq!(gap(&[990, 1010, 9000]), 990);
    }

    #[test]
    fn a_lost_or_invented_entry_is_a_violation() {
        let stream = stream(&[1, 2]);
        stream.unknown.set(1);
        let passes = [1, 2, 3, 4].map(|length| {
            stream.length.set(Some(length));
            stream.check_length().is_ok()
        });
        assert_eq!(passes, [false, true, true, false]);
    }
}
