//! Whether a group whose filter matches one entry in a hundred keeps up with producers at full speed.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use weir_harness::connection::show;

use super::Keys;
use super::stream::{LOADERS, create_group, field, items, supports};
use crate::benchmarks::queue::client::{Batch, LOAD_BATCH};
use crate::benchmarks::queue::nodes::{GROUP, Nodes};
use crate::benchmarks::queue::rounds::alternate;
use crate::load::wire::PATIENCE;
use crate::report::figures::{Figures, quantiles};
use crate::report::verdict::Bound;
use crate::system::monitor::Monitor;

const STREAM: &str = "filter";
const TYPES: usize = 100;
const FILTER: &str = "FILTER t 1 type-00";
const WORKERS: usize = 4;
/// A group that falls behind needs longer than a throughput round to show it.
const ROUND_FACTOR: u32 = 4;

struct Variant {
    name: &'static str,
    options: &'static str,
    /// The workers get the entries whose type is below this.
    types_read: usize,
}

const VARIANTS: [Variant; 3] = [
    Variant { name: "filter", options: FILTER, types_read: 1 },
    Variant { name: "no filter", options: "", types_read: TYPES },
    Variant { name: "no workers", options: "", types_read: 0 },
];

struct Outcome {
    appends_per_second: f64,
    /// The group's `lag` when the producers stopped.
    lag: f64,
    /// From then until the workers had the last entry.
    catch_up_ms: f64,
    /// From the creation of an entry in the producer until a worker had it.
    delay_p99_ms: f64,
}

pub(super) async fn measure(
    options: &Keys,
    nodes: &Nodes,
    monitor: &Monitor,
    figures: &mut Figures,
) -> Result<()> {
    if !supports(nodes, FILTER).await? {
        return Ok(());
    }
    monitor.begin("appending at full speed".into());
    let duration = Duration::from_millis(options.round_ms) * ROUND_FACTOR;
    let run = async |variant: usize| round(nodes, monitor, &VARIANTS[variant], duration).await;
    let outcomes = alternate(VARIANTS.len(), options.rounds, run).await?;
    for (Variant { name, options, types_read }, rounds) in VARIANTS.iter().zip(&outcomes) {
        let mut add = |figure: &str, unit, bound, value: fn(&Outcome) -> f64| {
            figures.median(format!("{name}: {figure}"), rounds.iter().map(value).collect(), unit, bound);
        };
        add("producers", "entries/s", Bound::None, |round| round.appends_per_second);
        if *types_read > 0 {
            let bound = if options.is_empty() { Bound::None } else { Bound::AtMost(100.0) };
            add("lag when the producers stop", "entries", Bound::None, |round| round.lag);
            add("time to catch up", "ms", bound, |round| round.catch_up_ms);
            add("from append to delivery, p99", "ms", Bound::None, |round| round.delay_p99_ms);
        }
    }
    for (Variant { name, .. }, rounds) in VARIANTS.iter().zip(&outcomes).skip(1) {
        let ratios = outcomes[0].iter().zip(rounds).map(|(a, b)| a.appends_per_second / b.appends_per_second);
        figures.median(format!("filter / {name}: producers' rate"), ratios.collect(), "x", Bound::None);
    }
    Ok(())
}

async fn round(nodes: &Nodes, monitor: &Monitor, variant: &Variant, duration: Duration) -> Result<Outcome> {
    let mut client = nodes.open(STREAM).await?;
    create_group(&mut client, GROUP, variant.options).await?;
    let (appended, stopped, last_delivery) = (Cell::new(0), Cell::new(None), Cell::new(Duration::ZERO));
    let (delays, began) = (RefCell::new(Vec::new()), Instant::now());
    let expected = || appended.get() / TYPES * variant.types_read;

    let produce = async |_| {
        let mut client = nodes.open(STREAM).await?;
        let add = |index: usize| {
            (format!("XADD {STREAM} * n {} t type-{:02}", began.elapsed().as_micros(), index % TYPES), None)
        };
        loop {
            client.load(LOAD_BATCH, monitor, add).await?;
            appended.set(appended.get() + LOAD_BATCH);
            if began.elapsed() >= duration {
                return anyhow::Ok(());
            }
        }
    };
    let producers = async {
        try_join_all((0..LOADERS).map(produce)).await?;
        let took = began.elapsed();
        stopped.set(Some(took));
        let groups = client.call(&format!("XINFO GROUPS {STREAM}")).await?;
        let lag: f64 =
            show(field(items(&groups)?.first().context("the group is missing")?, "lag")?).parse()?;
        anyhow::Ok((took, lag))
    };
    let work = async |number| {
        let (mut client, mut batch) = (nodes.open(STREAM).await?, Batch::default());
        let read =
            format!("XREADGROUP GROUP {GROUP} c{number} COUNT {LOAD_BATCH} BLOCK 100 STREAMS {STREAM} >");
        let ack = format!("XACK {STREAM} {GROUP}");
        while stopped.get().is_none() || delays.borrow().len() < expected() {
            ensure!(began.elapsed() < duration + PATIENCE, "the group did not catch up");
            client.exchange(&ack, Some(&read), &mut batch).await?;
            let now = began.elapsed();
            for created_micros in batch.numbers().flatten() {
                delays.borrow_mut().push(1e3 * now.as_secs_f64() - created_micros as f64 / 1e3);
                last_delivery.set(now);
            }
        }
        client.exchange(&ack, None, &mut batch).await
    };
    let workers = if variant.types_read > 0 { WORKERS } else { 0 };
    let ((took, lag), _) = tokio::try_join!(producers, try_join_all((0..workers).map(work)))?;

    let delays = delays.take();
    ensure!(delays.len() == expected(), "the workers got {} entries, not {}", delays.len(), expected());
    client.check(&format!("DEL {STREAM}"), 1).await?;
    Ok(Outcome {
        appends_per_second: appended.get() as f64 / took.as_secs_f64(),
        lag,
        catch_up_ms: 1e3 * last_delivery.get().saturating_sub(took).as_secs_f64(),
        delay_p99_ms: quantiles(delays, [0.99])[0],
    })
}
