//! The lateness of retries while many other entries of the same group wait in back-off.
//!
//! The first back-off step is a day, and the second is short. The measured entries are spread evenly among the others
//! and are claimed once, so that their XNACK ends the second attempt. Each is due one back-off after some moment
//! between the sending of its XNACK and the reply.

use std::collections::VecDeque;
use std::path::Path;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use tokio::time::{Instant, sleep, sleep_until};
use weir_harness::connection::show;
use weir_resp::{Value, decode_value};

use super::Retries;
use super::lateness::{self, millis_between};
use crate::benchmarks::queue::client::{Batch, Client, LOAD_BATCH};
use crate::benchmarks::queue::nodes::{DAY, GROUP, Nodes, Policy, SETTLE, create_group};
use crate::report::figures::{Figures, quantiles};
use crate::system::monitor::Monitor;

type Id = Vec<u8>;

/// The round trip of an entry's XNACK.
#[derive(Clone, Copy)]
struct Release {
    sent: SystemTime,
    replied: SystemTime,
}

pub(super) async fn measure(options: &Retries, dir: &Path, figures: &mut Figures) -> Result<()> {
    let nodes = Nodes::start(&options.setup, options.streams, dir).await?;
    let monitor = Monitor::start(nodes.pids.clone());
    let (waiting, count) = (options.per_stream(options.waiting), options.due_per_stream());
    append(options, &nodes, count, &monitor).await?;
    sleep(SETTLE).await;
    let before = nodes.memory().await?;
    let ids = release_waiting(options, &nodes, count, &monitor).await?;
    sleep(SETTLE).await;
    let pending = (waiting + count) * options.streams;
    nodes.memory().await?.report(&before, pending, "retries: memory per pending entry and node", figures);

    monitor.begin("releasing entries and waiting for their redelivery".into());
    let (start, backoff) = (Instant::now() + Duration::from_millis(200), backoff(options));
    let last_due = SystemTime::now() + options.offset(0, count) + backoff;
    let release = async |client: &mut Client, stream: usize| {
        release_paced(client, &ids[stream], |index| start + options.offset(stream, index)).await
    };
    let (releases, arrivals) =
        tokio::try_join!(nodes.each_stream(release), lateness::consume(&nodes, count, last_due, &monitor))?;

    lateness::report("retries", &arrivals, |stream, n| releases[stream][n].sent + backoff, figures)?;
    let least = lateness::delays_ms(&arrivals, |stream, n| releases[stream][n].replied + backoff);
    figures.add("retries: lateness from XNACK's reply (lower bound), p99", quantiles(least, [0.99])[0], "ms");
    let round_trips = releases.iter().flatten().map(|release| millis_between(release.sent, release.replied));
    let [p50, p99] = quantiles(round_trips.collect(), [0.5, 0.99]);
    figures.add("retries: XNACK round trip, p50", p50, "ms");
    figures.add("retries: XNACK round trip, p99", p99, "ms");
    check_waiting(options, &nodes).await
}

fn backoff(options: &Retries) -> Duration {
    Duration::from_millis(options.backoff_ms.unwrap_or((options.seconds as u64 + 1) * 1000))
}

/// Appends the entries that will wait, and `measured` numbered entries per stream among them.
pub(super) async fn append(
    options: &Retries,
    nodes: &Nodes,
    measured: usize,
    monitor: &Monitor,
) -> Result<()> {
    let length = options.per_stream(options.waiting) + measured;
    monitor.begin(format!("appending {} entries", length * options.streams));
    let number = |index: usize| {
        let number = index * measured / length;
        ((index + 1) * measured / length > number).then_some(number)
    };
    let load = async |client: &mut Client, _| {
        let add = format!("XADD {} *", client.key);
        client.load(length, monitor, |index| (add.clone(), number(index))).await
    };
    nodes.each_stream(load).await.map(drop)
}

