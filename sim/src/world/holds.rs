//! Late messages between nodes: each direction of each connection is held separately, and released in parts.
//!
//! A partition stops a whole link and then delivers everything at once. Here a node may hear of the past on one
//! connection while news of the present still waits on another. The writer marks where held bytes begin and when they
//! are due, and the reader stops at the first mark that is not due yet. Nothing is lost or reordered.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex},
    task::{Context, Poll, Waker},
    time::Duration,
};

use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::world::disk::medium::lock;

/// One direction of a connection: the addresses of its writer and its reader.
pub(super) type Direction = (SocketAddr, SocketAddr);

/// The holds of a world, by the number of their cut.
#[derive(Clone, Default)]
pub(super) struct Holds(Arc<Mutex<BTreeMap<u64, Hold>>>);

struct Hold {
    links: BTreeSet<(IpAddr, IpAddr)>,
    delay: Duration,
    /// The probability that a direction on these links is held.
    share: f64,
    /// Each direction adds up to this much to the delay.
    spread_ms: u64,
    /// Two parts of a direction are released up to this far apart.
    gap_ms_max: u64,
    rng: StdRng,
    directions: BTreeMap<Direction, Queue>,
}

/// The held bytes of one direction.
struct Queue {
    /// `None` if this direction is not held.
    delay: Option<Duration>,
    /// The offset at which each part begins, and when it is due.
    parts: VecDeque<(u64, Duration)>,
    reader: Option<Waker>,
}

impl Holds {
    /// Delays what is written to `links` from now on by at least `delay`, until [`Self::end`].
    pub(super) fn begin(&self, cut: u64, links: BTreeSet<(IpAddr, IpAddr)>, delay: Duration, seed: u64) {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut pick = |choices: [u64; 3]| choices[rng.random_range(0..choices.len())];
        let (percent, spread_ms, gap_ms_max) = (pick([50, 100, 100]), pick([20, 60, 400]), pick([0, 4, 15]));
        let share = percent as f64 / 100.0;
        let hold = Hold { links, delay, share, spread_ms, gap_ms_max, rng, directions: BTreeMap::new() };
        lock(&self.0).insert(cut, hold);
    }

    /// Releases everything that a hold still has. Returns `false` if there is no such hold.
    pub(super) fn end(&self, cut: u64) -> bool {
        let Some(hold) = lock(&self.0).remove(&cut) else { return false };
        hold.directions.into_values().filter_map(|queue| queue.reader).for_each(Waker::wake);
        true
    }

    pub(super) fn numbers(&self) -> Vec<u64> {
        lock(&self.0).keys().copied().collect()
    }

    /// Releases the parts that are due.
    pub(super) fn release(&self, now: Duration) {
        for queue in lock(&self.0).values_mut().flat_map(|hold| hold.directions.values_mut()) {
            while queue.parts.pop_front_if(|(_, due)| *due <= now).is_some() {
                queue.reader.take().into_iter().for_each(Waker::wake);
            }
        }
    }

    /// Records that the bytes at `offsets` were written.
    pub(super) fn written(&self, direction: Direction, offsets: std::ops::Range<u64>, now: Duration) {
        let link = (direction.0.ip(), direction.1.ip());
        for hold in lock(&self.0).values_mut().filter(|hold| hold.links.contains(&link)) {
            hold.queue(direction, &offsets, now);
        }
    }

    /// How many bytes a reader at `offset` may take.
    pub(super) fn poll_readable(&self, direction: Direction, offset: u64, cx: &Context<'_>) -> Poll<u64> {
        let mut readable = u64::MAX;
        for queue in lock(&self.0).values_mut().filter_map(|hold| hold.directions.get_mut(&direction)) {
            let Some((start, _)) = queue.parts.front() else { continue };
            readable = readable.min(start.saturating_sub(offset));
            queue.reader = Some(cx.waker().clone());
        }
        if readable == 0 { Poll::Pending } else { Poll::Ready(readable) }
    }
}

impl Hold {
    fn queue(&mut self, direction: Direction, offsets: &std::ops::Range<u64>, now: Duration) {
        let Self { delay, share, spread_ms, gap_ms_max, rng, .. } = self;
        let queue = self.directions.entry(direction).or_insert_with(|| {
            let delay = *delay + Duration::from_millis(rng.random_range(0..=*spread_ms));
            Queue { delay: rng.random_bool(*share).then_some(delay), parts: VecDeque::new(), reader: None }
        });
        let Some(delay) = queue.delay.filter(|_| !offsets.is_empty()) else { return };
        // Some writes are split in the middle of a frame.
        let split = rng.random_ratio(1, 8).then(|| rng.random_range(offsets.clone()));
        for start in [offsets.start].into_iter().chain(split) {
            let gap = Duration::from_millis(rng.random_range(0..=*gap_ms_max));
            let after_previous = queue.parts.back().map_or(Duration::ZERO, |(_, due)| *due + gap);
            queue.parts.push_back((start, after_previous.max(now + delay)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_direction_is_late_and_arrives_in_parts() {
        let (a, b): Direction = ("10.0.0.1:1".parse().unwrap(), "10.0.0.2:2".parse().unwrap());
        let (holds, ms) = (Holds::default(), Duration::from_millis);
        holds.begin(1, [(a.ip(), b.ip())].into(), ms(1000), 7);
        lock(&holds.0).get_mut(&1).unwrap().share = 1.0;
        holds.written((a, b), 5..10, ms(0));
        holds.written((a, b), 10..30, ms(600));
        holds.written((b, a), 0..10, ms(0));
        let readable =
            |direction, at| holds.poll_readable(direction, at, &Context::from_waker(Waker::noop()));

        holds.release(ms(999));
        assert_eq!(readable((a, b), 0), Poll::Ready(5), "written before the hold");
        assert_eq!(readable((a, b), 5), Poll::Pending);
        assert_eq!(readable((b, a), 0), Poll::Ready(u64::MAX));

        holds.release(ms(1500));
        assert_eq!(readable((a, b), 5), Poll::Ready(5));
        assert_eq!(readable((a, b), 10), Poll::Pending);

        assert!(holds.end(1));
        assert_eq!(readable((a, b), 10), Poll::Ready(u64::MAX));
    }
}
