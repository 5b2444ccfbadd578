//! How long an entry takes from its producer to a consumer that waits for it, at a steady rate.
//!
//! An open loop: entries are due at fixed moments. One that leaves late because the answer before it was late counts from
//! when it was due, so that a slow server cannot hide behind producers that wait for it.

use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use tokio::time::{Instant, sleep_until};
use weir_harness::connection::{Connection, words};
use weir_resp::Value;

use crate::Plan;
use crate::compare::take_turns;
use crate::complexity::expect;
use crate::load::Measured;
use crate::report::{Report, Row};
use crate::servers::Kind;
use crate::servers::peers::Programs;
use crate::servers::target::Target;
use crate::targets::{Figure, Verdict};

/// Each with a producer and a consumer that waits.
const STREAMS: u32 = 20;
/// Entries a second, over all streams.
const RATE: u32 = 2000;
const LIMIT: Duration = Duration::from_secs(20);
const WORK: &str = "XADD to a waiting XREADGROUP";

/// Weir beside redis-server, in rounds that take turns.
pub(crate) async fn measure(plan: &Plan, programs: &Programs, report: &mut Report) -> Result<()> {
    let load = format!("{RATE}/s");
    let what = format!("{WORK}, {load}");
    let kinds = [Kind::Weir, Kind::RedisAlways];
    let (servers, rounds) = take_turns(&kinds, plan, programs, &what, async |server, round| {
        one_round(&server.target().await?, round, plan.round).await
    })
    .await?;
    for (server, rounds) in servers.iter().zip(&rounds) {
        report.rows.push(Row::of(WORK, &load, server.kind.name(), rounds));
    }
    for (figure, bound) in [(Figure::P50, 2.0), (Figure::P99, 1.0)] {
        let ratios = figure.ratios(&rounds[0], &rounds[1]);
        report.verdicts.push(Verdict::of_ratios(what.clone(), kinds[1].name(), figure, ratios, bound));
    }
    Ok(())
}

async fn one_round(target: &Target, round: usize, long: Duration) -> Result<Measured> {
    let keys: Vec<String> = (0..STREAMS).map(|n| format!("delivery:{round}:{n}")).collect();
    let origin = Instant::now() + Duration::from_millis(500);
    let until = origin + long;
    let (mut producers, mut consumers) = (Vec::new(), Vec::new());
    for (n, key) in (0..STREAMS).zip(keys) {
        let address = target.address_of(&key);
        let mut connection = Connection::open(&address, LIMIT).await?;
        let group = format!("XGROUP CREATE {key} g $ MKSTREAM");
        expect(connection.call(&words(&group), LIMIT).await?)?;
        consumers.push(tokio::spawn(consume(connection, key.clone(), origin, long)));
        let connection = Connection::open(&address, LIMIT).await?;
        producers.push(tokio::spawn(produce(
            connection,
            key,
            origin,
            origin + n * Duration::from_secs(1) / RATE,
            until,
        )));
    }
    for producer in producers {
        producer.await??;
    }
    let mut sum = Measured::nothing(long)?;
    for consumer in consumers {
        sum.add(consumer.await??)?;
    }
    Ok(sum)
}

/// Adds entries that say when they left, in microseconds since `origin`; then one that ends the consumer.
async fn produce(
    mut connection: Connection,
    key: String,
    origin: Instant,
    mut due: Instant,
    until: Instant,
) -> Result<()> {
    while due < until {
        let is_late = Instant::now() > due;
        sleep_until(due).await;
        // A timer has milliseconds; that is not the server's fault.
        let left = if is_late { due } else { Instant::now() };
        let line = format!("XADD {key} * at {}", (left - origin).as_micros());
        expect(connection.call(&words(&line), LIMIT).await?)?;
        due += STREAMS * Duration::from_secs(1) / RATE;
    }
    expect(connection.call(&words(&format!("XADD {key} * end 1")), LIMIT).await?)?;
    Ok(())
}

/// Waits for entries until the one that ends it.
async fn consume(
    mut connection: Connection,
    key: String,
    origin: Instant,
    long: Duration,
) -> Result<Measured> {
    let mut measured = Measured::nothing(long)?;
    let read = words(&format!("XREADGROUP GROUP g c COUNT 100 BLOCK 0 STREAMS {key} >"));
    loop {
        let reply = expect(connection.call(&read, LIMIT).await?)?;
        let now = origin.elapsed();
        for fields in entries(&reply).context("XREADGROUP answers no entries")? {
            let [name, value] = fields else { return Err(anyhow!("an entry has one field")) };
            if name.bytes().is_some_and(|name| name == "end") {
                return Ok(measured);
            }
            let left: u64 = std::str::from_utf8(value.bytes().context("a number")?)?.parse()?;
            measured.latency_us.record(u64::try_from(now.as_micros())?.saturating_sub(left))?;
            measured.answered += 1;
            measured.all += 1;
        }
    }
}

/// The fields of the entries of one stream: `[[key, [[id, fields], ...]]]`.
fn entries(reply: &Value) -> Option<Vec<&[Value]>> {
    fn items(value: &Value) -> Option<&[Value]> {
        if let Value::Array(items) = value { Some(items) } else { None }
    }
    let stream = items(items(reply)?.first()?)?;
    items(stream.get(1)?)?.iter().map(|entry| items(items(entry)?.get(1)?)).collect()
}
