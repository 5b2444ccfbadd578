//! What a member of each type takes in memory: one process of Weir and one of redis-server, neither with a disk, a new one for
//! each type.

use std::time::Duration;

use anyhow::Result;
use tokio::time::{Instant, sleep};
use weir_harness::connection::{Connection, words};
use weir_harness::process::{Cluster, ClusterOptions, Process};

use crate::benchmarks::stalls::together;
use crate::kind::Kind;
use crate::plan::Plan;
use crate::report::{Report, Table, verdict::Verdict};
use crate::servers::{peers::Programs, redis};
use crate::system::usage::resident_bytes;

const LIMIT: Duration = Duration::from_secs(60);
/// Members of a small value.
const SMALL: usize = 10;
/// Members that one command adds to a large value.
const AT_ONCE: usize = 100;
/// Commands sent together.
const TOGETHER: usize = 1000;
/// Memory that did not change for as long is taken for what is needed.
const STEADY: Duration = Duration::from_secs(2);

/// A command that adds members, and what stands for one; `{n}` is its number.
const TYPES: [(&str, &str, &str); 4] = [
    ("hash", "HSET", "field:{n} {n}"),
    ("set", "SADD", "member:{n}"),
    ("sorted set", "ZADD", "{n} member:{n}"),
    ("list", "RPUSH", "element:{n}"),
];

/// What an entry holds, as fields of so many bytes, and what Weir may take over what Redis takes.
const ENTRIES: [(usize, usize, f64); 3] = [(1, 10, 0.85), (5, 10, 0.88), (1, 200, 0.97)];
/// Most bytes of a pending entry.
const PENDING_BYTES_MAX: f64 = 32.0;

/// Bytes of an entry of a stream, by its shape, and of a pending one.
pub(crate) async fn streams(plan: &Plan, programs: &Programs, report: &mut Report) -> Result<()> {
    let members = plan.entries;
    let mut rows = Vec::new();
    for (fields, bytes, bound) in ENTRIES {
        let add = |n: usize| {
            let value = format!("{}{:05}", "v".repeat(bytes - 5), n % 100_000);
            let pairs = (0..fields).map(|field| format!(" field{field} {value}"));
            format!("XADD s *{}", pairs.collect::<String>())
        };
        let name = format!("entry of {fields} x {bytes} B");
        let row = both(plan, programs, members, 1, &[], add).await?;
        let peer = Kind::RedisMemory.name();
        let mut verdict = Verdict::at_most(&name, "bytes", "x", vec![row[2]], bound);
        verdict.peer = Some(peer);
        report.verdicts.push(verdict);
        rows.push((name, row));
    }
    let prepared = [("XADD s * f v", members * 2), ("XGROUP CREATE s g 0", 1)];
    let deliver = |_| format!("XREADGROUP GROUP g c COUNT {AT_ONCE} STREAMS s >");
    let row = both(plan, programs, members, AT_ONCE, &prepared, deliver).await?;
    report.verdicts.push(Verdict::at_most("pending entry", "bytes", "B", vec![row[0]], PENDING_BYTES_MAX));
    rows.push(("pending entry".to_owned(), row));
    report.tables.push(Table { title: "resident bytes, streams".to_owned(), columns: columns(), rows });
    Ok(())
}

fn columns() -> Vec<String> {
    ["weir", "redis, no disk", "weir over redis"].map(str::to_owned).into()
}

/// Bytes of one member of each type, in many small values and in a large one, and of a string.
pub(crate) async fn measure(plan: &Plan, programs: &Programs, report: &mut Report) -> Result<()> {
    let members = plan.entries;
    let mut rows = Vec::new();
    let strings = |n: usize| format!("SET key:{n} value:{n}");
    rows.push(("string, with its key".to_owned(), both(plan, programs, members, 1, &[], strings).await?));
    for (name, command, member) in TYPES {
        let add = |key: usize, first: usize, count: usize| {
            let numbers = (first..first + count).map(|n| member.replace("{n}", &n.to_string()));
            format!("{command} key:{key} {}", numbers.collect::<Vec<_>>().join(" "))
        };
        let small = |n: usize| add(n, n * SMALL, SMALL);
        rows.push((format!("{name} of {SMALL}"), both(plan, programs, members, SMALL, &[], small).await?));
        let large = |n: usize| add(0, n * AT_ONCE, AT_ONCE);
        rows.push((
            format!("{name} of {members}"),
            both(plan, programs, members, AT_ONCE, &[], large).await?,
        ));
    }
    report.tables.push(Table { title: "resident bytes a member".to_owned(), columns: columns(), rows });
    Ok(())
}

/// Bytes a member on Weir and on Redis, and the first over the second. `line` makes the n-th command, which adds `each`;
/// `prepared`, lines and how often each, comes before and does not count.
async fn both(
    plan: &Plan,
    programs: &Programs,
    members: usize,
    each: usize,
    prepared: &[(&str, usize)],
    line: impl Fn(usize) -> String,
) -> Result<Vec<f64>> {
    let dir = tempfile::tempdir_in(&plan.dir)?;
    let mut cluster = Cluster::start(ClusterOptions {
        weir: plan.weir.clone(),
        dir: dir.path().join("weir"),
        nodes: 1,
        // What is kept of the log in memory has a bound, and would count for members until it is reached.
        arguments: words("--durability os --shards 1 --wal-cache-bytes 100000")
            .into_iter()
            .chain(plan.node_arguments.clone())
            .collect(),
        hosts: Vec::new(),
    })
    .await?;
    let address = cluster.address(0);
    let weir = taken(cluster.process(0)?, &address, prepared, members / each, &line).await? / members as f64;
    drop(cluster);
    let (process, address) = redis::start(&programs.redis, &dir.path().join("redis"), &redis::MEMORY).await?;
    let redis = taken(&process, &address, prepared, members / each, &line).await? / members as f64;
    eprintln!("  {:<46}{weir:>8.1} B{redis:>8.1} B", line(0).chars().take(40).collect::<String>());
    Ok(vec![weir, redis, weir / redis])
}

/// Measures how much a server's memory grows with a number of commands. The same number is sent first, so that one-time
/// allocations such as buffers are not counted.
async fn taken(
    process: &Process,
    address: &str,
    prepared: &[(&str, usize)],
    commands: usize,
    line: &impl Fn(usize) -> String,
) -> Result<f64> {
    let mut connection = Connection::open(address, LIMIT).await?;
    for (line, times) in prepared {
        for first in (0..*times).step_by(TOGETHER) {
            let now = TOGETHER.min(times - first);
            together(&mut connection, std::iter::repeat_n((*line).to_owned(), now)).await?;
        }
    }
    let mut before = 0.0;
    for all in [0..commands, commands..commands * 2] {
        before = steady(process.pid()).await?;
        for first in all.clone().step_by(TOGETHER) {
            together(&mut connection, (first..all.end.min(first + TOGETHER)).map(line)).await?;
        }
    }
    Ok(steady(process.pid()).await? - before)
}

/// Resident memory once what was left to do beside answering is done.
async fn steady(pid: u32) -> Result<f64> {
    let (mut last, mut since) = (resident_bytes(pid)?, Instant::now());
    let began = since;
    while since.elapsed() < STEADY && began.elapsed() < LIMIT {
        sleep(Duration::from_millis(100)).await;
        let now = resident_bytes(pid)?;
        // A hundredth is the coming and going of buffers.
        if (now - last).abs() > last / 100.0 {
            (last, since) = (now, Instant::now());
        }
    }
    resident_bytes(pid)
}
