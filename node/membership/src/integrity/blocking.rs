//! Awaits work that must not run on the runtime's threads.

use tokio::sync::oneshot;
use weir_env::Env;

/// Returns `None` if the process is shutting down.
pub(crate) async fn run<T: Send + 'static>(
    env: &Env,
    name: &'static str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let (done, result) = oneshot::channel();
    env.spawn.blocking(name, Box::new(move || drop(done.send(work()))));
    result.await.ok()
}
