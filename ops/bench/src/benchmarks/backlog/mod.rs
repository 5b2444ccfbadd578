//! A backlog larger than memory: what it costs to write, restart with, replay and copy to a new node.

mod jetstream;
mod nodes;
mod phases;
mod replay;
mod streams;

use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};

use crate::driver::Setup;
use crate::load::entries::Entry;
use crate::report::figures::Figures;
use crate::servers::peers::repository;

/// Number of streams in both systems, each with one consumer.
const STREAMS: usize = 6;

const EXAMPLES: &str = "Examples:
  weir-bench backlog --entry random-1k --json backlog-1k.json
  weir-bench backlog --entry json-100 --skip replace,jetstream
  weir-bench backlog --size 20mb --jetstream-size 5mb --maxmemory 16mb --restarts 1

Sizes count payload bytes, in powers of ten. The disk needs room for three copies and their logs.";

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Phase {
    Restart,
    Replay,
    Replace,
    Jetstream,
}

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Backlog {
    /// The payload of each entry.
    #[arg(long, value_enum, default_value = "random-1k")]
    entry: Entry,
    /// Payload that every node holds in the end (default: 5gb, or 2gb of json-100).
    #[arg(long, value_parser = parse_size)]
    size: Option<u64>,
    /// First point of comparison (default: 8% of the size).
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    small: Option<u64>,
    /// Second point of comparison (default: 80% of the size).
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    large: Option<u64>,
    /// Payload before each point over which throughput is measured (default: half of --small).
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    window: Option<u64>,
    /// Payload that JetStream replays (default: 1gb, or 200mb of json-100, and at most the size).
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    jetstream_size: Option<u64>,
    /// The nodes' memory limit.
    #[arg(long, default_value = "256mb")]
    maxmemory: String,
    /// Entries that a consumer asks for at once, in both systems.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u64).range(1..))]
    batch: u64,
    /// Appends per second of the producers that run before and during a replay.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(10..))]
    rate: u32,
    /// Restarts per measurement, of which the median counts.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    restarts: u32,
    /// Phases to leave out, comma-separated.
    #[arg(long, value_enum, value_delimiter = ',')]
    skip: Vec<Phase>,
    #[command(flatten)]
    setup: Setup,
}

/// The sizes of a run, in entries per stream.
#[derive(Debug, Clone, Copy)]
struct Lengths {
    full: u64,
    small: u64,
    large: u64,
    window: u64,
    jetstream: u64,
}

impl Backlog {
    /// Prints what was measured even if a phase fails. The data is deleted in any case.
    pub(crate) async fn run(&self) -> Result<()> {
        let lengths = self.lengths()?;
        let nats = repository().join(".venv/bin/nats-server");
        let has_nats = nats.exists() || !self.wants(Phase::Jetstream);
        ensure!(has_nats, "nats-server is not installed; run ops/setup bench, or pass --skip jetstream");
        let title = format!(
            "{} of {} per node, maxmemory {}",
            self.label(lengths.full),
            self.entry.name(),
            self.maxmemory
        );
        let measure = async |dir: &Path, figures: &mut Figures, errors: &mut Vec<String>| {
            errors.extend(
                self.measure(lengths, nats, dir, figures).await.err().map(|error| format!("{error:#}")),
            );
        };
        self.setup.run(&title, measure).await
    }

    async fn measure(
        &self,
        lengths: Lengths,
        nats: PathBuf,
        dir: &Path,
        figures: &mut Figures,
    ) -> Result<()> {
        let mut peer = None;
        if self.wants(Phase::Jetstream) {
            let nats_dir = dir.join("nats");
            peer = Some(jetstream::measure(self, lengths.jetstream, nats, &nats_dir, figures).await?);
            std::fs::remove_dir_all(&nats_dir)?;
        }
        let weir = phases::measure(self, lengths, peer, &dir.join("weir"), figures).await?;
        if let Some((weir, peer)) = weir.zip(peer) {
            figures.at_least("cold replay, Weir / JetStream", weir / peer, "x", 1.0);
        }
        Ok(())
    }

    fn wants(&self, phase: Phase) -> bool {
        !self.skip.contains(&phase)
    }

    fn lengths(&self) -> Result<Lengths> {
        let (size, jetstream) = match self.entry {
            Entry::Random => (5_000_000_000, 1_000_000_000),
            Entry::Json => (2_000_000_000, 200_000_000),
        };
        let size = self.size.unwrap_or(size);
        let small = self.small.unwrap_or(size / 100 * 8);
        let length = |bytes: u64| bytes / (self.entry.bytes() * STREAMS) as u64;
        let lengths = Lengths {
            full: length(size),
            small: length(small),
            large: length(self.large.unwrap_or(size / 100 * 80)),
            window: length(self.window.unwrap_or(small / 2)),
            jetstream: length(self.jetstream_size.unwrap_or_else(|| size.min(jetstream))),
        };
        let Lengths { full, small, large, window, jetstream } = lengths;
        ensure!(window > 0 && jetstream > 0, "the sizes are too small; try --size 20mb");
        ensure!(
            window <= small && small + window <= large && large <= full,
            "the sizes must satisfy window <= small, small + window <= large, and large <= size"
        );
        Ok(lengths)
    }

    /// Payload bytes of all streams when each has `length` entries.
    fn payload(&self, length: u64) -> f64 {
        length as f64 * (self.entry.bytes() * STREAMS) as f64
    }

    fn label(&self, length: u64) -> String {
        match self.payload(length) {
            bytes if bytes >= 1e8 => format!("{:.2} GB", bytes / 1e9),
            bytes => format!("{:.1} MB", bytes / 1e6),
        }
    }
}

/// Reads `5gb`, `0.4GB`, `20mb` or a number of bytes. Unlike in the server's settings, `kb` is 1000 bytes.
fn parse_size(text: &str) -> Result<u64> {
    let text = text.to_ascii_lowercase();
    let units = [("gb", 1e9), ("mb", 1e6), ("kb", 1e3)];
    let split = units.iter().find_map(|(unit, factor)| Some((text.strip_suffix(unit)?, *factor)));
    let (number, factor) = split.unwrap_or((&text, 1.0));
    match number.trim().parse::<f64>() {
        Ok(number) if number > 0.0 && number.is_finite() => Ok((number * factor) as u64),
        _ => bail!("write a size such as 20mb or 0.4gb"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_decimal_and_positive() {
        assert_eq!(
            ["0.4GB", "20mb", "7"].map(|text| parse_size(text).unwrap()),
            [400_000_000, 20_000_000, 7]
        );
        assert!(["", "0", "-1gb", "5tb"].iter().all(|text| parse_size(text).is_err()));
    }
}
