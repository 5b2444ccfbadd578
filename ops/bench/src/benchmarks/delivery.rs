//! Latency from the scheduled time of an append until a blocked consumer has the entry, in an open loop.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use futures_util::future::try_join_all;
use weir_harness::connection::{Connection, show, words};
use weir_resp::Value;

use crate::compare::take_turns;
use crate::kind::Kind;
use crate::load::keys::{self, STREAMS};
use crate::load::open::{self, Schedule};
use crate::load::{Measured, target::Target, wire::expect};
use crate::plan::{Chapter, Plan};
use crate::report::Report;
use crate::servers::fleet::Fleet;
use crate::targets::Figure;

/// Entries per second over all streams, each of which has one producer and one consumer.
const RATE: u32 = 2000;
const LIMIT: Duration = Duration::from_secs(20);
const WORK: &str = "XADD to a waiting XREADGROUP";

/// Compares Weir with one Redis.
pub(crate) async fn measure(plan: &Plan, fleet: &mut Fleet<'_>, report: &mut Report) -> Result<()> {
    let load = format!("{RATE}/s");
    let what = format!("{WORK}, {load}");
    let kinds = fleet.lineup(&[Kind::RedisAlways], report);
    fleet.run(&kinds).await?;
    let rounds = take_turns(&kinds, plan, &what, async |kind, _| {
        one_round(&fleet.get(kind).target().await?, plan.round).await
    })
    .await?;
    report.add_rows(WORK, &load, &rounds);
    report.verdicts.extend(Figure::P50.verdict(what.clone(), &rounds, Kind::RedisAlways, 2.5));
    if !plan.headline_only(Chapter::Delivery) {
        report.verdicts.extend(Figure::P99.verdict(what, &rounds, Kind::RedisAlways, 1.0));
    }
    Ok(())
}

async fn one_round(target: &Target, long: Duration) -> Result<Measured> {
    let keys = keys::spread(STREAMS);
    let mut connections = Vec::new();
    for key in &keys {
        let mut connection = Connection::open(&target.address_of(key), LIMIT).await?;
        expect(connection.call(&words(&format!("XGROUP CREATE {key} g $ MKSTREAM")), LIMIT).await?)?;
        connections.push(connection);
    }
    let schedule = Schedule::new(RATE, STREAMS, long);
    let consumers = connections.into_iter().zip(&keys).enumerate();
    let consumers =
        consumers.map(|(number, (connection, key))| consume(connection, key, schedule, number, long));
    let (parts, _) = tokio::try_join!(try_join_all(consumers), open::run(target, &keys, schedule, LIMIT))?;
    let mut sum = Measured::nothing(long)?;
    for part in parts {
        sum.add(part)?;
    }
    target.delete(&keys).await?;
    Ok(sum)
}

/// Reads all entries of one stream. It has one producer, so the n-th entry is that producer's n-th append.
async fn consume(
    mut connection: Connection,
    key: &str,
    schedule: Schedule,
    number: usize,
    long: Duration,
) -> Result<Measured> {
    let mut measured = Measured::nothing(long)?;
    let read = words(&format!("XREADGROUP GROUP g c COUNT 100 BLOCK 0 STREAMS {key} >"));
    while measured.all < schedule.count(number) {
        let reply = connection.call(&read, LIMIT).await?;
        let now = Instant::now();
        let count = entries(&reply).with_context(|| format!("XREADGROUP replied {}", show(&reply)))?.len();
        for index in measured.all..measured.all + count as u64 {
            schedule.record(&mut measured, number, index, now)?;
        }
    }
    Ok(measured)
}

/// The entries of one stream: `[[key, [entry, ...]]]`.
fn entries(reply: &Value) -> Option<&[Value]> {
    reply.array()?.first()?.array()?.get(1)?.array()
}
