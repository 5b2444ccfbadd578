//! Measures how long heavy commands delay the other clients of their shard.
//!
//! It uses one Weir process with one shard and no syncs (`durability os`). While one client sends the heavy command,
//! another appends to its own stream, one entry at a time, and records each latency. That includes waiting for a CPU,
//! which depends on the machine's other work. The node's own metrics report how long a single step held the shard.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use hdrhistogram::Histogram;
use tokio::time::{Instant, sleep};
use weir_harness::connection::{Connection, words};
use weir_harness::process::{Cluster, ClusterOptions};
use weir_harness::testing::http_get;
use weir_resp::{Value, encode_command};

use crate::benchmarks::complexity::{LARGE, Size, fill};
use crate::load::wire::expect;
use crate::plan::Plan;
use crate::report::Report;

const LIMIT: Duration = Duration::from_secs(120);
const ADMIN_PORT_ABOVE: u16 = 20_000;
/// Entries that the ring of [`forgetful_ring`] keeps.
const RING: usize = 200_000;
/// Fields of a hash.
const FIELDS: usize = 500_000;
/// Commands sent together, and entries delivered at once.
const TOGETHER: usize = 1000;
const DELIVERED: usize = 10_000;
/// The number of pending entries that one command lists or acknowledges.
const PAGE: usize = 1000;

/// Measures all; `large`: a stream of ten million entries, a million keys, six million pending entries.
pub(crate) async fn measure(plan: &Plan, report: &mut Report, large: bool) -> Result<()> {
    let size = if large { LARGE } else { Size { entries: 1_000_000, ..LARGE } };
    let cluster = Cluster::start(ClusterOptions {
        weir: plan.weir.clone(),
        dir: plan.dir.join("stalls"),
        nodes: 1,
        arguments: words("--durability os --shards 1")
            .into_iter()
            .chain(plan.node_arguments.clone())
            .collect(),
        hosts: Vec::new(),
    })
    .await?;
    let mut stalls =
        Stalls { address: cluster.address(0), admin: cluster.port(0) + ADMIN_PORT_ABOVE, report };
    let mut c = Connection::open(&stalls.address, LIMIT).await?;
    let ids = |count: usize| (1..=count).map(|n| format!(" {n}-1")).collect::<String>();

    eprintln!(
        "  a stream of {} entries, {} pending, {} keys, a hash of {FIELDS} fields",
        size.entries,
        size.pending,
        size.entries / 10
    );
    fill(&mut c, size).await?;
    keys(&mut c, size.entries / 10).await?;
    fields(&mut c, FIELDS).await?;
    let pause = async {
        sleep(Duration::from_secs(5)).await;
        Ok(())
    };
    stalls.beside("nothing, for 5 s", pause).await?;
    stalls.beside("SCAN of all keys", scan(&mut c)).await?;
    for line in [
        "KEYS *",
        "HGETALL hash",
        "XRANGE s - + COUNT 1000000",
        "XINFO STREAM s FULL",
        "XINFO STREAM s FULL COUNT 100000",
        "XPENDING s g IDLE 9999999 - + 10",
        "XREADGROUP GROUP g c COUNT 100000 STREAMS s 0",
        "MEMORY USAGE s",
        "MEMORY DOCTOR",
    ] {
        stalls.beside(line, call(&mut c, line)).await?;
    }
    stalls.beside("BGSAVE, until it is saved", save(&mut c)).await?;
    let many = 100_000.min(size.pending / 2);
    let line = format!("XACKDEL s g DELREF IDS {many}{}", ids(many));
    stalls.beside(&format!("XACKDEL of {many} ids"), call(&mut c, &line)).await?;
    let line = format!("XTRIM s MAXLEN = {}", size.entries / 2);
    stalls.beside("XTRIM of half the stream", call(&mut c, &line)).await?;
    for line in ["XGROUP DESTROY s g", "DEL s"] {
        stalls.beside(line, call(&mut c, line)).await?;
    }

    let pending = if large { 6_000_000 } else { 600_000 };
    eprintln!("  a ring of {RING} entries, {pending} pending");
    forgetful_ring(&mut c, pending).await?;
    stalls.beside("XTRIM of that ring to its end", trim_delivered(&mut c)).await?;
    stalls.beside("its pending ones, by pages of 1,000", acknowledge_pages(&mut c)).await?;
    stalls.beside("FLUSHALL", call(&mut c, "FLUSHALL")).await?;
    Ok(())
}

