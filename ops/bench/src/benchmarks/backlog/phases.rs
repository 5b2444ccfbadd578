//! Weir's part of the run: one pass that writes the backlog, pausing at two sizes, then replays and copies it.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use futures_util::future::try_join_all;

use super::nodes::{Nodes, STEADY, SUBJECT};
use super::{Backlog, Lengths, Phase, STREAMS, replay, streams};
use crate::report::{figures::Figures, median};
use crate::system::usage::{Usage, bytes_written, resident_bytes, wait_for_idle_disk};

const RSS_MAX_MB: f64 = 512.0;
const AMPLIFICATION_MAX: f64 = 2.5;

/// Counters at one length of the streams. Those of processes are means over the [`STEADY`] nodes.
#[derive(Clone, Copy, Default)]
struct Sample {
    length: u64,
    process_written: f64,
    /// A node's share of what the device was given to write, by any process.
    device_written: f64,
    resident: f64,
    pinned: f64,
}

/// What is compared between the small and the large backlog.
struct Point {
    sample: Sample,
    per_second: f64,
    /// Seconds with the log as it was found, and after a checkpoint.
    restart: Option<[f64; 2]>,
}

struct Run<'a> {
    options: &'a Backlog,
    dir: &'a Path,
    figures: &'a mut Figures,
    nodes: Nodes,
    length: u64,
    writing_peak_mb: f64,
    refused: u64,
}

/// Returns the entries per second of the cold replay, unless it is skipped. `peer` is that of JetStream.
pub(super) async fn measure(
    options: &Backlog,
    lengths: Lengths,
    peer: Option<f64>,
    dir: &Path,
    figures: &mut Figures,
) -> Result<Option<f64>> {
    let nodes = Nodes::start(options, dir).await?;
    let mut run = Run { options, dir, figures, nodes, length: 0, writing_peak_mb: 0.0, refused: 0 };
    let done = run.all(lengths, peer).await;
    if done.is_err() {
        // The logs are about to be deleted with the data.
        for node in 0..run.nodes.cluster.len() {
            if let Ok(process) = run.nodes.cluster.process(node) {
                eprintln!("the log of n{} ends with:\n{}", node + 1, process.tail());
            }
        }
    }
    done
}

