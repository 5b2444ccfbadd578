//! The results of the sweep: latency against offered load.

use super::median;
use crate::{kind::Kind, load::open::Paced};
use serde::Serialize;
use std::fmt;

/// A system that completes less than this share of the offered load is saturated.
const COMPLETED_MIN: f64 = 0.95;

/// One system under one load: medians over the rounds.
#[derive(Debug, Serialize)]
pub(crate) struct Point {
    #[serde(skip)]
    pub(crate) kind: Kind,
    server: &'static str,
    pub(crate) offered_per_second: u32,
    per_second: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    /// The part of the median latency that passed before the append was sent.
    send_delay_ms: f64,
    /// If so, latency grows with the length of the round.
    pub(crate) saturated: bool,
}

impl Point {
    pub(crate) fn of(kind: Kind, offered_per_second: u32, rounds: &[Paced]) -> Point {
        let figure = |read: fn(&Paced) -> f64| median(rounds.iter().map(read).collect());
        let per_second = figure(|round| round.measured.per_second());
        Point {
            kind,
            server: kind.name(),
            offered_per_second,
            per_second,
            p50_ms: figure(|round| round.measured.quantile_ms(0.5)),
            p99_ms: figure(|round| round.measured.quantile_ms(0.99)),
            send_delay_ms: figure(|round| round.send_delay_ms),
            saturated: per_second < f64::from(offered_per_second) * COMPLETED_MIN,
        }
    }
}

/// The points of each system, in the order in which the systems first appear.
pub(crate) fn by_system(points: &[Point]) -> Vec<(Kind, Vec<&Point>)> {
    let mut systems: Vec<(Kind, Vec<&Point>)> = Vec::new();
    for point in points {
        match systems.iter_mut().find(|(kind, _)| *kind == point.kind) {
            Some((_, points)) => points.push(point),
            None => systems.push((point.kind, vec![point])),
        }
    }
    systems
}

/// Writes one aligned table per system.
pub(crate) fn write_table(f: &mut fmt::Formatter<'_>, points: &[Point]) -> fmt::Result {
    for (kind, points) in by_system(points) {
        let head = format!("XADD 100 B, open loop, {}", kind.name());
        writeln!(f, "\n{head:<50}{:>10}{:>10}{:>10}{:>15}", "ops/s", "p50 ms", "p99 ms", "send delay ms")?;
        for Point { offered_per_second, per_second, p50_ms, p99_ms, send_delay_ms, saturated, .. } in points {
            let offered =
                format!("{offered_per_second}/s offered{}", if *saturated { ", saturated" } else { "" });
            writeln!(
                f,
                "  {offered:<48}{per_second:>10.0}{p50_ms:>10.3}{p99_ms:>10.3}{send_delay_ms:>15.3}"
            )?;
        }
    }
    Ok(())
}
