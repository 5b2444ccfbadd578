//! Sizes the buffer and the runs from measured times.

use std::time::Duration;

pub(super) const JOBS_MAX: usize = 1000;
pub(super) const BYTES_MAX: usize = 8 << 20;
/// The bounds on the time for which the buffer should last. A handler that takes the maximum is slow.
const HORIZON_MIN: Duration = Duration::from_millis(2);
pub(super) const HORIZON_MAX: Duration = Duration::from_millis(20);
/// The time for which the buffer should last, in round trips. With exactly two, each late reply would idle the slots.
const ROUND_TRIPS: f64 = 2.5;
const ROUND_TRIPS_WITH_RUNS: f64 = 4.0;
const GROWTH_PER_TAKE: usize = 4;

#[derive(Default)]
pub(super) struct Pace {
    /// The number of unstarted jobs to hold.
    pub(super) size: usize,
    /// The number of jobs that one slot finishes while the buffer lasts.
    per_slot: usize,
    /// The share of a full buffer that starts during one round trip.
    share_per_trip: f64,
    /// The average time for which a job occupies its slot.
    slot_time: Option<Duration>,
    /// The calls since the last resize, and their total time.
    calls: u32,
    calls_time: Duration,
    round_trip: Duration,
    job_bytes: usize,
}

impl Pace {
    pub(super) fn note_call(&mut self, took: Duration) {
        self.calls += 1;
        self.calls_time += took;
    }

    /// The time of a blocking take includes its wait for jobs, so its weight is limited.
    pub(super) fn note_take(&mut self, took: Duration, job_bytes: usize) {
        self.round_trip = (self.round_trip + took.min(HORIZON_MAX)) / 2;
        self.job_bytes = job_bytes.max(self.job_bytes / 2);
    }

    /// Adapts to the calls that have ended since the last take.
    pub(super) fn resize(&mut self, concurrency: usize, has_runs: bool) {
        if let Some(mean) = std::mem::take(&mut self.calls_time).checked_div(std::mem::take(&mut self.calls))
        {
            let slot_time = self.slot_time.map_or(mean, |old| (old + mean) / 2).max(Duration::from_micros(1));
            let trips = if has_runs { ROUND_TRIPS_WITH_RUNS } else { ROUND_TRIPS };
            let horizon = self.round_trip.mul_f64(trips).clamp(HORIZON_MIN, HORIZON_MAX);
            let per_slot = if slot_time < HORIZON_MAX { horizon.div_duration_f64(slot_time) } else { 0.0 };
            self.size = ((per_slot * concurrency as f64) as usize).min(self.size.max(1) * GROWTH_PER_TAKE);
            self.share_per_trip = self.round_trip.div_duration_f64(horizon);
            (self.slot_time, self.per_slot) = (Some(slot_time), per_slot as usize);
        }
        self.size = self.size.min(self.size_max());
    }

    /// Reacts to jobs that did not start in time. The calls before that are no reason to grow again.
    pub(super) fn shrink(&mut self, has_slow_handler: bool) {
        self.size = if has_slow_handler { 0 } else { self.size / 2 };
        (self.calls, self.calls_time) = (0, Duration::ZERO);
    }

    /// How many of the `held` jobs will still be unstarted when the reply to a take arrives.
    pub(super) fn left_at_reply(&self, held: usize) -> usize {
        held.saturating_sub((self.size as f64 * self.share_per_trip) as usize)
    }

    pub(super) fn size_max(&self) -> usize {
        JOBS_MAX.min(BYTES_MAX / self.job_bytes.max(1))
    }

    /// The take for a key's next run is sent while the worker holds this one, so each gets half of the room.
    pub(super) fn run_length(&self) -> usize {
        1 + self.per_slot.min(self.size).min(self.size_max() / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_grows_to_what_times_and_bytes_allow() {
        for (call_us, trip_ms, job_bytes, size) in [
            (5100, 6, 100, 47),
            (5100, 50, 100, 62),
            (0, 6, 100, JOBS_MAX),
            (0, 6, 1 << 20, 8),
            (25_000, 50, 100, 0),
        ] {
            let mut pace = Pace::default();
            for _ in 0..20 {
                let before = pace.size;
                pace.note_take(Duration::from_millis(trip_ms), job_bytes);
                pace.note_call(Duration::from_micros(call_us));
                pace.resize(16, false);
                assert!(pace.size <= before.max(1) * GROWTH_PER_TAKE);
            }
            assert_eq!(pace.size, size);
            pace.note_call(Duration::ZERO);
            pace.shrink(true);
            pace.resize(16, false);
            assert_eq!((pace.size, pace.run_length()), (0, 1));
        }
    }
}
