//! The figures as tables for a terminal.

use std::fmt::Write;

use super::{
    spec::Checked,
    statistics::{Figures, Spread},
};

/// What the runs are, in one sentence.
pub(crate) fn about(spec: &Checked, figures: &Figures) -> String {
    format!(
        "{} nodes, {} shards, {} appends/s offered by {} producers, {} consumers; {} runs of {} s",
        spec.nodes.len(),
        spec.shards,
        spec.rate,
        spec.producers,
        spec.consumers,
        figures.runs,
        spec.lasts.as_secs()
    )
}

/// What has to be known to read the figures.
pub(crate) fn how(spec: &Checked) -> String {
    format!(
        "A failover gap is the longest interval in which a shard acknowledged no write. Writers retry every 10 ms \
         and time out after {} ms. {HOW}",
        spec.answer.as_millis()
    )
}

const HOW: &str = "All times are simulated. Disk and network latencies follow the specification, rounded to whole \
     milliseconds with the mean preserved (a round trip takes at least 1 ms). CPU time is not modelled.";

/// Milliseconds, as short as they can be told.
pub(crate) fn ms(ms: f64) -> String {
    if ms >= 100.0 { format!("{ms:.0} ms") } else { format!("{ms:.1} ms") }
}

/// Part of all in percent.
pub(crate) fn percent(part: u64, all: u64) -> String {
    format!("{:.2} %", 100.0 * part as f64 / all.max(1) as f64)
}

/// All tables.
pub(crate) fn tables(spec: &Checked, figures: &Figures) -> String {
    let mut out = String::new();
    let _ = writeln!(out, "{}\n{}\n", spec.title, about(spec, figures));
    gaps(&mut out, figures);
    let appends = &figures.appends;
    let _ = writeln!(
        out,
        "appends       {} acknowledged, {} unknown, {} failed; p50 {}, p99 {}, max {}",
        appends.count,
        figures.unknown,
        figures.failed,
        ms(appends.p50_ms),
        ms(appends.p99_ms),
        ms(appends.longest_ms)
    );
    if spec.consumers > 0 {
        let _ = writeln!(
            out,
            "redeliveries  {} for {} entries ({}); {} entries left unprocessed",
            figures.redelivered,
            figures.entries,
            percent(figures.redelivered, figures.entries),
            figures.unhandled
        );
    }
    let _ = writeln!(out, "disk          {}\n", disk(figures));
    waits(&mut out, figures);
    bound(&mut out, figures);
    let _ = writeln!(out, "{}", how(spec));
    for violation in &figures.violations {
        let _ = writeln!(out, "VIOLATED: {violation}");
    }
    out
}

/// What the disks can do and what they did.
pub(crate) fn disk(figures: &Figures) -> String {
    let most = if figures.sync_mean_ms > 0.0 {
        format!("at most {:.0} syncs/s", 1000.0 / figures.sync_mean_ms)
    } else {
        "no limit".to_owned()
    };
    format!(
        "mean sync time {:.2} ms ({most}); the busiest disk ran {:.0} syncs/s at {:.0} % utilization",
        figures.sync_mean_ms,
        figures.syncs_per_second,
        100.0 * figures.disk_busy
    )
}

fn gaps(out: &mut String, figures: &Figures) {
    let rows = figures.gaps.iter().chain([&figures.all_gaps, &figures.other_shards]);
    let width = rows.clone().map(|row| row.name.chars().count()).max().unwrap_or(0).max(12);
    let _ = writeln!(
        out,
        "{:<width$}  {:>6}  {:>9}  {:>9}  {:>9}",
        "failover gap", "shards", "p50", "p99", "max"
    );
    for Spread { name, count, p50_ms, p99_ms, longest_ms, .. } in rows {
        let (p50, p99, longest) = (ms(*p50_ms), ms(*p99_ms), ms(*longest_ms));
        let _ = writeln!(out, "{name:<width$}  {count:>6}  {p50:>9}  {p99:>9}  {longest:>9}");
    }
    out.push('\n');
}

fn waits(out: &mut String, figures: &Figures) {
    let most = figures.waits.values().map(Vec::len).max().unwrap_or(0);
    if most == 0 {
        return;
    }
    let _ = write!(out, "{:<12}", "WAIT timeout");
    for copies in 0..most {
        let _ = write!(out, "  {:>9}", format!("WAIT = {copies}"));
    }
    let _ = writeln!(out, "  {:>7}", "calls");
    for (limit, counts) in &figures.waits {
        let all = counts.iter().sum::<u64>();
        let _ = write!(out, "{:<12}", format!("{limit} ms"));
        for count in counts {
            let _ = write!(out, "  {:>9}", percent(*count, all));
        }
        let _ = writeln!(out, "  {all:>7}");
    }
    out.push('\n');
}

fn bound(out: &mut String, figures: &Figures) {
    if figures.bound.is_empty() {
        return;
    }
    let _ = writeln!(
        out,
        "{:<18}  {:>9}  {:>9}  {:>9}  {:>13}",
        "concurrent writers", "writes/s", "p50", "p99", "writes/sync"
    );
    for (writers, bound) in &figures.bound {
        let _ = writeln!(
            out,
            "{writers:<18}  {:>9.0}  {:>9}  {:>9}  {:>13.1}",
            bound.per_second,
            ms(bound.p50),
            ms(bound.p99),
            bound.per_sync
        );
    }
    out.push('\n');
}
