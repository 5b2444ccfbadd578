//! Blocked consumers that record when each due entry arrives.

use std::cell::RefCell;
use std::time::{Duration, SystemTime};

use anyhow::{Result, ensure};
use futures_util::future::try_join_all;

use crate::benchmarks::queue::client::Batch;
use crate::benchmarks::queue::nodes::{GROUP, Nodes};
use crate::report::figures::{Figures, quantiles};
use crate::system::monitor::Monitor;

/// With two consumers, one can be blocked while the other acknowledges.
const CONSUMERS_PER_STREAM: usize = 2;
/// Entries that have not arrived this long after the last was due count as missing.
const MISSING_AFTER: Duration = Duration::from_secs(30);
const P99_MS_MAX: f64 = 20.0;

/// The deliveries of one stream.
pub(super) struct Arrivals {
    /// The first delivery of each measured entry, by its number.
    times: Vec<Option<SystemTime>>,
    missing: usize,
    duplicates: usize,
    /// Deliveries of entries that should have waited throughout.
    not_due: usize,
}

impl Arrivals {
    fn new(count: usize) -> Arrivals {
        Arrivals { times: vec![None; count], missing: count, duplicates: 0, not_due: 0 }
    }

    fn record(&mut self, number: Option<usize>, now: SystemTime) {
        match number.and_then(|number| self.times.get_mut(number)) {
            None => self.not_due += 1,
            Some(Some(_)) => self.duplicates += 1,
            Some(time) => (*time, self.missing) = (Some(now), self.missing - 1),
        }
    }
}

/// Reads and acknowledges until `count` entries of each stream have arrived and nothing follows for half a second.
pub(super) async fn consume(
    nodes: &Nodes,
    count: usize,
    last_due: SystemTime,
    monitor: &Monitor,
) -> Result<Vec<Arrivals>> {
    let streams: Vec<_> = nodes.keys.iter().map(|_| RefCell::new(Arrivals::new(count))).collect();
    let clients = nodes.connect(streams.len() * CONSUMERS_PER_STREAM).await?;
    let consumers = clients.into_iter().enumerate().map(async |(n, mut client)| {
        let (key, arrivals) = (&client.key, &streams[n % streams.len()]);
        let ack = format!("XACK {key} {GROUP}");
        let read = format!("XREADGROUP GROUP {GROUP} c{n} COUNT 1000 BLOCK 500 STREAMS {key} >");
        let mut batch = Batch::default();
        loop {
            let complete = arrivals.borrow().missing == 0;
            client.exchange(&ack, Some(&read), &mut batch).await?;
            let now = SystemTime::now();
            batch.numbers().for_each(|number| arrivals.borrow_mut().record(number, now));
            monitor.count(batch.len() as u64);
            if (complete && batch.is_empty()) || now > last_due + MISSING_AFTER {
                return anyhow::Ok(());
            }
        }
    });
    try_join_all(consumers).await?;
    Ok(streams.into_iter().map(RefCell::into_inner).collect())
}

/// The milliseconds from `due(stream, number)` to the arrival of each entry. Negative if it arrived before.
pub(super) fn delays_ms(streams: &[Arrivals], due: impl Fn(usize, usize) -> SystemTime) -> Vec<f64> {
    let mut delays = Vec::new();
    for (stream, arrivals) in streams.iter().enumerate() {
        for (number, time) in arrivals.times.iter().enumerate() {
            delays.extend(time.map(|time| millis_between(due(stream, number), time)));
        }
    }
    delays
}

pub(super) fn millis_between(from: SystemTime, to: SystemTime) -> f64 {
    1e3 * to
        .duration_since(from)
        .map_or_else(|early| -early.duration().as_secs_f64(), |late| late.as_secs_f64())
}

/// Adds the lateness, and fails if an entry was early, duplicated or missing.
pub(super) fn report(
    what: &str,
    streams: &[Arrivals],
    due: impl Fn(usize, usize) -> SystemTime,
    figures: &mut Figures,
) -> Result<()> {
    let delays = delays_ms(streams, due);
    let total = |count: fn(&Arrivals) -> usize| streams.iter().map(count).sum::<usize>();
    let early = delays.iter().filter(|delay| **delay < 0.0).count() + total(|stream| stream.not_due);
    let (duplicates, missing) = (total(|stream| stream.duplicates), total(|stream| stream.missing));
    figures.add(format!("{what}: delivered"), delays.len() as f64, "entries");
    for (fault, count) in [("early", early), ("duplicated", duplicates), ("missing", missing)] {
        figures.at_most(format!("{what}: {fault}"), count as f64, "entries", 0.0);
    }
    let [min, p50, p99, max] = quantiles(delays, [0.0, 0.5, 0.99, 1.0]);
    figures.add(format!("{what}: lateness, min"), min, "ms");
    figures.add(format!("{what}: lateness, p50"), p50, "ms");
    figures.at_most(format!("{what}: lateness, p99"), p99, "ms", P99_MS_MAX);
    figures.add(format!("{what}: lateness, max"), max, "ms");
    ensure!(early + duplicates + missing == 0, "{early} early, {duplicates} duplicated, {missing} missing");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn early_duplicated_and_missing_entries_fail_the_run() {
        let at = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        let mut arrivals = Arrivals::new(4);
        for (number, seconds) in [(Some(0), 9), (Some(1), 13), (Some(1), 20), (None, 20), (Some(3), 13)] {
            arrivals.record(number, at(seconds));
        }
        let (streams, due) = ([arrivals], |_, number| at(10 + number as u64));
        assert_eq!(delays_ms(&streams, due), [-1000.0, 2000.0, 0.0]);
        assert_eq!(quantiles(delays_ms(&streams, due), [0.0, 0.5, 0.99]), [-1000.0, 0.0, 2000.0]);
        let error = report("timers", &streams, due, &mut Figures::default()).unwrap_err();
        assert_eq!(error.to_string(), "2 early, 1 duplicated, 1 missing");
    }
}
