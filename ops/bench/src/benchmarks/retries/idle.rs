//! The CPU use of nodes whose timers and retries are not due.
//!
//! An empty cluster runs at the same time as a control, so that changes in the machine's speed affect both alike.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use tokio::time::sleep;

use super::{Retries, redelivery, timers};
use crate::benchmarks::queue::nodes::{Nodes, SETTLE};
use crate::report::{figures::Figures, verdict::Bound};
use crate::system::{monitor::Monitor, usage::ThreadTimes};

const WINDOWS: u32 = 5;
/// The margin within which the CPU use counts as unchanged.
const RATIO_MAX: f64 = 1.1;

pub(super) async fn measure(options: &Retries, dir: &Path, figures: &mut Figures) -> Result<()> {
    let control = Nodes::start(&options.setup, options.streams, &dir.join("control")).await?;
    let nodes = Nodes::start(&options.setup, options.streams, &dir.join("loaded")).await?;
    // Connecting waits until the leaders are balanced.
    tokio::try_join!(control.connect(0), nodes.connect(0))?;
    let duration = Duration::from_secs(options.seconds as u64);
    eprintln!("measuring two empty clusters");
    sleep(SETTLE).await;
    let (empty, base) = sample(&nodes, &control, duration / 2).await?;
    figures.median("idle: CPU of three nodes, empty", empty.clone(), "% core", Bound::None);
    figures.median("idle: empty / empty control cluster", ratios(&empty, &base), "x", Bound::None);

    let monitor = Monitor::start(nodes.pids.clone());
    redelivery::append(options, &nodes, 0, &monitor).await?;
    redelivery::release_waiting(options, &nodes, 0, &monitor).await?;
    timers::load_waiting(options, &nodes, &monitor).await?;
    drop(monitor);
    eprintln!("measuring the loaded cluster and the empty one");
    // Loading leaves snapshots and block files to be written.
    sleep(duration / 2).await;
    let (loaded, base) = sample(&nodes, &control, duration).await?;
    let ratios = ratios(&loaded, &base);
    figures.median("idle: CPU of three nodes, with timers and retries", loaded, "% core", Bound::None);
    figures.median("idle: CPU of the empty control cluster meanwhile", base, "% core", Bound::None);
    figures.median(
        "idle: with timers and retries / empty control cluster",
        ratios,
        "x",
        Bound::AtMost(RATIO_MAX),
    );
    timers::check_waiting(options, &nodes).await?;
    redelivery::check_waiting(options, &nodes).await
}

/// The CPU use of both clusters in the same windows, in percent of one core.
async fn sample(first: &Nodes, second: &Nodes, duration: Duration) -> Result<(Vec<f64>, Vec<f64>)> {
    let percent = async |nodes: &Nodes| {
        let (before, began) = (ThreadTimes::of(&nodes.pids)?, Instant::now());
        sleep(duration / WINDOWS).await;
        anyhow::Ok(
            100.0 * ThreadTimes::of(&nodes.pids)?.seconds_since(&before) / began.elapsed().as_secs_f64(),
        )
    };
    let mut windows = Vec::new();
    for _ in 0..WINDOWS {
        windows.push(tokio::try_join!(percent(first), percent(second))?);
    }
    Ok(windows.into_iter().unzip())
}

fn ratios(values: &[f64], bases: &[f64]) -> Vec<f64> {
    values.iter().zip(bases).map(|(value, base)| value / base).collect()
}
