//! What happens to a cluster as a whole: failover, idling, a restart; and `redis-benchmark`.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use weir_harness::client::{ClusterClient, Fate, slot_map};
use weir_harness::connection::Connection;
use weir_harness::process::Cluster;
use weir_resp::ErrorKind;

use crate::kind::Kind;
use crate::load::speech::{ENTRY_BYTES, Speech};
use crate::load::{Load, target::Target, wire::expect};
use crate::plan::Plan;
use crate::report::{Report, verdict::Verdict};
use crate::servers::redis::{self, redis_benchmark};
use crate::servers::{Server, peers::Programs, weir};
use crate::system::usage::{Usage, resident_bytes};

/// Appends as `redis-benchmark` measures them.
pub(crate) async fn benchmark(plan: &Plan, programs: &Programs, report: &mut Report) -> Result<()> {
    for (connections, requests) in [(50, 40_000), (200, 80_000)] {
        let requests = if plan.rounds == 1 { requests / 4 } else { requests };
        for kind in [Kind::Weir, Kind::WeirOneShard, Kind::RedisAlways] {
            let server = Server::start(kind, plan, programs).await?;
            let address = server.target().await?.address_of("rb");
            let port = address.rsplit(':').next().context("a port")?;
            let name = format!("redis-benchmark -c {connections}, {}", kind.name());
            let (load, is_cluster) = (Load { connections, pipeline: 1 }, server.is_sharded());
            let key = if is_cluster { "rb:{tag}:__rand_int__" } else { "rb:__rand_int__" };
            let entry = "x".repeat(ENTRY_BYTES - 1);
            let append = ["-r", "1000", "XADD", key, "*", "f", &entry];
            match redis_benchmark(port, is_cluster, load, requests, &append) {
                Ok((per_second, p50)) => {
                    report.figure(&name, per_second, "ops/s", format!("p50 {p50:.3} ms"))
                }
                Err(error) => report.figure(&name, 0.0, "ops/s", format!("not usable: {error:#}")),
            }
        }
    }
    Ok(())
}

/// What three idle processes cost.
pub(crate) async fn idle(plan: &Plan, report: &mut Report) -> Result<()> {
    const SHARDS: u32 = 8;
    let mut cluster = weir::with_shards(plan, &plan.dir.join("idle"), SHARDS).await?;
    sleep(Duration::from_secs(3)).await;
    let pids = cluster.pids()?;
    let before = Usage::of(&pids, &plan.dir)?;
    sleep(plan.idle).await;
    let used = Usage::of(&pids, &plan.dir)?.since(&before).cpu_seconds;
    let percent = used / plan.idle.as_secs_f64() * 100.0;
    let what = format!("three idle nodes, {SHARDS} shards");
    report.verdicts.push(Verdict::at_most(what, "of one core", "%", vec![percent], 10.0));
    Ok(())
}

/// Measures how long writers stall when their leader is killed or shut down.
pub(crate) async fn failover(plan: &Plan, report: &mut Report) -> Result<()> {
    const SHARDS: u32 = 3;
    let mut cluster = weir::with_shards(plan, &plan.dir.join("failover"), SHARDS).await?;
    for end in [End::Killed, End::Terminated] {
        let mut gaps = Vec::new();
        for round in 0..plan.kills {
            let gap = write_gap(&mut cluster, round, end).await?;
            eprintln!("  {} of a leader, round {} of {}: {gap:.3} s", end.name(), round + 1, plan.kills);
            gaps.push(gap);
        }
        gaps.sort_by(f64::total_cmp);
        let of_100 = weir_metrics::percentile(&gaps, 0.99);
        let what = format!("writers' gap at {} of a leader", end.name());
        match end {
            End::Killed => {
                report.verdicts.push(Verdict::at_most(&what, "p50", "s", gaps, 0.3));
                report.verdicts.push(Verdict::at_most(&what, "p99", "s", vec![of_100], 0.5));
            }
            End::Terminated => report.verdicts.push(Verdict::at_most(&what, "p50", "s", gaps, 0.05)),
        }
    }
    Ok(())
}

/// The longest time to wait for a writer's next acknowledgement.
const GAP_MAX: Duration = Duration::from_secs(10);
/// A reply that arrives this long after the leader has exited comes from its successor.
const SETTLED: Duration = Duration::from_millis(800);

