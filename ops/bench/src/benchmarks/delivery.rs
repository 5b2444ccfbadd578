//! Jobs in an open loop: an XADD on schedule, its delivery to a blocked XREADGROUP, and the worker's XACK.
//!
//! Each stream has one producer and one worker. Latency runs from the scheduled time until the worker has the entry.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use weir_harness::connection::{Connection, show, words};
use weir_resp::Value;

use crate::compare::take_turns;
use crate::kind::Kind;
use crate::load::keys::{self, STREAMS};
use crate::load::open::{self, Schedule};
use crate::load::{Measured, wire::expect};
use crate::plan::{Chapter, Plan};
use crate::report::verdict::{Bound, Verdict};
use crate::report::{Report, Table, median, rounds::Rounds};
use crate::servers::{Server, fleet::Fleet};
use crate::system::usage::{ThreadTimes, Usage};
use crate::targets::Figure;

/// Jobs per second over all streams.
pub(crate) const RATES: [u32; 3] = [100, 500, 2000];
/// A system sustains a rate if its p99 stays below this.
const P99_MAX_MS: f64 = 50.0;
/// The highest rate is found by this many bisections, to within 7%.
const SEARCH_STEPS: usize = 6;
const SEARCH_RANGE: (f64, f64) = (500.0, 32_000.0);
const LIMIT: Duration = Duration::from_secs(20);
pub(crate) const WORK: &str = "job";

/// Compares Weir with one Redis and with the baseline.
pub(crate) async fn measure(plan: &Plan, fleet: &mut Fleet<'_>, report: &mut Report) -> Result<()> {
    let kinds = fleet.lineup(&[Kind::RedisAlways, Kind::Before], report);
    for rate in RATES {
        let (rounds, what) = (at_rate(&kinds, plan, fleet, rate).await?, format!("{WORK}, {rate}/s"));
        report.add_rows(WORK, &format!("{rate}/s"), &rounds);
        if rate >= 500 {
            let bound = (rate == 500).then_some(3.0);
            report.verdicts.extend(Figure::P50.verdict(what.clone(), &rounds, Kind::RedisAlways, bound));
        }
        if rate >= 2000 && !plan.headline_only(Chapter::Delivery) {
            report.verdicts.extend(Figure::P99.verdict(what.clone(), &rounds, Kind::RedisAlways, 1.0));
        }
        if rate <= 500 {
            report.verdicts.extend(Figure::CpuEach.verdict(what, &rounds, Kind::Before, 0.55));
        }
    }
    Ok(())
}

/// Finds the highest rate that each system sustains.
pub(crate) async fn capacity(plan: &Plan, fleet: &mut Fleet<'_>, report: &mut Report) -> Result<()> {
    let kinds = fleet.lineup(&[Kind::RedisAlways, Kind::Before], report);
    fleet.run(&kinds).await?;
    let title = format!("jobs with p99 under {P99_MAX_MS} ms");
    let rounds = take_turns(&kinds, plan, &title, async |kind, _| {
        let (mut low, mut high) = SEARCH_RANGE;
        for _ in 0..SEARCH_STEPS {
            let rate = (low * high).sqrt();
            let measured = one_round(fleet.get(kind), plan, rate as u32).await?;
            (low, high) = if measured.quantile_ms(0.99) < P99_MAX_MS { (rate, high) } else { (low, rate) };
        }
        Ok(if low > SEARCH_RANGE.0 { low } else { 0.0 })
    })
    .await?;
    if let Some(ratios) = rounds.over(Kind::Before, |rate| *rate) {
        report.verdicts.push(Verdict::of_ratios(
            &title,
            Kind::Before.name(),
            "per second",
            Bound::AtLeast(2.0),
            ratios,
        ));
    }
    let columns = kinds.iter().map(|kind| kind.name().to_owned()).collect();
    let rates = rounds.0.into_iter().map(|(_, rates)| median(rates)).collect();
    report.tables.push(Table { title, columns, rows: vec![("jobs per second".to_owned(), rates)] });
    Ok(())
}

/// Runs `rate` jobs per second on each of these servers in turn.
pub(crate) async fn at_rate(
    kinds: &[Kind],
    plan: &Plan,
    fleet: &mut Fleet<'_>,
    rate: u32,
) -> Result<Rounds<Measured>> {
    fleet.run(kinds).await?;
    take_turns(kinds, plan, &format!("{WORK}, {rate}/s"), async |kind, _| {
        one_round(fleet.get(kind), plan, rate).await
    })
    .await
}

async fn one_round(server: &mut Server, plan: &Plan, rate: u32) -> Result<Measured> {
    let (target, pids, keys, long) =
        (server.target().await?, server.pids()?, keys::spread(STREAMS), plan.round);
    let mut connections = Vec::new();
    for key in &keys {
        let mut connection = Connection::open(&target.address_of(key), LIMIT).await?;
        expect(connection.call(&words(&format!("XGROUP CREATE {key} g $ MKSTREAM")), LIMIT).await?)?;
        connections.push(connection);
    }
    let (usage, times) = (Usage::of(&pids, &plan.dir)?, ThreadTimes::of(&pids)?);
    let schedule = Schedule::new(rate, STREAMS, long);
    let workers = connections.into_iter().zip(&keys).enumerate();
    let workers = workers.map(|(number, (connection, key))| work(connection, key, schedule, number, long));
    let (parts, _) = tokio::try_join!(try_join_all(workers), open::run(&target, &keys, schedule, LIMIT))?;
    let mut sum = Measured {
        cpu_seconds: ThreadTimes::of(&pids)?.seconds_since(&times),
        disk_bytes: Usage::of(&pids, &plan.dir)?.since(&usage).disk_bytes,
        ..Measured::nothing(long)?
    };
    for part in parts {
        sum.add(part)?;
    }
    target.delete(&keys).await?;
    Ok(sum)
}

/// Takes one job at a time. The stream has one producer, so the n-th entry is that producer's n-th append.
async fn work(
    mut connection: Connection,
    key: &str,
    schedule: Schedule,
    number: usize,
    long: Duration,
) -> Result<Measured> {
    let mut measured = Measured::nothing(long)?;
    let read = words(&format!("XREADGROUP GROUP g c COUNT 1 BLOCK 10000 STREAMS {key} >"));
    for index in 0..schedule.count(number) {
        let reply = connection.call(&read, LIMIT).await?;
        schedule.record(&mut measured, number, index, Instant::now())?;
        let id = first_id(&reply).with_context(|| format!("XREADGROUP replied {}", show(&reply)))?;
        let acknowledged = connection.call(&["XACK", key, "g", id], LIMIT).await?;
        ensure!(acknowledged == Value::Int(1), "XACK replied {}", show(&acknowledged));
    }
    Ok(measured)
}

/// The ID in `[[key, [[id, fields]]]]`.
fn first_id(reply: &Value) -> Option<&str> {
    let entry = reply.array()?.first()?.array()?.get(1)?.array()?.first()?;
    let Value::Bulk(id) = entry.array()?.first()? else { return None };
    std::str::from_utf8(id).ok()
}