struct Stalls<'a> {
    address: String,
    admin: u16,
    report: &'a mut Report,
}

impl Stalls<'_> {
    /// What another client feels while `heavy` runs.
    async fn beside(&mut self, name: &str, heavy: impl Future<Output = Result<()>>) -> Result<()> {
        let steps_before = self.steps().await;
        let stop = Arc::new(AtomicBool::new(false));
        let other = another_client(self.address.clone(), stop.clone());
        sleep(Duration::from_millis(200)).await;
        let began = Instant::now();
        let done = heavy.await;
        let took = began.elapsed();
        // What is freed later counts, too.
        sleep(Duration::from_millis(200)).await;
        stop.store(true, Ordering::Relaxed);
        let waits = other.join().map_err(|_| anyhow!("the other client panicked"))??;
        done.with_context(|| name.to_owned())?;
        let held_ms = longest(&steps_before, &self.steps().await);
        let ms = |us: u64| us as f64 / 1000.0;
        let note = format!(
            "longest wait of another client; p99.9 {:.1} ms; shard held {held_ms} ms at most, target 10; took {:.0} ms",
            ms(waits.value_at_quantile(0.999)),
            took.as_secs_f64() * 1000.0
        );
        self.report.figure(name, ms(waits.max()), "ms", note);
        Ok(())
    }

    /// How many steps held the shard no longer than each of the bounds, in seconds.
    async fn steps(&self) -> Vec<(f64, u64)> {
        let (_, page) = http_get(self.admin, "/metrics").await;
        let step = |line: &str| {
            let (labels, count) = line.strip_prefix("weir_shard_stall_seconds_bucket{")?.split_once("} ")?;
            let (_, bound) = labels.split_once("le=\"")?;
            Some((bound.trim_end_matches('"').parse().ok()?, count.parse().ok()?))
        };
        page.lines().filter_map(step).collect()
    }
}

/// The lowest bound, in milliseconds, that no new step exceeded.
fn longest(before: &[(f64, u64)], after: &[(f64, u64)]) -> f64 {
    let new = |bucket: usize| after[bucket].1 - before.get(bucket).map_or(0, |(_, count)| *count);
    let all = after.len().checked_sub(1).map_or(0, new);
    let bound = (0..after.len()).find(|bucket| new(*bucket) == all).map_or(0.0, |bucket| after[bucket].0);
    (bound * 1e6).round() / 1e3
}

/// Runs the other client on its own thread, so that parsing large replies here does not look like a stall.
fn another_client(address: String, stop: Arc<AtomicBool>) -> JoinHandle<Result<Histogram<u64>>> {
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let mut connection = Connection::open(&address, LIMIT).await?;
            let mut waits = Histogram::new(3)?;
            while !stop.load(Ordering::Relaxed) {
                let began = Instant::now();
                expect(connection.call(&words("XADD another * f v"), LIMIT).await?)?;
                waits.record(u64::try_from(began.elapsed().as_micros())?)?;
                sleep(Duration::from_micros(500)).await;
            }
            Ok(waits)
        })
    })
}

async fn call(c: &mut Connection, line: &str) -> Result<()> {
    expect(c.call(&words(line), LIMIT).await?).map(drop)
}

/// Sends commands as one pipeline and waits for their replies.
pub(crate) async fn together(c: &mut Connection, lines: impl Iterator<Item = String>) -> Result<()> {
    let (mut bytes, mut count) = (Vec::new(), 0);
    for line in lines {
        encode_command(words(&line), &mut bytes);
        count += 1;
    }
    c.send_raw(&bytes).await?;
    for _ in 0..count {
        expect(c.receive().await?)?;
    }
    Ok(())
}

