//! The `weir` binary: flags, logging, signals and exit codes. Everything else is in the library.

mod cli;

use clap::ArgMatches;
use cli::input::{read_text, sources, variables};
use cli::output::{self, announce, report, start_logging};
use cli::signals::Signals;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;
use weir_cli::consumers;
use weir_cli::terminal::print;
use weir_config::address::{authority, local_host};
use weir_config::{Config, DEFAULT_TOML};
use weir_env::Env;
use weir_env::hooks::Hooks;
use weir_server::runtime::{RunningNode, start_node};

/// The system's allocator gathers its small free pieces whenever a large buffer is freed, which happens with every
/// batch of a shard.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Pages that the allocator takes at once for pieces as large as a stream's blocks. By itself it takes one to four pieces, and
/// 128 bytes to describe them each time.
///
/// There is one arena, because long commands move between threads and each arena would keep its own peak. Sharded bins keep
/// threads from contending for small allocations.
// SAFETY: the allocator reads it as a C string.
#[unsafe(export_name = "_rjem_malloc_conf")]
static ALLOCATOR_CONF: &[u8; 105] =
    b"narenas:1,bin_shards:1-2048:8,slab_sizes:4096-4096:8|5120-5120:10|6144-6144:12|7168-7168:14|8192-8192:16\0";

/// All of a stop must fit in this. Container runtimes kill after 10 s.
const STOP_MAX: Duration = Duration::from_millis(7800);
/// What still runs after that (a read from a disk that hangs) is left behind.
const LEAVE_MAX: Duration = Duration::from_millis(100);
/// Stack of a thread.
const THREAD_STACK_BYTES: usize = 8 << 20;

/// glibc reserves 64 MiB of address space per thread for an allocator that Weir hardly uses, which counts against
/// `ulimit -v`.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
fn limit_glibc_arenas() {
    const M_ARENA_MAX: std::ffi::c_int = -8;
    unsafe extern "C" {
        fn mallopt(parameter: std::ffi::c_int, value: std::ffi::c_int) -> std::ffi::c_int;
    }
    // SAFETY: called before any other thread exists.
    unsafe { mallopt(M_ARENA_MAX, 1) };
}