/// Reads all entries and puts those without a number into back-off. Returns the IDs of the others by stream, which
/// are then in their second attempt.
pub(super) async fn release_waiting(
    options: &Retries,
    nodes: &Nodes,
    measured: usize,
    monitor: &Monitor,
) -> Result<Vec<Vec<Id>>> {
    monitor.begin(format!("putting {} entries into back-off", options.waiting));
    let max_pending = 2 * (options.per_stream(options.waiting) + measured);
    let policy = Policy { ack_wait: DAY, backoff: [DAY, backoff(options)], max_pending };
    let release = async |client: &mut Client, _| {
        create_group(client).await?;
        policy.apply(client).await?;
        let key = client.key.clone();
        let read = format!("XREADGROUP GROUP {GROUP} loader COUNT {LOAD_BATCH} STREAMS {key} >");
        let mut kept = Vec::new();
        loop {
            let mut batch = Batch::default();
            client.exchange("XACK", Some(&read), &mut batch).await?;
            if batch.is_empty() {
                break;
            }
            let mut released = Vec::new();
            for (id, number) in batch.ids().zip(batch.numbers()) {
                match number {
                    Some(_) => kept.push(id.to_vec()),
                    None => released.push(id),
                }
            }
            if !released.is_empty() {
                client.queue(&nack(&key, released.len()), released);
                client.flush().await?;
                client.receive().await.context("XNACK")?;
            }
            monitor.count(batch.len() as u64);
        }
        ensure!(kept.len() == measured, "{key} delivered {} numbered entries, not {measured}", kept.len());
        for ids in kept.chunks(LOAD_BATCH) {
            client.queue(&format!("XCLAIM {key} {GROUP} loader 0"), ids.iter().map(Vec::as_slice));
            client.flush().await?;
            let claimed = client.receive().await.context("XCLAIM")?;
            ensure!(matches!(claimed, Value::Array(all) if all.len() == ids.len()), "XCLAIM skipped entries");
        }
        Ok(kept)
    };
    let ids = nodes.each_stream(release).await?;
    check_waiting(options, nodes).await?;
    Ok(ids)
}

/// Checks the server's count of entries in back-off.
pub(super) async fn check_waiting(options: &Retries, nodes: &Nodes) -> Result<()> {
    let counters = [("waiting", options.per_stream(options.waiting)), ("dead-lettered", 0), ("dropped", 0)];
    nodes.each_stream(async |client, _| client.check_policy(GROUP, &counters).await).await.map(drop)
}

/// Releases each entry at `when(index)`, without waiting for earlier replies. Overdue entries share one XNACK.
async fn release_paced(
    client: &mut Client,
    ids: &[Id],
    when: impl Fn(usize) -> Instant,
) -> Result<Vec<Release>> {
    let (mut releases, mut in_flight, mut next) = (Vec::with_capacity(ids.len()), VecDeque::new(), 0);
    while releases.len() < ids.len() {
        tokio::select! {
            () = sleep_until(when(next)), if next < ids.len() => {
                let now = Instant::now();
                let count = (next..ids.len()).take(LOAD_BATCH).take_while(|index| when(*index) <= now).count();
                client.queue(&nack(&client.key, count), ids[next..next + count].iter().map(Vec::as_slice));
                in_flight.push_back((count, SystemTime::now()));
                client.flush().await?;
                next += count;
            }
            filled = client.wire.fill() => {
                filled?;
                let replied = SystemTime::now();
                while let Some(reply) = decode_value(&mut client.wire.input)? {
                    let (count, sent) = in_flight.pop_front().context("a reply without a command")?;
                    ensure!(reply == Value::Int(count as i64), "XNACK of {count} IDs replied {}", show(&reply));
                    releases.extend(std::iter::repeat_n(Release { sent, replied }, count));
                }
            }
        }
    }
    Ok(releases)
}

fn nack(key: &str, count: usize) -> String {
    format!("XNACK {key} {GROUP} FAIL IDS {count}")
}
