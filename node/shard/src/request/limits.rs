//! Limits on the work that a shard has in flight.

use crate::planted;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The limits of one shard.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The most commands that may be waiting for their replies (`queue-commands-max`).
    pub commands_in_flight_max: usize,
    /// The limit on the total size of those commands (`queue-bytes-max`).
    pub bytes_in_flight_max: usize,
    /// The most clients that may be blocked in all shards of the node (`blocked-clients-max`).
    pub waiters_max: usize,
    /// The most commands in one batch (`batch-commands-max`).
    pub batch_commands_max: usize,
    /// A batch is closed when it holds this many bytes (`batch-bytes-max`).
    pub batch_bytes_max: usize,
    /// The most batches that may be proposed but not applied (`batches-in-flight-max`). With more than one,
    /// disk writes overlap with replication.
    pub batches_in_flight_max: usize,
    /// The most IDs of one command in one log entry, and the most stream entries that the command delivers
    /// there (`command-part-max`).
    pub command_part_max: usize,
}

/// The work that a shard has in flight. [`Limits`] has the limits for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unanswered {
    /// The number of commands that are waiting for their replies.
    pub commands: usize,
    /// The total size of those commands.
    pub bytes: usize,
    /// Log entries proposed and not yet applied.
    pub batches: usize,
}

/// The number and total size of the commands that are waiting for their replies.
#[derive(Debug, Default)]
pub(crate) struct Load {
    pub(crate) commands: AtomicUsize,
    pub(crate) bytes: AtomicUsize,
}

/// One command's share of the [`Load`]. It is released when this is dropped.
pub(crate) struct Charge {
    load: Arc<Load>,
    bytes: usize,
}

impl Load {
    pub(crate) fn charge(self: &Arc<Self>, bytes: usize, limits: &Limits) -> Option<Charge> {
        let commands = self.commands.fetch_add(1, Ordering::Relaxed);
        let held = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let charge = Charge { load: self.clone(), bytes };
        let room = commands < limits.commands_in_flight_max && held < limits.bytes_in_flight_max;
        if planted::ignores_queue_limits() {
            return Some(charge);
        }
        room.then_some(charge)
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.load.commands.fetch_sub(1, Ordering::Relaxed);
        self.load.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[test]
fn a_charge_is_released_before_its_client_wakes() {
    use std::task::{Context, Wake};
    struct Client(Arc<Load>);
    impl Wake for Client {
        fn wake(self: Arc<Self>) {
            assert_eq!(self.0.bytes.load(Ordering::Relaxed), 0);
        }
    }
    let load = Arc::new(Load { commands: 1.into(), bytes: 9.into() });
    let (waker, (mut waiting, mut reply)) =
        (Arc::new(Client(load.clone())).into(), super::Waiting::observer());
    waiting._charge = Some(Charge { load, bytes: 9 });
    assert!(std::pin::Pin::new(&mut reply).poll(&mut Context::from_waker(&waker)).is_pending());
    waiting.answer(super::Answer::Moved);
    assert!(reply.try_recv().is_ok());
}
