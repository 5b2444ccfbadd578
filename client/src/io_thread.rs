//! The thread on which a client's workers read, renew and acknowledge entries, and its topic members send heartbeats.
//!
//! It has its own runtime and connections, so a handler that blocks the application's runtime costs no lease. It starts
//! with the first worker or member, and exits after the last one.

use crate::router::Router;
use futures_util::FutureExt;
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use weir_env::BoxFuture;
use weir_env::time::{Duration, sleep};

const EXIT_POLL: Duration = Duration::from_millis(100);

/// Builds a task from the thread's own router.
type Task = Box<dyn FnOnce(Arc<Router>) -> BoxFuture<'static, ()> + Send>;

/// A handle to the thread, whether or not it is running. Clones share the thread.
#[derive(Clone, Default)]
pub(crate) struct IoThread(Arc<Mutex<Weak<mpsc::UnboundedSender<Task>>>>);

impl IoThread {
    /// Runs `work` on the thread, with a copy of `router`. Returns `None` if it panics.
    ///
    /// Dropping the future cancels the work, so it does not outlive the caller's runtime.
    pub(crate) fn run<T, F>(&self, router: Arc<Router>, work: F) -> BoxFuture<'static, Option<T>>
    where
        T: Send + 'static,
        F: FnOnce(Arc<Router>) -> BoxFuture<'static, T> + Send + 'static,
    {
        // A simulated network or clock belongs to one runtime.
        if router.options.custom_env {
            return Box::pin(work(router).map(Some));
        }
        let (mut done, result) = oneshot::channel::<T>();
        let task: Task = Box::new(move |router: Arc<Router>| -> BoxFuture<'static, ()> {
            let work = work(router);
            Box::pin(async move {
                let output = tokio::select! {
                    biased;
                    () = done.closed() => return,
                    output = work => output,
                };
                let _ = done.send(output);
            })
        });
        let tasks = self.start(&router);
        let _ = tasks.send(task);
        Box::pin(async move {
            let _keeps_thread = tasks;
            result.await.ok()
        })
    }

    /// Starts the thread unless it is running. It runs for as long as a returned sender exists.
    fn start(&self, router: &Router) -> Arc<mpsc::UnboundedSender<Task>> {
        let mut current = self.0.lock();
        if let Some(tasks) = current.upgrade() {
            return tasks;
        }
        let (tasks, queue) = mpsc::unbounded_channel();
        router.options.env.spawn.spawn_isolated("weir-client io", Box::pin(serve(router.fork(), queue)));
        let tasks = Arc::new(tasks);
        *current = Arc::downgrade(&tasks);
        tasks
    }
}

async fn serve(router: Arc<Router>, mut queue: mpsc::UnboundedReceiver<Task>) {
    router.start_refreshing();
    while let Some(task) = queue.recv().await {
        router.options.env.spawn.spawn("weir-client worker", task(router.clone()));
    }
    drop(router);
    // The connections still have to close, and to report that to the observer.
    while Handle::current().metrics().num_alive_tasks() > 0 {
        sleep(EXIT_POLL).await;
    }
}
