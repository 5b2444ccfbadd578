//! The ports, files and tasks that a node must release before another node can start in the same process.

use super::tasks::Stop;
use crate::node::Node;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use weir_cluster::Error;
use weir_cluster::identity::DataDir;
use weir_env::TaskHandle;
use weir_env::time::{sleep, timeout};
use weir_raft::Registry;
use weir_store::Wal;

/// Lets finished replies go out before their connections close.
pub(super) const REPLY_GRACE: Duration = Duration::from_millis(20);
/// The longest wait for a slow disk in [`Resources::release`].
const RELEASE_MAX: Duration = Duration::from_secs(30);

pub(super) struct Resources {
    pub(super) dir: Arc<DataDir>,
    pub(super) stop: Arc<Stop>,
    pub(super) registry: Registry,
    pub(super) wal: Option<Wal>,
    /// The task that serves the peer port. It is never aborted, because it has to close the connections of peers.
    pub(super) peer_server: Mutex<Option<TaskHandle>>,
}

impl Resources {
    pub(super) fn new(dir: DataDir) -> Self {
        Resources {
            dir: Arc::new(dir),
            stop: Stop::new(),
            registry: Registry::new(),
            wal: None,
            peer_server: Mutex::default(),
        }
    }

    /// Closes everything and waits until ports and locks are free. After an error, a start in this process would fail.
    pub(super) async fn release(&self, node: Option<&Node>) -> Result<(), Error> {
        if self.close(node, RELEASE_MAX).await {
            return Ok(());
        }
        Err(Error::Disk(format!(
            "the node cannot restart itself, because its files did not close within {} s; check the disk, and start it again",
            RELEASE_MAX.as_secs()
        )))
    }

    /// Closes connections, groups, the WAL and the directory. Stops waiting for them after `limit`, and then returns `false`.
    pub(super) async fn close(&self, node: Option<&Node>, limit: Duration) -> bool {
        self.stop.draining.send_replace(true);
        self.stop.closing.send_replace(true);
        let peer_server = self.peer_server.lock().take();
        let close = async {
            if let Some(node) = node {
                sleep(REPLY_GRACE).await;
                node.clients.kill_all();
            }
            for group in self.registry.all() {
                group.shutdown().await;
                self.registry.remove(group.id());
            }
            if let Some(wal) = &self.wal {
                let has_failed = wal.failed().borrow().is_some();
                if !has_failed && let Err(error) = wal.close().await {
                    tracing::warn!(%error, "cannot close the WAL cleanly");
                }
                wal.released().await;
            }
            self.stop.abort_tasks().await;
            if let Some(task) = peer_server {
                task.join().await;
            }
        };
        let is_closed = timeout!(limit, close).await.is_ok();
        if !is_closed {
            tracing::warn!("timed out closing the node; acknowledged writes are unaffected");
        }
        drop(self.stop.abort_tasks());
        self.dir.release();
        self.stop.ended.send_modify(|ended| {
            ended.get_or_insert(Ok(()));
        });
        is_closed
    }
}
