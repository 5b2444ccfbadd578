//! What `weir start` and `weir dev` share: the async runtime and stopping.

use std::time::Duration;
use weir_config::Config;
use weir_env::Env;
use weir_env::hooks::Hooks;
use weir_server::runtime::RunningNode;

/// The time limit for a whole shutdown on a LAN with fast disks. Container runtimes kill the process after 10 s.
const STOP_MAX: Duration = Duration::from_millis(9500);
/// How long the process then waits for remaining work, such as a read from a disk that hangs, before it exits anyway.
const LEAVE_MAX: Duration = Duration::from_millis(100);
/// The stack size of the runtime's threads.
const THREAD_STACK_BYTES: usize = 8 << 20;

/// Creates the node's environment, and logs a warning if test hooks are enabled.
pub(super) fn world(hooks: &Hooks) -> Env {
    if hooks.any() {
        tracing::warn!(?hooks, "test hooks are enabled: durability and consistency are not guaranteed");
    }
    hooks.env()
}

/// Returns when a client of any of the nodes has called SHUTDOWN.
pub(super) async fn asked_to_stop(nodes: &[&RunningNode]) {
    let asked = nodes.iter().map(|node| Box::pin(node.asked_to_stop()));
    futures_util::future::select_all(asked).await;
}

/// Waits until one of the nodes stops by itself, and returns the reason.
pub(super) async fn first_end(nodes: &[&RunningNode]) -> String {
    let ends = nodes.iter().map(|node| Box::pin(node.stopped()));
    let (end, ..) = futures_util::future::select_all(ends).await;
    end.err().unwrap_or_else(|| "the node stopped".to_owned())
}

/// Stops the nodes. Several nodes in one process stop together and transfer no leadership, because no node would be
/// left to take it.
pub(super) async fn stop(nodes: &[&RunningNode]) -> anyhow::Result<()> {
    tracing::info!("stopping");
    let all = async {
        if let [node] = nodes {
            return node.shutdown().await;
        }
        futures_util::future::join_all(nodes.iter().map(|node| node.drain())).await;
        futures_util::future::join_all(nodes.iter().map(|node| node.close())).await;
    };
    let allowance = nodes.iter().map(|node| node.shutdown_allowance()).max().unwrap_or_default();
    if tokio::time::timeout(STOP_MAX + allowance, all).await.is_err() {
        tracing::warn!("shutdown timed out; acknowledged writes are unaffected");
    }
    Ok(())
}

/// The number of runtime threads for `nodes` nodes in this process: `worker-threads`, or a default based on the cores.
pub(super) fn worker_threads(config: &Config, nodes: usize) -> usize {
    match config.worker_threads {
        0 => {
            let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get());
            (nodes * cores / 2).clamp(1, cores)
        }
        threads => threads,
    }
}

pub(super) fn new_runtime(threads: usize) -> std::io::Result<tokio::runtime::Runtime> {
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    // The stacks are large because Lua scripts can nest C calls. Stack pages that are never touched use no memory.
    runtime.worker_threads(threads).thread_stack_size(THREAD_STACK_BYTES).enable_all().build()
}

pub(super) fn run_to_end<T>(
    threads: usize,
    body: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let runtime = new_runtime(threads)?;
    let ran = runtime.block_on(body);
    runtime.shutdown_timeout(LEAVE_MAX);
    ran
}
