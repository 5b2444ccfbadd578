//! Times a replay from a cold page cache, and the latency of producers meanwhile, the same way for both systems.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::{Backlog, STREAMS};
use crate::load::open::{self, Schedule};
use crate::load::{Measured, keys, target::Target};
use crate::report::figures::Figures;

/// The producers run in slices, because the duration of the replay is not known in advance.
const SLICE: Duration = Duration::from_secs(1);
const IDLE_SLICES: usize = 5;
/// A virtual machine can pause a few seconds after it has freed gigabytes of page cache. That would raise the idle p99,
/// and so hide the cost of the replay.
const SETTLING_TIME: Duration = Duration::from_secs(10);

/// Returns entries per second. `replay` consumes `length` entries of each stream.
pub(super) async fn measure(
    options: &Backlog,
    system: &str,
    target: &Target,
    dir: &Path,
    length: u64,
    replay: impl Future<Output = Result<()>>,
    figures: &mut Figures,
) -> Result<f64> {
    drop_page_cache(dir)?;
    tokio::time::sleep(SETTLING_TIME).await;
    let idle = produce(target.clone(), options.rate, |slices| slices < IDLE_SLICES).await??;
    // The servers may have read their files again in the meantime.
    drop_page_cache(dir)?;
    let running = Arc::new(());
    let watched = Arc::downgrade(&running);
    let producers = produce(target.clone(), options.rate, move |_| watched.strong_count() > 0);
    let began = Instant::now();
    replay.await?;
    let seconds = began.elapsed().as_secs_f64();
    drop(running);

    let per_second = length as f64 * STREAMS as f64 / seconds;
    let name = format!("{system}: cold replay of {}, batches of {}", options.label(length), options.batch);
    figures.add(&name, per_second, "entries/s");
    figures.add(name, options.payload(length) / 1e6 / seconds, "MB/s");
    let name = format!("{system}: p99 of {} appends/s", options.rate);
    let idle = idle.quantile_ms(0.99);
    figures.add(format!("{name}, idle"), idle, "ms");
    // A change of leader ends an open loop. The other results remain valid.
    let busy = producers.await?.inspect_err(|error| eprintln!("  the producers failed: {error:#}"));
    let busy = busy.map_or(f64::NAN, |busy| busy.quantile_ms(0.99));
    figures.add(format!("{name}, during the replay"), busy, "ms");
    let name = format!("{name}, replay / idle");
    figures.add(name, busy / idle, "x");
    Ok(per_second)
}

/// Appends 100 B entries to other streams on the same servers, while `goes_on` holds for the number of slices done.
///
/// It has its own thread, so that the consumers' parsing does not count as latency.
fn produce(
    target: Target,
    rate: u32,
    goes_on: impl Fn(usize) -> bool + Send + 'static,
) -> tokio::task::JoinHandle<Result<Measured>> {
    tokio::task::spawn_blocking(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let keys = keys::spread(STREAMS + 3).split_off(STREAMS);
        let mut all = Measured::nothing(SLICE)?;
        for done in 1.. {
            let schedule = Schedule::new(rate, keys.len(), SLICE);
            all.add(runtime.block_on(open::run(&target, &keys, schedule, SLICE))?.measured)?;
            if !goes_on(done) {
                break;
            }
        }
        Ok(all)
    })
}

/// Evicts the files below `dir` from the page cache. Dirty pages cannot be evicted, so they are written first.
fn drop_page_cache(dir: &Path) -> Result<()> {
    ensure!(Command::new("sync").arg("-f").arg(dir).status()?.success(), "cannot sync {}", dir.display());
    let mut directories = vec![dir.to_owned()];
    while let Some(directory) = directories.pop() {
        // The servers are running, and may delete files at any time.
        for file in std::fs::read_dir(directory).into_iter().flatten().flatten() {
            let path = file.path();
            if path.is_dir() {
                directories.push(path);
            } else if path.is_file() {
                let input = format!("if={}", path.display());
                let output = Command::new("dd").args([&input, "iflag=nocache", "count=0"]).output()?;
                ensure!(
                    output.status.success() || !path.exists(),
                    "{}",
                    String::from_utf8_lossy(&output.stderr)
                );
            }
        }
    }
    Ok(())
}
