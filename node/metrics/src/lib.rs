//! Counters, gauges and histograms on atomics. Recording never blocks and never allocates.
//!
//! This crate is an internal part of Weir. The Rust API for applications is `weir-client`.

#![forbid(unsafe_code)]

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// A number that only rises.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds one.
    pub fn inc(&self) {
        self.add(1);
    }
    /// Adds `n`.
    pub fn add(&self, n: u64) {
        self.0.fetch_add(n, Relaxed);
    }
    /// The value.
    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// A number that goes up and down.
#[derive(Debug, Default)]
pub struct Gauge(AtomicU64);

impl Gauge {
    /// Adds one and answers the new value.
    pub fn inc(&self) -> u64 {
        self.0.fetch_add(1, Relaxed) + 1
    }
    /// Takes one away.
    pub fn dec(&self) {
        self.0.fetch_sub(1, Relaxed);
    }
    /// Replaces the value.
    pub fn set(&self, value: u64) {
        self.0.store(value, Relaxed);
    }
    /// Raises the value to at least `value`.
    pub fn raise(&self, value: u64) {
        self.0.fetch_max(value, Relaxed);
    }
    /// The value.
    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// Upper bounds of a time histogram, in microseconds.
pub const TIME_BOUNDS_US: [u64; 17] = [
    50, 100, 250, 500, 1_000, 2_000, 3_000, 5_000, 10_000, 20_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000, 10_000_000,
];

/// Upper bounds of a histogram of counts and sizes.
pub const SIZE_BOUNDS: [u64; 17] =
    [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024, 4096, 16_384, 65_536, 262_144, 1_048_576, 16_777_216];

/// Counts by fixed bounds. One more bucket holds what lies above them.
#[derive(Debug)]
pub struct Histogram {
    is_time: bool,
    bounds: &'static [u64; 17],
    buckets: [AtomicU64; 18],
    sum: AtomicU64,
    max: AtomicU64,
}

impl Histogram {
    /// A histogram of durations.
    pub fn of_time() -> Self {
        Histogram::of(true, &TIME_BOUNDS_US)
    }
    /// A histogram of counts or bytes.
    pub fn of_size() -> Self {
        Histogram::of(false, &SIZE_BOUNDS)
    }
    fn of(is_time: bool, bounds: &'static [u64; 17]) -> Self {
        Histogram {
            is_time,
            bounds,
            buckets: Default::default(),
            sum: AtomicU64::new(0),
            max: AtomicU64::new(0),
        }
    }
    /// Records one duration.
    pub fn time(&self, took: Duration) {
        self.record(took.as_micros() as u64);
    }
    /// Records one value (microseconds for a histogram of time).
    pub fn record(&self, value: u64) {
        let bucket = self.bounds.partition_point(|bound| *bound < value);
        self.buckets[bucket].fetch_add(1, Relaxed);
        self.sum.fetch_add(value, Relaxed);
        self.max.fetch_max(value, Relaxed);
    }
    /// Number of values recorded.
    pub fn count(&self) -> u64 {
        self.buckets.iter().map(|b| b.load(Relaxed)).sum()
    }
    /// Sum of the values recorded.
    pub fn sum(&self) -> u64 {
        self.sum.load(Relaxed)
    }
    /// Largest value recorded.
    pub fn max(&self) -> u64 {
        self.max.load(Relaxed)
    }
    /// Upper end of the bucket that `share` (0 to 1) of the values do not exceed.
    pub fn quantile(&self, share: f64) -> u64 {
        let all = self.cumulative();
        let wanted = (self.count() as f64 * share).ceil() as u64;
        let bucket = all.iter().find(|(_, count)| *count >= wanted).and_then(|(bound, _)| *bound);
        bucket.unwrap_or_else(|| self.max()).min(self.max())
    }
    /// Whether this one counts time.
    pub fn is_time(&self) -> bool {
        self.is_time
    }
    /// Bound and number of values at or below it, rising; the last is everything (`None`).
    pub fn cumulative(&self) -> Vec<(Option<u64>, u64)> {
        let mut total = 0;
        self.bounds
            .iter()
            .map(|b| Some(*b))
            .chain([None])
            .zip(&self.buckets)
            .map(|(bound, bucket)| {
                total += bucket.load(Relaxed);
                (bound, total)
            })
            .collect()
    }
}

/// The nearest-rank percentile: the smallest value that `share` (0 to 1) of `sorted` do not exceed.
/// Returns the default value if there are no samples.
pub fn percentile<T: Copy + Default>(sorted: &[T], share: f64) -> T {
    let rank = (sorted.len() as f64 * share).ceil() as usize;
    sorted.get(rank.min(sorted.len()).saturating_sub(1)).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_is_one_of_the_values() {
        assert_eq!([0.0, 0.5, 0.99].map(|share| percentile(&[1, 2, 3, 4], share)), [1, 2, 4]);
        assert_eq!(percentile::<u32>(&[], 0.5), 0);
    }

    #[test]
    fn a_value_counts_in_the_first_bucket_whose_bound_it_does_not_exceed() {
        let histogram = Histogram::of_size();
        for value in [0, 1, 2, 3, u64::MAX / 2] {
            histogram.record(value);
        }
        let below = histogram.cumulative();
        assert_eq!(&below[..3], &[(Some(1), 2), (Some(2), 3), (Some(4), 4)]);
        assert_eq!(below[17], (None, 5));
        assert_eq!(histogram.count(), 5);
    }
}
