//! Whether calls to and from one peer work.

use weir_env::planted::{Bug, planted};
use weir_env::time::{Duration, Instant};

/// How many consecutive calls must fail before a peer counts as unreachable. A single failure may be transient.
const MISSES_MAX: u32 = 2;
/// A running peer pauses for a second between its calls, so one that has been quiet for this long was away.
const AWAY_AFTER: Duration = Duration::from_millis(1500);
/// A peer that can call but cannot be called counts as running until it has been quiet for this long.
const ONE_WAY_QUIET_MAX: Duration = Duration::from_millis(2500);
/// The delay of a link is the shortest of this many round trips, so that a lost packet does not raise it.
const ROUND_TRIPS: usize = 4;

/// What this node has seen of one peer.
#[derive(Debug, Default)]
pub(crate) struct Link {
    /// The number of consecutive failed calls to it, and the time of the first.
    misses: Option<(u32, Instant)>,
    /// The same, counted only since it last called.
    misses_since_heard: Option<(u32, Instant)>,
    /// When it last replied or called.
    pub(crate) heard_at: Option<Instant>,
    pub(crate) called_at: Option<Instant>,
    replied_at: Option<Instant>,
    /// The durations of the last successful calls to it, oldest first.
    round_trips: [Option<Duration>; ROUND_TRIPS],
    /// It has called although calls to it were failing.
    is_one_way: bool,
}

impl Link {
    pub(crate) fn replied(&mut self, now: Instant, round_trip: Duration) {
        let (called_at, mut round_trips) = (self.called_at, self.round_trips);
        round_trips[0] = Some(round_trip);
        round_trips.rotate_left(1);
        *self =
            Link { heard_at: Some(now), replied_at: Some(now), called_at, round_trips, ..Link::default() };
    }

    /// How much further apart the peer's calls and replies are because of the distance.
    pub(crate) fn delay(&self) -> Duration {
        self.round_trips.into_iter().flatten().min().unwrap_or_default()
    }

    pub(crate) fn called(&mut self, now: Instant) {
        // A peer that returns gets the benefit of the doubt, since calls to it have had no chance yet.
        let was_away =
            self.heard_at.is_none_or(|at| now >= at + AWAY_AFTER + self.delay()) && !self.is_one_way;
        if was_away || planted(Bug::IgnoreLinkDirection) {
            self.misses = None;
        }
        self.is_one_way = self.unreachable_since().is_some();
        self.misses_since_heard = None;
        self.heard_at = Some(now);
        self.called_at = Some(now);
    }

    pub(crate) fn missed(&mut self, now: Instant) {
        self.is_one_way &= self.heard_at.is_some_and(|at| now < at + ONE_WAY_QUIET_MAX + self.delay());
        for misses in [&mut self.misses, &mut self.misses_since_heard] {
            let (count, _) = misses.get_or_insert((0, now));
            *count = count.saturating_add(1);
        }
    }

    /// Whether the peer has not replied for longer than is usual. Its own calls do not count.
    pub(crate) fn is_overdue(&self, now: Instant) -> bool {
        self.replied_at.is_none_or(|at| now >= at + AWAY_AFTER + self.delay())
    }

    /// Since when calls to the peer have been failing. `None` while it is reachable.
    pub(crate) fn unreachable_since(&self) -> Option<Instant> {
        self.misses.filter(|(count, _)| *count >= MISSES_MAX).map(|(_, since)| since)
    }

    /// Since when calls to the peer have been failing, with no call from it either. `None` while it seems to run.
    pub(crate) fn silent_since(&self) -> Option<Instant> {
        let misses = self.misses_since_heard.filter(|(count, _)| *count >= MISSES_MAX && !self.is_one_way);
        misses.map(|(_, since)| since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_that_only_calls_stays_unreachable_but_is_not_silent() {
        let (mut link, start) = (Link::default(), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        link.replied(at(0), Duration::ZERO);
        for second in 1..6 {
            for ms in [200, 400, 600, 800] {
                link.missed(at(second * 1000 - 1000 + ms));
            }
            assert!(second == 1 || link.silent_since().is_none(), "second {second}");
            link.called(at(second * 1000));
            assert_eq!(link.unreachable_since(), Some(at(200)));
            assert_eq!(link.is_overdue(at(second * 1000)), second > 1);
        }
        link.missed(at(7000));
        link.missed(at(8000));
        assert!(link.silent_since().is_some());
    }

    #[test]
    fn a_steady_delay_makes_no_reply_overdue_and_a_single_one_excuses_none() {
        let (mut link, start) = (Link::default(), Instant::now());
        let is_overdue_after = |link: &Link, ms| link.is_overdue(start + Duration::from_millis(ms));
        link.replied(start, Duration::ZERO);
        link.replied(start, Duration::from_millis(900));
        assert!(is_overdue_after(&link, 1500));
        (1..ROUND_TRIPS).for_each(|_| link.replied(start, Duration::from_millis(900)));
        assert!(!is_overdue_after(&link, 1900) && is_overdue_after(&link, 2400));
    }

    #[test]
    fn a_peer_that_returns_is_reachable_at_its_first_call() {
        let (mut link, start) = (Link::default(), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        link.replied(at(0), Duration::ZERO);
        link.missed(at(1000));
        link.missed(at(1200));
        assert!(link.unreachable_since().is_some() && link.silent_since().is_some());
        link.called(at(5000));
        assert!(link.unreachable_since().is_none() && link.silent_since().is_none());
    }
}
