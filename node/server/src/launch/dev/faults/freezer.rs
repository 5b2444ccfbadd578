//! Freezes one node of the process, as SIGSTOP would.
//!
//! The node's tasks and timers run on two threads, which both block while it is frozen. Disk writes in progress complete.

use parking_lot::{Condvar, Mutex};
use std::sync::Arc;
use tokio::sync::Notify;
use weir_env::{BoxFuture, Job, Spawn, TaskHandle, Wake, WriterLoop};

#[derive(Default)]
pub(super) struct Freezer {
    is_frozen: Mutex<bool>,
    frozen: Notify,
    thawed: Condvar,
}

impl Freezer {
    pub(super) fn is_frozen(&self) -> bool {
        *self.is_frozen.lock()
    }

    pub(super) fn set_frozen(&self, is_frozen: bool) {
        *self.is_frozen.lock() = is_frozen;
        self.frozen.notify_waiters();
        self.thawed.notify_all();
    }

    /// Blocks the thread that polls it whenever the node is frozen. It never returns.
    pub(super) async fn hold_thread(self: Arc<Self>) {
        loop {
            let frozen = self.frozen.notified();
            self.thawed.wait_while(&mut self.is_frozen.lock(), |is_frozen| *is_frozen);
            frozen.await;
        }
    }
}

/// Also freezes the tasks that have a thread of their own.
pub(super) struct FreezableSpawn {
    pub(super) inner: Arc<dyn Spawn>,
    pub(super) freezer: Arc<Freezer>,
}

impl Spawn for FreezableSpawn {
    fn spawn(&self, name: &'static str, future: BoxFuture<'static, ()>) -> TaskHandle {
        self.inner.spawn(name, future)
    }

    fn spawn_busy(&self, name: &'static str, future: BoxFuture<'static, ()>) -> TaskHandle {
        self.inner.spawn_busy(name, future)
    }

    fn spawn_isolated(&self, name: &'static str, future: BoxFuture<'static, ()>) {
        let hold = Box::pin(self.freezer.clone().hold_thread());
        self.inner
            .spawn_isolated(name, Box::pin(async { drop(futures_util::future::select(hold, future).await) }));
    }

    fn blocking(&self, name: &'static str, job: Job) {
        self.inner.blocking(name, job);
    }

    fn writer(&self, name: &'static str, body: Box<dyn WriterLoop>, wake: Arc<Wake>) {
        self.inner.writer(name, body, wake);
    }
}
