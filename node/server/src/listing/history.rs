//! Keeps the last hour of the console's charts in memory. Each node samples the whole cluster, so the history survives
//! a failover.

use std::collections::VecDeque;
use std::time::Duration;
use weir_admin::{ChartPoint, GroupWork, Name, Removals, Sample, StreamList};

/// The shortest time between samples.
pub(super) const INTERVAL: Duration = Duration::from_secs(10);
const KEPT_MS: u64 = 3_600_000;
const SAMPLES_MAX: usize = 360;
/// A full series takes 25 KiB.
const SERIES_MAX: usize = 256;

/// A database, a stream and its group if it has any. `None` stands for the totals.
pub(crate) type SeriesName = Option<(u8, Name, Option<Name>)>;

#[derive(Default)]
pub(super) struct History(Vec<(SeriesName, VecDeque<ChartPoint>)>);

impl History {
    pub(super) fn samples(&self, name: &SeriesName) -> Vec<ChartPoint> {
        self.0
            .iter()
            .find(|(known, _)| known == name)
            .map_or_else(Vec::new, |(_, samples)| samples.clone().into())
    }

    /// Adds a sample for each row of `list`. If there are too many series, the earlier rows take precedence.
    pub(super) fn record(&mut self, list: &StreamList, work: &[GroupWork]) {
        let ms = list.now_ms;
        self.0.retain_mut(|(_, samples)| {
            samples.retain(|point| point.sample.ms + KEPT_MS > ms);
            !samples.is_empty()
        });
        // Partial totals would show as a drop followed by a spike.
        if list.missing_shards.is_empty() {
            let weir_admin::StreamTotals { entries_added, length, lag, pending, .. } = list.totals;
            self.add(None, Sample { ms, entries_added, length, lag, pending }, Removals::default());
        }
        for row in list.streams.iter().filter(|row| row.key_bytes.is_none()) {
            let sample =
                Sample { ms, entries_added: row.entries_added, length: row.length, lag: row.lag, pending: 0 };
            if row.groups.is_empty() {
                self.add(Some((row.db, row.key.clone(), None)), sample, Removals::default());
            }
            for group in row.groups.iter().filter(|group| group.name_bytes.is_none()) {
                let name = Some((row.db, row.key.clone(), Some(group.name.clone())));
                let work =
                    work.iter().find(|one| (one.db, &one.key, &one.group) == (row.db, &row.key, &group.name));
                let removals = work.map(|work| work.removals).unwrap_or_default();
                self.add(name, Sample { lag: group.lag, pending: group.pending, ..sample }, removals);
            }
        }
    }

    /// Keeps the series in the order of their last update.
    fn add(&mut self, name: SeriesName, sample: Sample, removals: Removals) {
        let is_current = |at: usize| self.0[at].1.back().is_some_and(|last| last.sample.ms >= sample.ms);
        let mut samples = match self.0.iter().position(|(known, _)| *known == name) {
            Some(at) if is_current(at) => return,
            Some(at) => self.0.remove(at).1,
            None if self.0.len() < SERIES_MAX => VecDeque::with_capacity(SAMPLES_MAX),
            None => {
                // Among equally old series, the last one had the lowest rank.
                let updated = |at: &usize| self.0[*at].1.back().map(|last| last.sample.ms);
                let Some(oldest) = (0..SERIES_MAX).rev().min_by_key(updated).filter(|at| !is_current(*at))
                else {
                    return;
                };
                self.0.remove(oldest);
                VecDeque::with_capacity(SAMPLES_MAX)
            }
        };
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back(ChartPoint { sample, removals });
        self.0.push((name, samples));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_admin::StreamRow;

    fn name(stream: usize) -> Name {
        Name(stream.to_string().into_bytes())
    }

    fn list(now_ms: u64, streams: std::ops::Range<usize>) -> StreamList {
        let streams = streams.map(|n| StreamRow { key: name(n), ..StreamRow::default() }).collect();
        StreamList { now_ms, streams, ..StreamList::default() }
    }

    #[test]
    fn a_series_is_bounded_in_samples_and_in_time() {
        let mut history = History::default();
        (0..1000).for_each(|ms| history.record(&list(ms, 0..1), &[]));
        assert_eq!(history.samples(&None).len(), SAMPLES_MAX);
        history.record(&list(1000 + KEPT_MS, 0..0), &[]);
        assert_eq!((history.0.len(), history.samples(&None).len()), (1, 1));
    }

    #[test]
    fn a_new_stream_displaces_only_the_lowest_rank() {
        let mut history = History::default();
        history.record(&list(1, 1..1000), &[]);
        history.record(&list(2, 0..1000), &[]);
        let lengths =
            [0, 1, SERIES_MAX - 2, SERIES_MAX - 1].map(|n| history.samples(&Some((0, name(n), None))).len());
        assert_eq!((history.0.len(), lengths), (SERIES_MAX, [1, 2, 2, 0]));
    }
}
