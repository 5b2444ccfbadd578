//! Owns a node's background tasks and its shutdown signal.

use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::watch::{Sender, channel};
use weir_cluster::Error;
use weir_env::{BoxFuture, Env, TaskHandle};
use weir_store::GroupId;

/// A failure after which the node cannot continue.
#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum Failure {
    #[error("WAL failure, stopping the node: {0}")]
    Wal(String),
    #[error("{name} (Raft group {}) failed, stopping the node: {reason}", .group.0)]
    Group { name: &'static str, group: GroupId, reason: String },
    /// The node has learned that it was removed, or that its data directory was rolled back.
    #[error("{0}")]
    Fenced(String),
    /// A replica could not be started or deleted.
    #[error(transparent)]
    Replicas(Arc<Error>),
    /// The Sentinel port could not be opened.
    #[error("{0}")]
    SentinelPort(String),
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Error {
        Error::of_stop(failure.to_string())
    }
}

/// Owns the node's background tasks, and signals its shutdown or failure.
pub(super) struct Stop {
    /// Set when the client ports stop accepting connections. The node still talks to its peers until `closing`.
    pub(super) draining: Sender<bool>,
    pub(super) closing: Sender<bool>,
    pub(super) ended: Sender<Option<Result<(), Failure>>>,
    tasks: Mutex<Vec<TaskHandle>>,
}

impl Stop {
    pub(super) fn new() -> Arc<Self> {
        let (closing, ended) = (channel(false).0, channel(None).0);
        Arc::new(Stop { draining: channel(false).0, closing, ended, tasks: Mutex::default() })
    }

    pub(super) fn run(&self, env: &Env, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let boxed: BoxFuture<'static, ()> = Box::pin(task);
        let mut tasks = self.tasks.lock();
        tasks.retain(|task| !task.is_finished());
        tasks.push(env.spawn.spawn(name, boxed));
    }

    /// Aborts all tasks. The future completes once they have dropped what they own.
    pub(super) fn abort_tasks(&self) -> impl Future + use<> {
        let tasks = std::mem::take(&mut *self.tasks.lock());
        tasks.iter().for_each(TaskHandle::abort);
        futures_util::future::join_all(tasks.into_iter().map(TaskHandle::join))
    }

    /// Waits until the node has stopped or failed, and returns which.
    pub(super) async fn end(&self) -> Result<(), Failure> {
        let mut ended = self.ended.subscribe();
        ended.wait_for(Option::is_some).await.ok().and_then(|end| end.clone()).unwrap_or(Ok(()))
    }

    /// Returns a future that completes when the node begins to close.
    pub(super) fn closing(&self) -> impl Future<Output = ()> + Send + 'static {
        let mut closing = self.closing.subscribe();
        async move {
            // If the sender has been dropped, the node is gone, which counts as closing.
            let _ = closing.wait_for(|closing| *closing).await;
        }
    }

    /// Records that the node has failed, unless it has already stopped or failed.
    pub(super) fn fail(&self, failure: Failure) {
        self.ended.send_if_modified(|ended| {
            let first = ended.is_none();
            if first {
                *ended = Some(Err(failure));
            }
            first
        });
    }
}
