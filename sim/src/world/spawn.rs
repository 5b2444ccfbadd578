//! Tasks and randomness of a simulated node. There are no threads, and the simulated disk never blocks. A job that
//! may block runs in one step, possibly after a delay. The log writer's loop is a task that takes its time before each step.

use std::{
    future::Future,
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll, Waker, ready},
};

use futures_util::FutureExt;
use rand::{Rng, RngExt, SeedableRng, rngs::StdRng};
use weir_env::{BoxFuture, Job, Next, Spawn, TaskHandle, Wake, WriterLoop, time};

use crate::world::{
    disk::{SimDisk, medium::lock},
    quantiles::Quantiles,
};

const HUNG_DISK_POLL: time::Duration = time::Duration::from_millis(20);
/// The callers of these jobs block their thread until the job is done, so they must run at once.
const AWAITED_JOBS: [&str; 3] = ["wal-drop", "wal-spares", "stream scan"];

/// The seeded random source of one node. Clones draw from one sequence.
#[derive(Clone)]
pub(crate) struct SimRng(Arc<Mutex<StdRng>>);

impl SimRng {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(StdRng::seed_from_u64(seed))))
    }

    fn below(&self, end: u64) -> u64 {
        lock(&self.0).random_range(0..end.max(1))
    }

    fn draw_ms(&self, times: &Quantiles) -> u64 {
        times.draw_ms(&mut *lock(&self.0))
    }
}

impl weir_env::Rng for SimRng {
    fn fill(&self, out: &mut [u8]) {
        lock(&self.0).fill_bytes(out);
    }
}

/// What the world may change about a running node: shared by the node's tasks and the world.
#[derive(Clone, Default)]
pub(crate) struct Controls(Arc<Mutex<Held>>);

#[derive(Default)]
struct Held {
    frozen: bool,
    /// Tasks that wanted to run meanwhile.
    waiting: Vec<Waker>,
    /// After the last pause, some of them wait up to this long for a thread.
    resume_ms_max: u64,
    /// Upper bound of the time before a step of the log writer, in milliseconds.
    disk_delay_ms_max: u64,
    /// Upper bound of the time before a blocking job, in milliseconds.
    job_delay_ms_max: u64,
    /// How long a step of the log writer takes, instead of that.
    sync_times: Option<Quantiles>,
    /// If not 0, every sync of the log writer takes this long; overrides both of the above.
    sync_ms: u64,
    /// Most steps of the log writer do not sync, so `sync_times` applies only after those that do.
    defers_syncs: bool,
    /// The log writer takes no step.
    is_disk_hung: bool,
}

impl Controls {
    /// Pauses all tasks of the node, as SIGSTOP does. Tasks that libraries have spawned keep running, but get no
    /// messages.
    pub(crate) fn freeze(&self) {
        lock(&self.0).frozen = true;
    }

    /// Lets the node's tasks go on. Half of those that wanted to run meanwhile first wait up to `resume_ms_max`: after
    /// SIGCONT, nothing makes an expired timer run before a request that has just arrived.
    pub(crate) fn thaw(&self, resume_ms_max: u64) {
        let waiting = {
            let mut held = lock(&self.0);
            (held.frozen, held.resume_ms_max) = (false, resume_ms_max);
            std::mem::take(&mut held.waiting)
        };
        for task in waiting {
            task.wake();
        }
    }

    pub(crate) fn is_frozen(&self) -> bool {
        lock(&self.0).frozen
    }

    pub(crate) fn set_disk_delay(&self, ms_max: u64) {
        lock(&self.0).disk_delay_ms_max = ms_max;
    }

    pub(crate) fn set_job_delay(&self, ms_max: u64) {
        lock(&self.0).job_delay_ms_max = ms_max;
    }

    pub(crate) fn set_sync_ms(&self, ms: u64) {
        lock(&self.0).sync_ms = ms;
    }

    pub(crate) fn set_disk_hung(&self, is_hung: bool) {
        lock(&self.0).is_disk_hung = is_hung;
    }

    pub(crate) fn sync_ms(&self) -> u64 {
        lock(&self.0).sync_ms
    }

    /// For durability `everysec` and `os`: a write that is not synced takes no disk time.
    pub(crate) fn defer_syncs(&self) {
        lock(&self.0).defers_syncs = true;
    }

    /// The sync times, if syncs are deferred.
    fn deferred_sync_times(&self) -> Option<Quantiles> {
        let held = lock(&self.0);
        held.sync_times.as_ref().filter(|_| held.defers_syncs).cloned()
    }

    /// Lets a step of the log writer take as long as a sync does on a certain disk.
    pub(crate) fn set_sync_times(&self, times: Quantiles) {
        lock(&self.0).sync_times = Some(times);
    }
}