fn main() -> ExitCode {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    limit_glibc_arenas();
    let result = run(&cli::flags::command().get_matches());
    if let Err(error) = &result {
        report(&error.to_string());
    }
    output::drain();
    if result.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run(matches: &ArgMatches) -> anyhow::Result<()> {
    let hooks = Hooks::of(variables()).map_err(anyhow::Error::msg)?;
    match matches.subcommand() {
        Some(("dev", matches)) => dev(matches, &hooks),
        Some(("start", matches)) => start(matches, &hooks),
        Some(("consumers", matches)) => consumers::run(matches),
        other => print_settings(other.and_then(|(_, matches)| matches.get_one("redis-conf"))),
    }
}

/// Each node prepares three segments; several nodes in one process need not take 600 MB before the first write.
const DEV_SEGMENT_BYTES: u64 = 8 << 20;

/// The manual, or a `redis.conf` in our words.
fn print_settings(redis_conf: Option<&String>) -> anyhow::Result<()> {
    let Some(path) = redis_conf else { return print(DEFAULT_TOML.trim_end()) };
    let text = read_text("--redis-conf", Path::new(path))?;
    let translation = weir_config::redis_conf::translate_with_warnings(&text)?;
    for warning in &translation.warnings {
        report(&format!("warning: {warning}"));
    }
    print(translation.toml.trim_end())
}

fn start(matches: &ArgMatches, hooks: &Hooks) -> anyhow::Result<()> {
    let mut config = Config::load(&sources(matches)?)?;
    config.check_start()?;
    start_logging(&config)?;
    config.descriptors_max = cli::open_files::raise_limit();
    let hints = hints(&config);
    run_to_end(worker_threads(&config, 1), async {
        let mut signals = Signals::new()?;
        let (name, port, list) =
            (config.name.clone(), config.port, weir_cluster::identity::list(&config.cluster));
        let running = tokio::select! {
            started = start_node(world(hooks), config) => started?,
            () = signals.wait(&[]) => return Ok(()),
        };
        let served = async {
            running.ready().await;
            announce(&format!("ready {name} serves clients on port {port}, its cluster is {list}\n{hints}"));
            std::future::pending::<()>().await;
        };
        let nodes = [&running];
        tokio::select! {
            () = served => Ok(()),
            ended = first_end(&nodes) => Err(anyhow::Error::msg(ended)),
            () = signals.wait(&nodes) => stop(&nodes).await,
            () = asked_to_stop(&nodes) => stop(&nodes).await,
        }
    })
}

fn dev(matches: &ArgMatches, hooks: &Hooks) -> anyhow::Result<()> {
    let mut sources = sources(matches)?;
    let nodes = *matches.get_one::<u16>("nodes").unwrap_or(&3);
    let first = Config::load(&sources)?;
    let last = first.port.checked_add(nodes - 1).filter(|port| *port <= weir_config::PORT_MAX);
    anyhow::ensure!(
        last.is_some(),
        "--port {} is too high for {nodes} nodes: the highest client port is {}",
        first.port,
        weir_config::PORT_MAX
    );
    let temporary = match first.dir.as_os_str().is_empty() {
        true => Some(tempfile::Builder::new().prefix("weir-dev-").tempdir()?),
        false => None,
    };
    let dir = temporary.as_ref().map_or_else(|| first.dir.clone(), |t| t.path().to_owned());
    let names: Vec<(String, u16)> = (0..nodes).map(|i| (format!("n{}", i + 1), first.port + i)).collect();
    let host = local_host(&first.bind);
    let list: Vec<String> =
        names.iter().map(|(name, port)| format!("{name}={}", authority(&host, *port))).collect();
    let plain_port = sources.sets("plain-port").then_some(first.plain_port);
    // A host in the file or the environment is meant for a real node.
    sources.flags.entry("advertise".to_owned()).or_default();
    let descriptors_max = cli::open_files::raise_limit().map(|free| free / usize::from(nodes));
    let mut configs = Vec::new();
    for (name, port) in &names {
        // What `dev` decides wins over file and environment, as flags do.
        for (key, value) in [
            ("name", name.clone()),
            ("port", port.to_string()),
            ("dir", dir.join(name).display().to_string()),
            ("cluster", list.join(",")),
        ] {
            sources.flags.insert(key.to_owned(), value);
        }
        // One port of the whole cluster for clients that know none: at the first node.
        let at_first = plain_port.unwrap_or(first.port - 1);
        let here = if *port == first.port { at_first } else { 0 };
        sources.flags.insert("plain-port".to_owned(), here.to_string());
        for (key, base) in [("tls-port", first.tls_port), ("admin-port", first.admin_port)] {
            if base != 0 {
                let own = base.checked_add(port - first.port);
                let own = own.ok_or_else(|| {
                    anyhow::anyhow!("--{key} is too high for {nodes} nodes on consecutive ports")
                })?;
                sources.flags.insert(key.to_owned(), own.to_string());
            }
        }
        if !sources.sets("wal-segment-bytes") {
            sources.flags.insert("wal-segment-bytes".to_owned(), DEV_SEGMENT_BYTES.to_string());
        }
        configs.push(Config { descriptors_max, ..Config::load(&sources)? });
    }
    start_logging(&configs[0])?;
    let threads = worker_threads(&configs[0], configs.len());
    let ran = run_to_end(threads, async {
        if plain_port.is_none() {
            leave_out_taken_port(&mut configs[0]).await;
        }
        run_dev(configs, &dir, temporary.is_some(), hooks).await
    });
    if let Some(temporary) = temporary {
        let path = temporary.path().to_owned();
        if let Err(e) = temporary.close() {
            report(&format!("{} could not be removed: {e}", path.display()));
        }
    }
    ran
}

/// Nobody asked for the usual plain port by its number: a development cluster starts without one if it is taken.
async fn leave_out_taken_port(first: &mut Config) {
    let ip = local_host(&first.bind).parse().unwrap_or_else(|_| std::net::Ipv4Addr::LOCALHOST.into());
    let address = std::net::SocketAddr::new(ip, first.plain_port);
    if first.plain_port != 0 && Env::system().net.bind(address).await.is_err() {
        tracing::warn!(
            port = first.plain_port,
            "the default plain port is in use; starting without one (set --plain-port)"
        );
        first.plain_port = 0;
    }
}

async fn run_dev(configs: Vec<Config>, dir: &Path, temporary: bool, hooks: &Hooks) -> anyhow::Result<()> {
    let mut signals = Signals::new()?;
    let (host, hints) = (local_host(&configs[0].bind), hints(&configs[0]));
    let ports: Vec<u16> = configs.iter().map(|c| c.port).collect();
    let starting = configs.into_iter().map(|config| start_node(world(hooks), config));
    let running = tokio::select! {
        started = futures_util::future::try_join_all(starting) => started?,
        () = signals.wait(&[]) => return Ok(()),
    };
    let nodes: Vec<&RunningNode> = running.iter().collect();
    let served = async {
        for node in &nodes {
            node.ready().await;
        }
        let shown: Vec<String> = ports.iter().map(u16::to_string).collect();
        let data = match temporary {
            true => format!("deletes the data in {}; use --dir DIR to keep data", dir.display()),
            false => format!("data is kept in {}", dir.display()),
        };
        let ready = format!("ready {} nodes on {host}, client ports {}", nodes.len(), shown.join(", "));
        announce(&format!("{ready}\n{hints}\n  stop: Ctrl-C ({data})"));
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = served => Ok(()),
        ended = first_end(&nodes) => Err(anyhow::Error::msg(ended)),
        () = signals.wait(&nodes) => stop(&nodes).await,
        () = asked_to_stop(&nodes) => stop(&nodes).await,
    }
}

/// Commands that reach the node from this machine, for the lines after `ready`.
fn hints(config: &Config) -> String {
    let target = |port: u16, tls: bool| {
        let tls = if tls { "--tls " } else { "" };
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
    }
    let host = local_host(config.effective_admin_bind());
    let host = if host == "127.0.0.1" { "localhost" } else { &host };
    format!("{text}  see:  curl {}/metrics", authority(host, config.effective_admin_port()))
}

/// The world of a node. What is not as it should be there is said.
fn world(hooks: &Hooks) -> Env {
    if hooks.any() {
        tracing::warn!(?hooks, "test hooks are enabled: durability and consistency are not guaranteed");
    }
    hooks.env()
}

/// Returns when a client of any of them called SHUTDOWN.
async fn asked_to_stop(nodes: &[&RunningNode]) {
    let asked = nodes.iter().map(|node| Box::pin(node.asked_to_stop()));
    futures_util::future::select_all(asked).await;
}

/// Why the first node ended by itself.
async fn first_end(nodes: &[&RunningNode]) -> String {
    let ends = nodes.iter().map(|node| Box::pin(node.stopped()));
    let (end, ..) = futures_util::future::select_all(ends).await;
    end.err().unwrap_or_else(|| "the node stopped".to_owned())
}

/// All nodes at once when they share a process: nobody is left to hand leadership to.
async fn stop(nodes: &[&RunningNode]) -> anyhow::Result<()> {
    tracing::info!("stopping");
    let all = futures_util::future::join_all(nodes.iter().map(|node| async {
        match nodes.len() {
            1 => node.shutdown().await,
            _ => node.close().await,
        }
    }));
    if tokio::time::timeout(STOP_MAX, all).await.is_err() {
        tracing::warn!("shutdown timed out; acknowledged writes are unaffected");
    }
    Ok(())
}

/// The setting `worker-threads`, for that many nodes in this process.
fn worker_threads(config: &Config, nodes: usize) -> usize {
    match config.worker_threads {
        0 => {
            let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get());
            (nodes * cores / 2).clamp(1, cores)
        }
        threads => threads,
    }
}

fn run_to_end(threads: usize, body: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    // Scripts may nest calls of C; what is not used costs nothing.
    let runtime =
        runtime.worker_threads(threads).thread_stack_size(THREAD_STACK_BYTES).enable_all().build()?;
    let ran = runtime.block_on(body);
    runtime.shutdown_timeout(LEAVE_MAX);
    ran
}
