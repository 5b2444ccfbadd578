//! Collects numbers; prints an aligned table, or JSON.

pub(crate) mod chart;
pub(crate) mod figures;
pub(crate) mod page;
pub(crate) mod rounds;
pub(crate) mod sweep;
pub(crate) mod verdict;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;

use crate::kind::Kind;
use crate::load::Measured;
use crate::report::rounds::Rounds;
use verdict::Verdict;

/// One row of the throughput table: medians over the rounds.
#[derive(Debug, Serialize)]
pub(crate) struct Row {
    pub(crate) work: String,
    pub(crate) load: String,
    pub(crate) server: String,
    pub(crate) per_second: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) p999_ms: f64,
    /// CPU microseconds of all the server's processes for one command.
    pub(crate) cpu_us: f64,
    /// Bytes that the disk wrote for one command.
    pub(crate) disk_bytes: f64,
    /// Always 0 and `None`, because an error reply fails the run. Kept for readers of the JSON.
    pub(crate) errors: u64,
    pub(crate) error: Option<String>,
}

impl Row {
    /// The median round of each figure.
    pub(crate) fn of(work: &str, load: &str, server: &str, rounds: &[Measured]) -> Row {
        let figure = |read: fn(&Measured) -> f64| median(rounds.iter().map(read).collect());
        Row {
            work: work.into(),
            load: load.into(),
            server: server.into(),
            per_second: figure(Measured::per_second),
            p50_ms: figure(|m| m.quantile_ms(0.5)),
            p99_ms: figure(|m| m.quantile_ms(0.99)),
            p999_ms: figure(|m| m.quantile_ms(0.999)),
            cpu_us: figure(Measured::cpu_us),
            disk_bytes: figure(Measured::disk_bytes_each),
            errors: 0,
            error: None,
        }
    }
}

/// The median; 0 of no numbers, and NaN if any is NaN, which meets no target.
pub(crate) fn median(mut numbers: Vec<f64>) -> f64 {
    numbers.sort_by(f64::total_cmp);
    match numbers.len() {
        _ if numbers.iter().any(|number| number.is_nan()) => f64::NAN,
        0 => 0.0,
        count => numbers[(count - 1) / 2].midpoint(numbers[count / 2]),
    }
}

/// Processor, number of cores and system.
fn machine() -> String {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let info = read("/proc/cpuinfo");
    let model =
        info.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": ")).map(|(_, name)| name);
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let kernel = read("/proc/sys/kernel/osrelease");
    format!("{cores} cores of {}, Linux {}", model.unwrap_or("an unknown processor"), kernel.trim())
}

/// A single figure with the target it is held against.
#[derive(Debug, Serialize)]
pub(crate) struct Figure {
    pub(crate) name: String,
    pub(crate) value: f64,
    pub(crate) unit: &'static str,
    pub(crate) note: String,
}

/// What one call of a command costs on a stream of so many entries (`+` so many other groups and streams).
#[derive(Debug, Serialize)]
pub(crate) struct Cost {
    pub(crate) command: String,
    pub(crate) server: &'static str,
    pub(crate) entries: String,
    /// Median microseconds.
    pub(crate) us: f64,
}

/// The values of [`Cost::server`].
pub(crate) const WEIR: &str = "weir";
pub(crate) const REDIS: &str = "redis";

/// Whether a cost grows: to more than twice, and by more than what a busy machine adds to a call. Three nanoseconds for each
/// of 100,000 entries are as much.
pub(crate) fn grows(small: f64, large: f64) -> bool {
    large > 2.0 * small && large > small + 300.0
}

/// Figures that are read side by side.
#[derive(Debug, Serialize)]
pub(crate) struct Table {
    pub(crate) title: String,
    pub(crate) columns: Vec<String>,
    pub(crate) rows: Vec<(String, Vec<f64>)>,
}

/// All that was measured.
#[derive(Debug, Serialize)]
pub(crate) struct Report {
    /// What it was measured on.
    pub(crate) machine: String,
    /// Version of each program that was available.
    pub(crate) versions: BTreeMap<&'static str, String>,
    pub(crate) rows: Vec<Row>,
    pub(crate) verdicts: Vec<Verdict>,
    pub(crate) figures: Vec<Figure>,
    pub(crate) costs: Vec<Cost>,
    pub(crate) tables: Vec<Table>,
    pub(crate) sweep: Vec<sweep::Point>,
    /// Peers that are not installed.
    pub(crate) missing: BTreeSet<&'static str>,
    /// The error of each benchmark that failed.
    pub(crate) failures: Vec<String>,
}

impl Report {
    pub(crate) fn new() -> Self {
        Report {
            machine: machine(),
            versions: BTreeMap::new(),
            rows: Vec::new(),
            verdicts: Vec::new(),
            figures: Vec::new(),
            costs: Vec::new(),
            tables: Vec::new(),
            sweep: Vec::new(),
            missing: BTreeSet::new(),
            failures: Vec::new(),
        }
    }

    pub(crate) fn figure(&mut self, name: &str, value: f64, unit: &'static str, note: impl Into<String>) {
        let note = note.into();
        eprintln!("  {name}: {value:.3} {unit}  {note}");
        self.figures.push(Figure { name: name.into(), value, unit, note });
    }

    /// Adds one row per system.
    pub(crate) fn add_rows(&mut self, work: &str, load: &str, rounds: &Rounds<Measured>) {
        self.rows.extend(rounds.0.iter().map(|(kind, rounds)| Row::of(work, load, kind.name(), rounds)));
    }

