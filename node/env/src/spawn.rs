use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;

/// A task's body.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A piece of work that may block.
pub type Job = Box<dyn FnOnce() + Send>;

/// Starts work. All of it needs a tokio runtime around the caller, except [`Spawn::writer`].
pub trait Spawn: Send + Sync {
    /// Starts a task. Dropping the handle does not stop it. A panic is logged under `name`.
    fn spawn(&self, name: &'static str, future: BoxFuture<'static, ()>) -> TaskHandle;

    /// Starts a task that keeps a processor busy for long: where there are threads, other tasks do not wait for it.
    /// [`TaskHandle::abort`] may come too late for it.
    fn spawn_busy(&self, name: &'static str, future: BoxFuture<'static, ()>) -> TaskHandle {
        self.spawn(name, future)
    }

    /// Starts a task on a thread and runtime of its own, so that busy tasks cannot delay it. Without threads it is
    /// an ordinary task.
    fn spawn_isolated(&self, name: &'static str, future: BoxFuture<'static, ()>) {
        self.spawn(name, future);
    }

    /// Runs a job that may block, elsewhere if there are threads, otherwise before this returns.
    /// Jobs may run in any order and at the same time.
    fn blocking(&self, name: &'static str, job: Job);

    /// Runs a loop that blocks on the disk: on its own OS thread, or as a task in simulation. `wake` is the one that
    /// the loop's users call; see [`Next`] for when the loop is stepped. The loop may start [`Spawn::blocking`] jobs
    /// if there is a tokio runtime around the caller. It is dropped when it ends, when it
    /// panics, and when the simulated node crashes.
    fn writer(&self, name: &'static str, body: Box<dyn WriterLoop>, wake: Arc<Wake>);
}

impl dyn Spawn {
    /// Starts `work` as a [`Spawn::blocking`] job. The receiver fails if the job panics or the runtime ends.
    pub fn compute<R: Send + 'static>(
        &self,
        name: &'static str,
        work: impl FnOnce() -> R + Send + 'static,
    ) -> oneshot::Receiver<R> {
        let (done, result) = oneshot::channel();
        self.blocking(name, Box::new(move || drop(done.send(work()))));
        result
    }
}

/// A loop that does blocking work in steps, so that whoever runs it decides how to wait between them.
pub trait WriterLoop: Send {
    /// Does the pending work. For the WAL writer, that is to take the queued operations, write and sync them, and run
    /// their callbacks. It may block on the disk, but on nothing else.
    fn step(&mut self) -> Next;
}

/// What the runner of a [`WriterLoop`] does after a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Next {
    /// Step again soon: there may be more to do.
    Again,
    /// Step again when woken, or after this time if one is given.
    Wait(Option<Duration>),
    /// Never step again: drop the loop.
    End,
}

/// Wakes a [`WriterLoop`]. A call while the loop is busy is remembered, several are remembered as one.
#[derive(Default)]
pub struct Wake {
    woken: Mutex<bool>,
    condvar: Condvar,
    notify: Notify,
}

impl Wake {
    /// Creates a `Wake` with no pending wake-up.
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    /// Makes the current or the next wait end. Cheap, and fine to call from anywhere.
    pub fn wake(&self) {
        let mut woken = self.woken.lock();
        if !*woken {
            *woken = true;
            drop(woken);
            self.condvar.notify_one();
            self.notify.notify_one();
        }
    }

    /// Blocks the thread until woken or until the time is over.
    pub fn wait_blocking(&self, timeout: Option<Duration>) {
        let mut woken = self.woken.lock();
        match timeout {
            Some(timeout) => {
                self.condvar.wait_while_for(&mut woken, |woken| !*woken, timeout);
            }
            None => self.condvar.wait_while(&mut woken, |woken| !*woken),
        }
        *woken = false;
    }

    /// Waits until woken or until the time is over, without blocking the thread.
    pub async fn wait(&self, timeout: Option<Duration>) {
        let woken = async {
            loop {
                if std::mem::take(&mut *self.woken.lock()) {
                    return;
                }
                self.notify.notified().await;
            }
        };
        match timeout {
            Some(timeout) => {
                let _ = tokio::time::timeout(timeout, woken).await;
            }
            None => woken.await,
        }
    }
}

/// Most threads that [`in_place`] takes away from tasks at a time.
const IN_PLACE_MAX: usize = 32;

/// Runs work that takes milliseconds inside a task, after moving the thread's other tasks to another thread. That costs
/// a few microseconds. If there is only one thread, as in simulation, or too many tasks are doing this at once, the
/// other tasks wait instead.
pub fn in_place<R>(work: impl FnOnce() -> R) -> R {
    static RUNNING: AtomicUsize = AtomicUsize::new(0);
    struct Turn;
    impl Drop for Turn {
        fn drop(&mut self) {
            RUNNING.fetch_sub(1, Ordering::Relaxed);
        }
    }
    let threads = Handle::try_current().is_ok_and(|on| on.runtime_flavor() == RuntimeFlavor::MultiThread);
    if !threads {
        return work();
    }
    let others = RUNNING.fetch_add(1, Ordering::Relaxed);
    let _turn = Turn;
    if others < IN_PLACE_MAX { tokio::task::block_in_place(work) } else { work() }
}

/// Copying this many bytes takes milliseconds.
pub const LARGE_BYTES: usize = 2 << 20;

/// Does work whose cost grows with `bytes`: directly if they are few, otherwise by [`in_place`].
pub fn in_place_if_large<R>(bytes: usize, work: impl FnOnce() -> R) -> R {
    if bytes < LARGE_BYTES { work() } else { in_place(work) }
}

/// A started task.
#[derive(Debug)]
pub struct TaskHandle(JoinHandle<()>);

impl TaskHandle {
    /// Wraps a tokio task.
    pub fn new(task: JoinHandle<()>) -> Self {
        Self(task)
    }

    /// Ends the task at its next await.
    pub fn abort(&self) {
        self.0.abort();
    }

    /// Whether the task has ended.
    pub fn is_finished(&self) -> bool {
        self.0.is_finished()
    }

    /// Waits for the end of the task; `false` when it panicked or was aborted.
    pub async fn join(self) -> bool {
        self.0.await.is_ok()
    }
}
