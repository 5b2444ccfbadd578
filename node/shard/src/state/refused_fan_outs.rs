//! The groups whose fan-outs this replica has recently refused for lack of memory.

use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use tokio::sync::Notify;
use weir_env::time::{Duration, Instant, timeout};
use weir_stream::{Command, Database, Key, Shortage};

/// Workers repeat a refused fan-out at least every minute.
const KEPT: Duration = Duration::from_secs(150);
const GROUPS_MAX: usize = 1024;
/// The longest wait, after which the task notices that its shard has stopped.
const WAIT_MAX: Duration = Duration::from_secs(1);

type Group = (Database, Key, Bytes);

#[derive(Default)]
pub(crate) struct RefusedFanOuts {
    groups: Mutex<BTreeMap<Group, Instant>>,
    added: Notify,
    /// When one was last refused because job records fill their share.
    for_records_at: Mutex<Option<Instant>>,
}

impl RefusedFanOuts {
    /// Records a refused command, if it is a fan-out.
    pub(crate) fn note(&self, command: &Command, shortage: Shortage) {
        let Some((database, key, name)) = command.fan_out_group() else { return };
        if shortage == Shortage::JobIds {
            *self.for_records_at.lock() = Some(Instant::now());
        }
        // Copies, so that the map does not keep the buffer of a request alive.
        let group = (database, Key::copy_from_slice(&key), Bytes::copy_from_slice(&name));
        let mut groups = self.groups.lock();
        if (groups.len() < GROUPS_MAX || groups.contains_key(&group))
            && groups.insert(group, Instant::now()).is_none()
        {
            self.added.notify_one();
        }
    }

    /// Whether one was recently refused because job records fill their share of the memory.
    pub(crate) fn wait_for_records(&self) -> bool {
        self.for_records_at.lock().is_some_and(|at| at.elapsed() < KEPT)
    }

    /// The groups, in order.
    pub(crate) fn recent(&self) -> Vec<Group> {
        let mut groups = self.groups.lock();
        groups.retain(|_, at| at.elapsed() < KEPT);
        groups.keys().cloned().collect()
    }

    /// Returns soon after a group was added, and in any case after a second.
    pub(crate) async fn wait(&self) {
        let _ = timeout!(WAIT_MAX, self.added.notified()).await;
    }
}