/// A task that can be paused.
struct Freezable<F> {
    inner: F,
    controls: Controls,
    rng: SimRng,
    was_frozen: bool,
    resuming: Option<Pin<Box<time::Sleep>>>,
}

impl<F: Future<Output = ()> + Unpin> Future for Freezable<F> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = &mut *self;
        {
            let mut held = lock(&this.controls.0);
            if held.frozen {
                held.waiting.push(cx.waker().clone());
                this.was_frozen = true;
                return Poll::Pending;
            }
            if std::mem::take(&mut this.was_frozen) && held.resume_ms_max > 0 && this.rng.below(2) == 0 {
                let delay = time::Duration::from_millis(this.rng.below(held.resume_ms_max + 1));
                this.resuming = Some(Box::pin(time::sleep(delay)));
            }
        }
        if let Some(resuming) = &mut this.resuming {
            ready!(resuming.as_mut().poll(cx));
            this.resuming = None;
        }
        Pin::new(&mut this.inner).poll(cx)
    }
}

/// Starts work on the simulated node's runtime.
pub(crate) struct SimSpawn {
    pub(crate) rng: SimRng,
    pub(crate) controls: Controls,
    pub(crate) disk: SimDisk,
}

/// Waits until the log writer's next step on a disk whose syncs take `sync`.
///
/// A step cannot be suspended between taking its queue and completing it. Work therefore waits one sync before its
/// step, and the disk stays busy for another after a step that synced. A write takes one sync when the writer is idle.
/// When it is busy, a write takes up to two, but unlike on a real disk it may also take less than one.
async fn wait_for_slow_disk(next: Next, synced: bool, sync: time::Duration, wake: &Wake) {
    if synced {
        time::sleep(sync).await;
    }
    match next {
        Next::Wait(Some(limit)) => {
            if time::timeout(limit, wake.wait(None)).await.is_err() {
                return;
            }
        }
        Next::Wait(None) => wake.wait(None).await,
        Next::Again | Next::End => {}
    }
    time::sleep(sync).await;
    // Work that arrived meanwhile is part of this step.
    let _ = wake.wait(None).now_or_never();
}

impl Spawn for SimSpawn {
    fn spawn(&self, _name: &'static str, future: BoxFuture<'static, ()>) -> TaskHandle {
        let (controls, rng) = (self.controls.clone(), self.rng.clone());
        TaskHandle::new(tokio::spawn(Freezable {
            inner: future,
            controls,
            rng,
            was_frozen: false,
            resuming: None,
        }))
    }

    fn blocking(&self, name: &'static str, job: Job) {
        let delay_ms_max = lock(&self.controls.0).job_delay_ms_max;
        if delay_ms_max == 0 || AWAITED_JOBS.contains(&name) {
            return job();
        }
        let delay = time::sleep(time::Duration::from_millis(self.rng.below(delay_ms_max + 1)));
        self.spawn(name, Box::pin(delay.map(|()| job())));
    }

    fn writer(&self, name: &'static str, mut body: Box<dyn WriterLoop>, wake: Arc<Wake>) {
        let (rng, controls, disk) = (self.rng.clone(), self.controls.clone(), self.disk.clone());
        let steps = async move {
            loop {
                while lock(&controls.0).is_disk_hung {
                    time::sleep(HUNG_DISK_POLL).await;
                }
                let syncs = disk.stats().syncs;
                let next = body.step();
                let sync = time::Duration::from_millis(controls.sync_ms());
                if !sync.is_zero() && next != Next::End {
                    wait_for_slow_disk(next, disk.stats().syncs > syncs, sync, &wake).await;
                    continue;
                }
                let deferred = controls.deferred_sync_times();
                if let Some(times) = deferred.as_ref().filter(|_| disk.stats().syncs > syncs) {
                    time::sleep(time::Duration::from_millis(rng.draw_ms(times))).await;
                }
                match next {
                    Next::Again => tokio::task::yield_now().await,
                    Next::Wait(timeout) => wake.wait(timeout).await,
                    Next::End => return,
                }
                if deferred.is_some() {
                    continue;
                }
                let (delay_ms, measured) = {
                    let held = lock(&controls.0);
                    match &held.sync_times {
                        Some(times) => (rng.draw_ms(times), true),
                        None => (rng.below(held.disk_delay_ms_max + 1), false),
                    }
                };
                if delay_ms > 0 {
                    time::sleep(time::Duration::from_millis(delay_ms)).await;
                }
                if measured {
                    // What came meanwhile goes with this step: a step without work would take as long as a sync.
                    let _ = wake.wait(None).now_or_never();
                }
            }
        };
        self.spawn(name, Box::pin(steps));
    }
}
