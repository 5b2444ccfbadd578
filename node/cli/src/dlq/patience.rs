//! Decides how long a replay waits for room for a letter, before it turns to other groups and ordering keys.
//!
//! Returning to a skipped lane takes another scan, so the limits grow with the time that a scan takes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use weir_admin::dlq::Lane;
use weir_env::time::{Instant, sleep};

/// The time between two offers grows with the time without progress, within these limits.
const POLL_MIN: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_millis(250);
/// A lane is skipped once no letter has fitted for this long.
const STALL: Duration = Duration::from_secs(1);
/// A slow lane is skipped once it has delayed a scan by this many times the reading time of the last one.
const WAIT_PER_READING: u32 = 3;
/// A scan that replays fewer letters is followed by a pause.
const FEW_LETTERS: u64 = 500;

pub(super) struct Patience {
    /// The longest time without progress.
    timeout: Duration,
    replayed: u64,
    replayed_before_scan: u64,
    /// When a letter first had to wait since the last one was replayed.
    stalled_since: Option<Instant>,
    /// The lanes that the last scan skipped, or `None` in the first.
    remaining: Option<BTreeSet<Lane>>,
    /// The time for which each lane has delayed this scan.
    waited: BTreeMap<Lane, Duration>,
    waited_max: Duration,
}

impl Patience {
    pub(super) fn new(timeout: Duration) -> Patience {
        Patience {
            timeout,
            replayed: 0,
            replayed_before_scan: 0,
            stalled_since: None,
            remaining: None,
            waited: BTreeMap::new(),
            waited_max: STALL,
        }
    }

    /// Waits before a letter of `lane` is offered again. Returns false if the lane should be skipped instead.
    /// `replayed` is the total so far.
    pub(super) async fn wait_for(&mut self, lane: &Lane, replayed: u64) -> bool {
        let stalled = self.stalled(replayed);
        let delays_others =
            self.remaining.as_ref().is_none_or(|all| !all.iter().all(|one| lane.contains(one)));
        let is_slow = self.waited.get(lane).is_some_and(|waited| *waited >= self.waited_max);
        if stalled >= self.timeout || delays_others && (stalled >= STALL || is_slow) {
            return false;
        }
        let pause = (stalled / 2).clamp(POLL_MIN, POLL_MAX);
        *self.waited.entry(lane.clone()).or_default() += pause;
        sleep(pause).await;
        true
    }

    /// Waits before the scan that returns to the `skipped` lanes. Returns false if the replay should give up instead.
    pub(super) async fn wait_for_scan(
        &mut self,
        skipped: BTreeSet<Lane>,
        replayed: u64,
        reading: Duration,
    ) -> bool {
        let left = self.timeout.saturating_sub(self.stalled(replayed));
        // The workers may have made room while a long scan was only reading.
        let progress = replayed - std::mem::replace(&mut self.replayed_before_scan, replayed);
        if left.is_zero() && progress == 0 {
            return false;
        }
        self.waited.clear();
        self.waited_max = STALL.max(reading * WAIT_PER_READING);
        if progress < FEW_LETTERS && skipped.len() > 1 {
            sleep(self.waited_max.min(left)).await;
        }
        self.remaining = Some(skipped);
        true
    }

    fn stalled(&mut self, replayed: u64) -> Duration {
        if replayed > self.replayed {
            (self.replayed, self.stalled_since) = (replayed, None);
        }
        self.stalled_since.get_or_insert_with(Instant::now).elapsed()
    }
}