/// How a leader ends.
#[derive(Clone, Copy, PartialEq)]
enum End {
    Killed,
    Terminated,
}

impl End {
    fn name(self) -> &'static str {
        if self == End::Killed { "kill -9" } else { "SIGTERM" }
    }
}

/// Stops the leader of one shard while clients write to it. Returns the longest time without an acknowledgement, in
/// seconds.
async fn write_gap(cluster: &mut Cluster, round: usize, end: End) -> Result<f64> {
    let seeds = cluster.addresses();
    let key = format!("{}:{round}", end.name());
    let (stop, stopped) = watch::channel(false);
    let answers = Arc::new(Mutex::new(Vec::new()));
    let writers: Vec<_> = (0..4)
        .map(|_| {
            let (seeds, key, answers, stopped) =
                (seeds.clone(), key.clone(), answers.clone(), stopped.clone());
            tokio::spawn(async move {
                let mut client = ClusterClient::new(&seeds, Duration::from_secs(1));
                while !*stopped.borrow() {
                    match client.attempt(&key, &["XADD", &key, "*", "a", "1"]).await {
                        Fate::Done(_) => answers.lock().expect("answers").push(Instant::now()),
                        Fate::Refused(error) if ErrorKind::of(&error).is_moved() => {}
                        _ => sleep(Duration::from_millis(10)).await,
                    }
                }
            })
        })
        .collect();
    sleep(Duration::from_secs(1)).await;
    // Asked at the last moment: leaders may still be spreading after the round before.
    let address = Target::cluster(&seeds).await?.address_of(&key);
    let leader = cluster.node_at(&address).with_context(|| format!("{address} is no node of ours"))?;
    let ended = Instant::now();
    match end {
        End::Killed => cluster.kill(leader).await?,
        End::Terminated => _ = cluster.terminate(leader).await?,
    }
    let last = || answers.lock().expect("answers").last().copied();
    while ended.elapsed() < GAP_MAX && last().is_none_or(|last| last < ended + SETTLED) {
        sleep(Duration::from_millis(10)).await;
    }
    stop.send_replace(true);
    for writer in writers {
        writer.await?;
    }
    cluster.start_node(leader).await?;
    // Leaders spread again before the next round.
    sleep(Duration::from_secs(1)).await;
    let mut times = answers.lock().expect("answers").clone();
    times.sort();
    if times.last().is_none_or(|last| *last < ended + SETTLED) {
        times.push(Instant::now());
    }
    let gaps = times.windows(2).filter(|pair| pair[1] >= ended).map(|pair| (pair[1] - pair[0]).as_secs_f64());
    Ok(gaps.fold(0.0, f64::max))
}

/// How long a server may take to load what it had.
const LOADED_WITHIN: Duration = Duration::from_secs(120);
/// Streams of the restart.
const STREAMS: usize = 60;