    /// A peer that is not installed.
    pub(crate) fn left_out(&mut self, peer: &'static str) {
        self.missing.insert(peer);
    }

    /// A figure by name.
    pub(crate) fn value(&self, name: &str) -> Option<f64> {
        self.figures.iter().find(|figure| figure.name == name).map(|figure| figure.value)
    }

    /// Weir's p50 of one connection over what the disk and the network take, if all was measured.
    pub(crate) fn floor_of_one_connection(&mut self) {
        let one = self.rows.iter().find(|row| row.load == "1 connection" && row.server == Kind::Weir.name());
        let (Some(disk), Some(net), Some(p50_ms)) = (
            self.value("fdatasync p50, 3 writers at once"),
            self.value("loopback round trip p50"),
            one.map(|row| row.p50_ms),
        ) else {
            return;
        };
        let floor = disk + 2.0 * net;
        let note = format!("floor {floor:.3} ms = 3 writers' fdatasync + 2 round trips; target 2x");
        self.figure("p50 of one connection over the floor", p50_ms / floor, "x", note);
    }

    pub(crate) fn json(&self) -> String {
        serde_json::to_string_pretty(self).expect("numbers and names")
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.machine)?;
        let versions: Vec<String> =
            self.versions.iter().map(|(name, version)| format!("{name} {version}")).collect();
        writeln!(f, "{}", versions.join(", "))?;
        self.rows_to(f)?;
        sweep::write_table(f, &self.sweep)?;
        self.costs_to(f)?;
        for table in &self.tables {
            write!(f, "\n{table}")?;
        }
        writeln!(f)?;
        for figure in &self.figures {
            writeln!(f, "{:<46}{:>12.3} {:<6}{}", figure.name, figure.value, figure.unit, figure.note)?;
        }
        if !self.figures.is_empty() {
            writeln!(f)?;
        }
        verdict::write_table(f, &self.verdicts)?;
        if !self.missing.is_empty() {
            let names: Vec<&str> = self.missing.iter().copied().collect();
            writeln!(f, "\nnot measured, not installed (ops/setup bench): {}", names.join(", "))?;
        }
        Ok(())
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:<40}", self.title)?;
        for column in &self.columns {
            write!(f, "{column:>22}")?;
        }
        writeln!(f)?;
        for (name, figures) in &self.rows {
            write!(f, "  {name:<38}")?;
            for figure in figures {
                write!(f, "{figure:>22.2}")?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

impl Report {
    fn rows_to(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut last = None;
        for row in &self.rows {
            if last != Some((&row.work, &row.load)) {
                last = Some((&row.work, &row.load));
                let head = format!("{}, {}", row.work, row.load);
                writeln!(
                    f,
                    "\n{head:<50}{:>10}{:>10}{:>10}{:>10}{:>9}{:>10}",
                    "ops/s", "p50 ms", "p99 ms", "p99.9 ms", "CPU us", "disk B"
                )?;
            }
            writeln!(
                f,
                "  {:<48}{:>10.0}{:>10.3}{:>10.3}{:>10.3}{:>9.1}{:>10.0}",
                row.server, row.per_second, row.p50_ms, row.p99_ms, row.p999_ms, row.cpu_us, row.disk_bytes,
            )?;
        }
        Ok(())
    }

    fn cost(&self, command: &str, server: &str, entries: &str) -> Option<f64> {
        let same = |c: &&Cost| c.command == command && c.server == server && c.entries == entries;
        self.costs.iter().find(same).map(|cost| cost.us)
    }

    /// Of each command its cost at one size over that at another.
    pub(crate) fn cost_ratios(&self, server: &str, small: &str, large: &str) -> Vec<f64> {
        let of_small = self.costs.iter().filter(|c| c.server == server && c.entries == small);
        of_small.filter_map(|c| Some(self.cost(&c.command, server, large)? / c.us)).collect()
    }

    /// A line a command: its cost at each size, on Weir and on Redis, and whether it grows where Redis' does not.
    fn costs_to(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut sizes: Vec<&str> = Vec::new();
        for cost in &self.costs {
            if !sizes.contains(&&*cost.entries) {
                sizes.push(&cost.entries);
            }
        }
        let (Some(small), Some(large)) = (sizes.first(), sizes.last()) else { return Ok(()) };
        let kinds = [WEIR, REDIS];
        write!(f, "\n{:<40}", "median us of one call, entries:")?;
        for name in kinds {
            for size in &sizes {
                write!(f, "{:>18}", format!("{name} {size}"))?;
            }
        }
        writeln!(f)?;
        for first in self.costs.iter().filter(|c| c.server == kinds[0] && c.entries == **small) {
            write!(f, "  {:<38}", first.command)?;
            for server in kinds {
                for size in &sizes {
                    match self.cost(&first.command, server, size) {
                        Some(us) => write!(f, "{us:>18.0}")?,
                        None => write!(f, "{:>18}", "-")?,
                    }
                }
            }
            let grows = |server| {
                let (small, large) =
                    (self.cost(&first.command, server, small), self.cost(&first.command, server, large));
                small.zip(large).map(|(small, large)| grows(small, large))
            };
            writeln!(
                f,
                "{}",
                match (grows(kinds[0]), grows(kinds[1])) {
                    (Some(true), Some(false)) => "  GROWS, and not in Redis",
                    (Some(true), None) => "  GROWS; this Redis does not know it",
                    (Some(true), Some(true)) => "  grows, as in Redis",
                    _ => "",
                }
            )?;
        }
        Ok(())
    }
}
