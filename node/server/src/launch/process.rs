//! What `weir start` and `weir dev` share: the async runtime, stopping, and the hints after `ready`.

use std::time::Duration;
use weir_config::address::{authority, local_host};
use weir_config::{Config, TlsAuthClients};
use weir_env::Env;
use weir_env::hooks::Hooks;
use weir_server::runtime::RunningNode;

/// The time limit for a whole shutdown on a LAN with fast disks. Container runtimes kill the process after 10 s.
const STOP_MAX: Duration = Duration::from_millis(9500);
/// How long the process then waits for remaining work, such as a read from a disk that hangs, before it exits anyway.
const LEAVE_MAX: Duration = Duration::from_millis(100);
/// The stack size of the runtime's threads.
const THREAD_STACK_BYTES: usize = 8 << 20;

/// Example commands for connecting to the node from this machine. They are printed after the `ready` line.
pub(super) fn hints(config: &Config) -> String {
    let tls_flags = tls_flags(config);
    let target = |port: u16, tls: bool| {
        let tls = if tls { &tls_flags } else { "" };
        match &*local_host(&config.bind) {
            "127.0.0.1" => format!("{tls}-p {port}"),
            host => format!("{tls}-h {host} -p {port}"),
        }
    };
    let client = target(config.port, config.tls_port == config.port);
    let mut text = format!("  try:  redis-cli -c {client} XADD s '*' a 1\n");
    if config.plain_port != 0 {
        let plain = target(config.plain_port, config.plain_port_tls);
        text.push_str(&format!("  or:   redis-cli {plain} (for clients without cluster support)\n"));
        let url = url(config, "");
        text.push_str(&format!("  URL:  {url} (acts as a single Redis, for any application)\n"));
    }
    if config.sentinel_port != 0 {
        let (sentinel, name) = (target(config.sentinel_port, config.plain_port_tls), &config.sentinel_name);
        text.push_str(&format!("  ask:  redis-cli {sentinel} SENTINEL GET-MASTER-ADDR-BY-NAME {name}\n"));
    }
    let host = local_host(config.effective_admin_bind());
    let host = if host == "127.0.0.1" { "localhost" } else { &host };
    let admin = authority(host, config.effective_admin_port());
    if config.console {
        let scheme = if config.tls_port != 0 || config.plain_port_tls { "https" } else { "http" };
        text.push_str(&format!("  open: {scheme}://{admin}/console/\n"));
    }
    format!("{text}  see:  curl {admin}/metrics")
}

/// The flags of `redis-cli` for a TLS port, each followed by a space.
fn tls_flags(config: &Config) -> String {
    let mut flags = String::from("--tls ");
    if !config.tls_ca_cert_file.as_os_str().is_empty() {
        flags.push_str(&format!("--cacert {:?} ", config.tls_ca_cert_file));
    }
    if config.tls_auth_clients == TlsAuthClients::Yes {
        flags.push_str("--cert CERT --key KEY ");
    }
    flags
}

/// The URL of the node's plain port, or else of its client port. `login` is empty, or ends with `@`.
pub(super) fn url(config: &Config, login: &str) -> String {
    let (port, tls, database) = match config.plain_port {
        0 => (config.port, config.tls_port == config.port, ""),
        port => (port, config.plain_port_tls, if config.plain_database == 0 { "/1" } else { "" }),
    };
    let scheme = if tls { "rediss" } else { "redis" };
    format!("{scheme}://{login}{}{database}", authority(&local_host(&config.bind), port))
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hint_for_a_tls_port_names_the_certificates_that_a_client_needs() {
        let mut config = Config { tls_ca_cert_file: "ca.crt".into(), ..Config::default() };
        assert!(!hints(&config).contains("--"));
        (config.tls_port, config.tls_auth_clients) = (config.port, TlsAuthClients::Yes);
        assert!(hints(&config).contains(r#"-c --tls --cacert "ca.crt" --cert CERT --key KEY -p"#));
    }
}