async fn keys(c: &mut Connection, count: usize) -> Result<()> {
    for first in (0..count).step_by(TOGETHER) {
        together(c, (first..first + TOGETHER).map(|n| format!("SET key:{n} {n}"))).await?;
    }
    Ok(())
}

/// One hash of as many fields.
async fn fields(c: &mut Connection, count: usize) -> Result<()> {
    for first in (0..count).step_by(TOGETHER) {
        let pairs = (first..first + TOGETHER).map(|n| format!(" field:{n} {n}")).collect::<String>();
        call(c, &format!("HSET hash{pairs}")).await?;
    }
    Ok(())
}

async fn scan(c: &mut Connection) -> Result<()> {
    let mut cursor = "0".to_owned();
    loop {
        let Value::Array(answer) =
            expect(c.call(&words(&format!("SCAN {cursor} COUNT 1000")), LIMIT).await?)?
        else {
            return Err(anyhow!("SCAN answers no list"));
        };
        cursor = String::from_utf8_lossy(answer[0].bytes().context("a cursor")?).into_owned();
        if cursor == "0" {
            return Ok(());
        }
    }
}

async fn save(c: &mut Connection) -> Result<()> {
    call(c, "BGSAVE").await?;
    loop {
        let info = expect(c.call(&words("INFO persistence"), LIMIT).await?)?;
        if String::from_utf8_lossy(info.bytes().context("INFO")?).contains("rdb_bgsave_in_progress:0") {
            return Ok(());
        }
        sleep(Duration::from_millis(10)).await;
    }
}

/// A stream that keeps its length while its workers never acknowledge: most of what is pending has left it.
async fn forgetful_ring(c: &mut Connection, pending: usize) -> Result<()> {
    call(c, "XGROUP CREATE ring workers 0 MKSTREAM").await?;
    for _ in (0..pending).step_by(DELIVERED) {
        for _ in (0..DELIVERED).step_by(TOGETHER) {
            together(c, (0..TOGETHER).map(|_| format!("XADD ring MAXLEN ~ {RING} * f v"))).await?;
        }
        call(c, &format!("XREADGROUP GROUP workers w COUNT {DELIVERED} STREAMS ring >")).await?;
    }
    Ok(())
}

/// Trims what was delivered: all up to the last pending id.
async fn trim_delivered(c: &mut Connection) -> Result<()> {
    let Value::Array(summary) = expect(c.call(&words("XPENDING ring workers"), LIMIT).await?)? else {
        return Err(anyhow!("XPENDING answers no list"));
    };
    let last = String::from_utf8_lossy(summary[2].bytes().context("an id")?).into_owned();
    call(c, &format!("XTRIM ring MINID {last}")).await
}

/// XPENDING of a page and XACK of what it names, until nothing is left.
async fn acknowledge_pages(c: &mut Connection) -> Result<()> {
    loop {
        let page = format!("XPENDING ring workers IDLE 1 - + {PAGE}");
        let Value::Array(rows) = expect(c.call(&words(&page), LIMIT).await?)? else {
            return Err(anyhow!("XPENDING answers no list"));
        };
        if rows.is_empty() {
            return Ok(());
        }
        let mut ack = vec!["XACK".to_owned(), "ring".to_owned(), "workers".to_owned()];
        for row in &rows {
            let Value::Array(row) = row else { return Err(anyhow!("a row is no list")) };
            ack.push(String::from_utf8_lossy(row[0].bytes().context("an id")?).into_owned());
        }
        expect(c.call(&ack, LIMIT).await?)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_step_is_the_first_bound_that_holds_all_new_ones() {
        let before = [(0.001, 5), (0.005, 6), (0.01, 9), (f64::INFINITY, 9)];
        assert_eq!(longest(&before, &[(0.001, 7), (0.005, 9), (0.01, 12), (f64::INFINITY, 12)]), 5.0);
        assert_eq!(
            longest(&before, &[(0.001, 7), (0.005, 8), (0.01, 11), (f64::INFINITY, 12)]),
            f64::INFINITY
        );
        assert_eq!(longest(&[], &[(0.001, 2), (f64::INFINITY, 2)]), 1.0);
    }
}