/// Time until one node with much data serves again, beside redis-server; then the whole cluster, after a clean stop and
/// after kill -9.
pub(crate) async fn restart(
    plan: &Plan,
    programs: &Programs,
    report: &mut Report,
    large: bool,
) -> Result<()> {
    let each = if large { 10 * plan.entries } else { plan.entries } / STREAMS;
    let redis = redis_restart(plan, programs, each).await?;
    let mut cluster = weir::with_shards(plan, &plan.dir.join("restart"), 3).await?;
    let seeds = cluster.addresses();
    let target = Target::cluster(&seeds).await?;
    let per_second = fill_all(&target, each).await?;
    let all = each * STREAMS;
    report.figure("filling, 60 connections x 100", per_second, "ops/s", format!("{all} entries"));
    let mut memory = 0.0;
    for pid in cluster.pids()? {
        memory += resident_bytes(pid)? / 3.0 / f64::from(1 << 20);
    }
    report.figure("memory of a node with that", memory, "MB", "resident");

    _ = cluster.terminate(0).await?;
    let began = Instant::now();
    cluster.start_node(0).await?;
    serves_all(&cluster.address(0), each).await?;
    let weir = began.elapsed().as_secs_f64();
    report.figure(
        "restart of one node, until it serves reads",
        weir,
        "s",
        format!("redis-server: {redis:.2} s"),
    );
    let mut verdict =
        Verdict::at_most(format!("restart with {all} entries"), "time", "x", vec![weir / redis], 1.0);
    verdict.peer = Some("redis, its RDB file");
    report.verdicts.push(verdict);

    for clean in [true, false] {
        for node in 0..cluster.len() {
            if clean { _ = cluster.terminate(node).await? } else { cluster.kill(node).await? }
        }
        let began = Instant::now();
        cluster.start_all().await?;
        let ready = began.elapsed().as_secs_f64();
        let mut client = ClusterClient::new(&seeds, Duration::from_secs(6));
        let mut entries = 0;
        for n in 0..STREAMS {
            let key = format!("restart:{n}");
            let length = client
                .insist(&key, &["XLEN", &key], Duration::from_secs(30))
                .await
                .map_err(|e| anyhow!(e))?;
            let weir_resp::Value::Int(length) = length else { continue };
            entries += usize::try_from(length)?;
        }
        let how = if clean { "SIGTERM" } else { "kill -9" };
        let note = format!("all three at once; ready after {ready:.2} s; {entries} entries there; target 5");
        report.figure(&format!("restart after {how}, serving"), began.elapsed().as_secs_f64(), "s", note);
    }
    slot_map(&seeds).await.map_err(|e| anyhow!(e))?;
    Ok(())
}

/// Time that redis-server takes to load as much from its RDB file.
async fn redis_restart(plan: &Plan, programs: &Programs, each: usize) -> Result<f64> {
    let dir = plan.dir.join("restart-redis");
    let (process, address) = redis::start(&programs.redis, &dir, &redis::MEMORY).await?;
    fill_all(&Target::Single(address.clone(), Speech::Resp), each).await?;
    let mut connection = Connection::open(&address, LOADED_WITHIN).await?;
    expect(connection.call(&["SAVE"], LOADED_WITHIN).await?)?;
    drop(process);
    let began = Instant::now();
    let (_process, address) = redis::start(&programs.redis, &dir, &redis::MEMORY).await?;
    serves_all(&address, each).await?;
    Ok(began.elapsed().as_secs_f64())
}

/// Fills all streams at once; entries a second.
async fn fill_all(target: &Target, each: usize) -> Result<f64> {
    eprintln!("  adding {} entries of {ENTRY_BYTES} B", each * STREAMS);
    let began = Instant::now();
    let keys = (0..STREAMS).map(|n| format!("restart:{n}"));
    let fills: Vec<_> = keys.map(|key| tokio::spawn(fill(target.address_of(&key), key, each))).collect();
    for fill in fills {
        fill.await??;
    }
    Ok((each * STREAMS) as f64 / began.elapsed().as_secs_f64())
}

/// Waits until this server itself shows all entries.
async fn serves_all(address: &str, each: usize) -> Result<()> {
    let mut connection = Connection::open(address, LOADED_WITHIN).await?;
    // A single server needs no such permission, and may still be loading.
    _ = connection.call(&["READONLY"], LOADED_WITHIN).await?;
    let deadline = Instant::now() + LOADED_WITHIN;
    for n in 0..STREAMS {
        let key = format!("restart:{n}");
        let wanted = weir_resp::Value::Int(i64::try_from(each)?);
        while connection.call(&["XLEN", &key], LOADED_WITHIN).await? != wanted {
            anyhow::ensure!(Instant::now() < deadline, "{address} does not show all of {key}");
            sleep(Duration::from_millis(5)).await;
        }
    }
    Ok(())
}

async fn fill(address: String, key: String, entries: usize) -> Result<()> {
    const PIPELINE: usize = 100;
    let mut connection = Connection::open(&address, Duration::from_secs(5)).await?;
    let (one, _) = Speech::Resp.append(&key);
    let mut left = entries;
    while left > 0 {
        let now = left.min(PIPELINE);
        connection.send_raw(&one.repeat(now)).await?;
        for _ in 0..now {
            if let weir_resp::Value::Error(text) = connection.receive().await? {
                return Err(anyhow!("{key}: {}", String::from_utf8_lossy(&text)));
            }
        }
        left -= now;
    }
    Ok(())
}