impl Run<'_> {
    async fn all(&mut self, lengths: Lengths, peer: Option<f64>) -> Result<Option<f64>> {
        let empty = self.sample().await?;
        let small = self.point(lengths.small, lengths.window, empty).await?;
        let large = self.point(lengths.large, lengths.window, empty).await?;
        self.compare(&small, &large);
        self.write_until(lengths.full).await?;
        self.figures.at_most("peak RSS of a node, writing", self.writing_peak_mb, "MB", RSS_MAX_MB);
        self.figures.at_most("appends refused with -OOM", self.refused as f64, "", 0.0);
        let info = self.nodes.info(STEADY[0]).await?;
        for field in [
            "used_memory_pinned",
            "used_memory_stream_cache",
            "stream_cache_limit",
            "used_disk_streams",
            "used_disk_block_files",
        ] {
            self.figures.add(format!("INFO {field} after writing"), info.number(field) / 1e6, "MB");
        }
        let mut replayed = None;
        if self.options.wants(Phase::Replay) {
            // At full speed, a replay takes all the CPU time of a small machine, and producers queue for it.
            if peer.is_some() {
                self.replay("Weir at JetStream's rate", lengths.jetstream, peer).await?;
            }
            replayed = Some(self.replay("Weir", self.length, None).await?);
        }
        if self.options.wants(Phase::Replace) {
            self.nodes.monitor.begin("replacing a node with an empty one".into());
            let seconds = self.nodes.replace().await?;
            self.figures.add("replacing a node, until it has caught up and votes", seconds, "s");
            self.report_peak("replacing");
        }
        self.nodes.cluster.assert_all_run()?;
        Ok(replayed)
    }

    /// Returns entries per second.
    async fn write_until(&mut self, length: u64) -> Result<f64> {
        let (nodes, count) = (&self.nodes, length - self.length);
        nodes.balanced().await?;
        nodes.monitor.begin(format!("writing up to {}", self.options.label(length)));
        let seeds = nodes.cluster.addresses();
        // Two connections per stream, so that the servers have work while one of them prepares its next batch.
        let shares = nodes.keys.iter().flat_map(|key| [(key, count / 2), (key, count - count / 2)]);
        let writers = shares
            .map(|(key, count)| streams::append(&seeds, key, self.options.entry, count, &nodes.monitor));
        let began = Instant::now();
        self.refused += try_join_all(writers).await?.iter().sum::<u64>();
        let seconds = began.elapsed().as_secs_f64();
        let lengths = nodes.lengths().await?;
        try_join_all((0..nodes.cluster.len()).map(|node| nodes.caught_up(node, &lengths))).await?;
        self.writing_peak_mb = self.writing_peak_mb.max(nodes.monitor.peak_megabytes());
        self.length = length;
        Ok(count as f64 * STREAMS as f64 / seconds)
    }

    async fn sample(&mut self) -> Result<Sample> {
        wait_for_idle_disk(self.dir).await?;
        let device_written = Usage::of(&[], self.dir)?.disk_bytes / self.nodes.cluster.len() as f64;
        let mut sample = Sample { length: self.length, device_written, ..Sample::default() };
        let count = STEADY.len() as f64;
        for node in STEADY {
            let pid = self.nodes.cluster.process(node)?.pid();
            sample.process_written += bytes_written(pid)? / count;
            sample.resident += resident_bytes(pid)? / count;
            sample.pinned += self.nodes.info(node).await?.number("used_memory_pinned") / count;
        }
        Ok(sample)
    }

    async fn point(&mut self, length: u64, window: u64, empty: Sample) -> Result<Point> {
        self.write_until(length - window).await?;
        let before = self.sample().await?;
        let per_second = self.write_until(length).await?;
        let sample = self.sample().await?;
        let at = format!("at {}", self.options.label(length));
        let last = format!("{at}, last {}", self.options.label(window));
        self.figures.add(format!("{last}: appends"), per_second, "entries/s");
        self.report_amplification(&last, before, sample);
        self.report_amplification(&format!("{at}, cumulative"), empty, sample);
        self.figures.add(format!("{at}: RSS"), sample.resident / 1e6, "MB");
        self.figures.add(format!("{at}: pinned memory"), sample.pinned / 1e6, "MB");
        let mut restart = None;
        if self.options.wants(Phase::Restart) {
            self.nodes.monitor.begin(format!("restarting a node {at}"));
            let as_found = self.restarts(&format!("{at}, as found")).await?;
            self.nodes.checkpoint().await?;
            restart = Some([as_found, self.restarts(&format!("{at}, after SAVE")).await?]);
            self.report_peak(&format!("restarting {at}"));
        }
        Ok(Point { sample, per_second, restart })
    }

    /// Returns the median in seconds.
    async fn restarts(&mut self, when: &str) -> Result<f64> {
        let tail = self.nodes.info(SUBJECT).await?.log_tail();
        self.figures.add(format!("{when}: log after the last checkpoints"), tail, "entries");
        let mut times = Vec::new();
        for _ in 0..self.options.restarts {
            times.push(self.nodes.restart().await?);
        }
        eprintln!("  restarts took {times:.3?} s");
        let seconds = median(times);
        self.figures.add(format!("{when}: restart after kill -9"), seconds * 1e3, "ms");
        Ok(seconds)
    }

    fn compare(&mut self, small: &Point, large: &Point) {
        let (from, to) = (small.sample, large.sample);
        let (first, second) = (self.options.label(from.length), self.options.label(to.length));
        let (between, ratio) = (format!("{first} to {second}"), format!("{second} / {first}"));
        self.report_amplification(&between, from, to);
        let entries = (to.length - from.length) as f64 * STREAMS as f64;
        self.figures.add(
            format!("{between}: RSS per cold entry"),
            (to.resident - from.resident) / entries,
            "B",
        );
        self.figures.add(
            format!("{between}: pinned per cold entry"),
            (to.pinned - from.pinned) / entries,
            "B",
        );
        self.figures.at_least(format!("{ratio}: appends"), large.per_second / small.per_second, "x", 0.9);
        if let Some((small, large)) = small.restart.zip(large.restart) {
            self.figures.at_most(format!("{ratio}: restart, as found"), large[0] / small[0], "x", 2.0);
            self.figures.at_most(format!("{ratio}: restart, after SAVE"), large[1] / small[1], "x", 2.0);
        }
    }

    /// Neither source is exact: a process is charged for whole folios, and the device also serves other programs.
    fn report_amplification(&mut self, span: &str, from: Sample, to: Sample) {
        let payload = self.options.payload(to.length - from.length);
        for (source, bytes) in [
            ("process", to.process_written - from.process_written),
            ("device", to.device_written - from.device_written),
        ] {
            let name = format!("{span}: written / appended, {source}");
            self.figures.at_most(name, bytes / payload, "x", AMPLIFICATION_MAX);
        }
    }

    fn report_peak(&mut self, activity: &str) {
        let peak = self.nodes.monitor.peak_megabytes();
        self.figures.at_most(format!("peak RSS of a node, {activity}"), peak, "MB", RSS_MAX_MB);
    }

    /// A new group reads the first `length` entries of each stream, at `pace` entries per second in all.
    async fn replay(&mut self, name: &str, length: u64, pace: Option<f64>) -> Result<f64> {
        let (nodes, options) = (&self.nodes, self.options);
        let seeds = nodes.cluster.addresses();
        for key in &nodes.keys {
            streams::call(&seeds, key, &["XGROUP", "CREATE", key, name, "0"]).await?;
        }
        let target = nodes.balanced().await?;
        nodes.monitor.begin(format!("{name}: replaying with a cold page cache"));
        let interval = pace.map_or(Duration::ZERO, |pace| Duration::from_secs_f64(STREAMS as f64 / pace));
        let consumers = nodes.keys.iter().zip(0..).map(|(key, position)| {
            // Paced consumers take turns.
            let delay = interval.mul_f64(options.batch as f64) * position / STREAMS as u32;
            let reading = streams::Reading { group: name, length, batch: options.batch, delay, interval };
            streams::consume(&seeds, key, options.entry, reading, &nodes.monitor)
        });
        let all = async { try_join_all(consumers).await.map(drop) };
        let per_second = replay::measure(options, name, &target, self.dir, length, all, self.figures).await?;
        self.report_peak(&format!("consuming {}", options.label(length)));
        Ok(per_second)
    }
}
