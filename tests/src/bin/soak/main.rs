//! Soak test: three nodes with default settings on small volumes, under steady load, with a restart every minute.

#![forbid(unsafe_code)]

mod load;
mod monitor;
mod report;

use anyhow::{Context, Result, bail, ensure};
use clap::Parser;
use load::Load;
use monitor::Monitor;
use report::Report;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use weir_harness::process::{Cluster, ClusterOptions, Host, name, weir_binary};
use weir_tests::chaos::sandbox;

const NODES: usize = 3;
const MIB: u64 = 1 << 20;
const MINUTE: Duration = Duration::from_secs(60);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);

/// Runs three Weir nodes on small volumes with BullMQ, capped streams, short-lived keys, and a 20 MB value and a node
/// restart every minute. Checks that disk and memory stay flat, that only restarts cause elections, and that no
/// acknowledged write is lost.
#[derive(Parser)]
#[command(
    name = "soak",
    after_help = "Examples:
  just drill soak --minutes 30
  just drill soak --minutes 2 --weir /usr/local/bin/weir
  just drill soak --volume-mib 512 --json > soak.json

Needs root on Linux: the volumes are tmpfs mounts in a private namespace.
Progress goes to stderr and the result to stdout. Exits with 1 if a check fails."
)]
struct Arguments {
    /// Duration of the run. Disk and memory growth are checked in runs of 9 minutes or more
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    minutes: u32,
    /// The weir binary to test [default: $WEIR_BIN, or built from this workspace]
    #[arg(long, value_name = "PATH")]
    weir: Option<PathBuf>,
    /// Size of each node's volume
    #[arg(long, value_name = "MIB", default_value_t = 1024, value_parser = clap::value_parser!(u32).range(256..))]
    volume_mib: u32,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
    #[arg(long, hide = true)]
    inside: bool,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let result = match &arguments.weir {
        Some(weir) if arguments.inside => run(&arguments, weir),
        _ => enter_sandbox(&arguments),
    };
    weir_tests::report::exit_code("soak", result)
}

fn enter_sandbox(arguments: &Arguments) -> Result<()> {
    if let Some(reason) = sandbox::refused() {
        bail!("cannot create the volumes: {reason}");
    }
    let bullmq = Path::new(load::NODE_CLIENTS).join("node_modules/bullmq");
    ensure!(bullmq.exists(), "BullMQ is not installed; run `ops/setup soak`");
    let mut words: Vec<String> = std::env::args().skip(1).collect();
    match &arguments.weir {
        Some(weir) => ensure!(weir.is_file(), "--weir {}: no such file", weir.display()),
        None => words.extend(["--weir".into(), weir_binary()?.display().to_string()]),
    }
    match sandbox::enter(&words)? {}
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn run(arguments: &Arguments, weir: &Path) -> Result<()> {
    sandbox::run("ip", &["link", "set", "lo", "up"], "")?;
    let dir = tempfile::Builder::new().prefix("weir-soak-").tempdir()?.keep();
    let volumes: Vec<PathBuf> = (0..NODES).map(|node| dir.join(name(node))).collect();
    let mut hosts = Vec::new();
    for (volume, port) in volumes.iter().zip(7001..) {
        sandbox::mount_tmpfs(volume, Some(u64::from(arguments.volume_mib) * MIB))?;
        let data = volume.join("data");
        hosts.push(Host { name: "127.0.0.1".into(), port, data, through: vec![], variables: vec![] });
    }
    let options = ClusterOptions {
        weir: weir.canonicalize()?,
        dir: dir.clone(),
        nodes: NODES as u16,
        arguments: vec![],
        hosts,
    };
    let mut report = Report::default();
    let result = tokio::select! {
        result = soak(options, arguments.minutes, &mut report) => result,
        _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
    };
    report.finish(result);
    println!("{}", if arguments.json { serde_json::to_string_pretty(&report)? } else { report.table() });
    ensure!(report.passed, "failed; the nodes' logs are in {}", dir.display());
    for volume in &volumes {
        sandbox::run("umount", &[&volume.display().to_string()], "")?;
    }
    Ok(std::fs::remove_dir_all(dir)?)
}

async fn soak(options: ClusterOptions, minutes: u32, report: &mut Report) -> Result<()> {
    let mut cluster = Cluster::start(options).await?;
    let mut monitor = Monitor::new(&cluster).await?;
    let mut load = Load::start(&cluster).await;
    let started = Instant::now();
    for minute in 1..=minutes {
        let end = started + MINUTE * minute;
        let node = (minute as usize - 1) % NODES;
        let mut restart_at = Some(end - MINUTE / 2);
        let mut samples = Vec::new();
        while Instant::now() < end || restart_at.is_some() {
            cluster.assert_all_run()?;
            load.check()?;
            samples.push(monitor::sample(&cluster).await?);
            report.unexpected_elections.extend(monitor.elections(&cluster, None).await?);
            if restart_at.take_if(|at| *at <= Instant::now()).is_some() {
                restart(&mut cluster, node, minute % 2 == 0).await?;
                report.unexpected_elections.extend(monitor.elections(&cluster, Some(node)).await?);
            }
            sleep(SAMPLE_INTERVAL).await;
        }
        eprintln!("minute {minute:>3}/{minutes}  {}", report.add_minute(&samples, load.written_bytes()));
    }
    for (workload, count) in load.stop().await? {
        report.add_verified(workload, count);
    }
    Ok(())
}

async fn restart(cluster: &mut Cluster, node: usize, crash: bool) -> Result<()> {
    if crash {
        cluster.kill(node).await?;
    } else {
        cluster.terminate(node).await?;
    }
    cluster.start_all().await?;
    monitor::wait_balanced(cluster).await.with_context(|| format!("after restarting {}", name(node)))
}
