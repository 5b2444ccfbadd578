//! The changes of a cluster's role.
//!
//! ```text
//! standby:  Standby --promote--> Promoting(n) --all slots arrived from shards fenced for n--> Primary, term + 1
//!                   <---abort---
//! primary:  Primary --sees Promoting(n)--> Yielding(n) --sees the higher term--> Standby
//!                   <--sees Standby(n)---
//! ```
//!
//! The standby's cluster map decides each attempt, by whichever of the abort and the promotion it logs first. The
//! primary takes writes again only after it has seen the abort, so the two never take writes together. Every rule holds
//! for an outdated position of the other cluster, and none depends on time.

use weir_cluster::map::pairing::{Origin, Pairing, Position, Remote, Role, Takeover};
use weir_stream::transfer::{ClockStart, Mode};

/// A forced takeover skips this many key versions, which the other cluster may have used.
const VERSIONS_SKIPPED: u64 = 1 << 32;

/// The highest key version and timestamp that the other cluster is known to have used.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Floors {
    pub(crate) version: u64,
    pub(crate) stamp_ms: u64,
    /// If set, `stamp_ms` is the other cluster's time now, and this cluster's time continues from it.
    pub(crate) start: Option<ClockStart>,
}

/// Returns `pairing` with its role changed to `role`.
pub(crate) fn with_role(mut pairing: Pairing, role: Role) -> Pairing {
    let mode = match role {
        Role::Detached | Role::Primary => Mode::Writable,
        Role::Joining | Role::Standby | Role::Promoting => Mode::Following,
        Role::Yielding => Mode::Fenced(pairing.position.attempt),
        Role::Replaced => Mode::Fenced(0),
    };
    if role == Role::Detached {
        pairing.remote = Remote::default();
    }
    pairing.shard_role.epoch += u64::from(pairing.shard_role.mode != mode);
    (pairing.position.role, pairing.shard_role.mode) = (role, mode);
    pairing
}

/// Returns `pairing` with minimums that keep later key versions and timestamps above `floors`.
pub(crate) fn above(mut pairing: Pairing, floors: Floors, forced: bool) -> Pairing {
    let role = &mut pairing.shard_role;
    role.version_min = role.version_min.max(floors.version + if forced { VERSIONS_SKIPPED } else { 0 });
    role.stamp_min_ms = role.stamp_min_ms.max(floors.stamp_ms);
    if let Some(start) = floors.start {
        role.stamp_min_ms = floors.stamp_ms;
        pairing.clock_start = ClockStart { epoch: pairing.clock_start.epoch + 1, ..start };
    }
    pairing
}

/// Starts a term as the primary.
///
/// A forced takeover uses the current time as its term, so that the later one wins if both clusters are
/// forced. That term also exceeds the term of a switchover that the other cluster may have completed.
pub(crate) fn take_over(pairing: Pairing, takeover: Takeover, floors: Floors, now_ms: u64) -> Pairing {
    let mut pairing = above(with_role(pairing, Role::Primary), floors, takeover.forced);
    let position = &mut pairing.position;
    position.term = if takeover.forced { now_ms.max(position.term + 2) } else { position.term + 1 };
    let moment_ms = if takeover.forced { takeover.moment_ms } else { now_ms };
    position.takeover = Some(Takeover { moment_ms, ..takeover });
    pairing
}

/// Starts a new term on a primary, so that the standby drops any switchover that it began in an earlier one. A forced
/// takeover of the standby still has a higher term.
pub(crate) fn cancel_switchovers(mut pairing: Pairing) -> Pairing {
    pairing.position.term += 1;
    pairing
}

/// Returns the pairing that follows from `mine`, now that the other cluster is known to have been at position `theirs`.
/// `loses_ties` is true for exactly one of the two clusters.
pub(crate) fn react(mine: &Pairing, theirs: &Position, loses_ties: bool, now_ms: u64) -> Pairing {
    let (mut next, at) = (mine.clone(), &mine.position);
    if at.pair != theirs.pair || at.role == Role::Detached || theirs.term < at.term {
        return next;
    }
    let is_tie = (at.role, theirs.role) == (Role::Primary, Role::Primary) && loses_ties;
    let is_superseded = theirs.term > at.term || is_tie;
    let is_forced = theirs.takeover.as_ref().is_some_and(|takeover| takeover.forced);
    let role = match (at.role, theirs.role) {
        (Role::Replaced, _) => Role::Replaced,
        (Role::Yielding, _) if is_superseded && !is_forced => {
            (next.origin, next.catalog_versions) = (Origin::Complete, None);
            let moment_ms = theirs.takeover.as_ref().map_or(0, |takeover| takeover.moment_ms);
            next.position.takeover = Some(Takeover { moment_ms, ..Takeover::default() });
            Role::Standby
        }
        (Role::Primary | Role::Yielding, _) if is_superseded => {
            // After a forced abort, the other cluster has none of the writes from this cluster's term, so
            // fall back to the takeover that began that term.
            let known = theirs.takeover.clone().filter(|takeover| !takeover.versions.is_empty());
            let takeover = known.or_else(|| at.takeover.clone()).unwrap_or_default();
            next.position.takeover = Some(Takeover { forced: true, ..takeover });
            Role::Replaced
        }
        (Role::Joining | Role::Standby | Role::Promoting, _) if is_superseded => Role::Standby,
        (Role::Joining, Role::Primary) => Role::Standby,
        (Role::Primary | Role::Yielding, Role::Promoting) if theirs.attempt > at.attempt => {
            next.since_ms = if at.role == Role::Primary { now_ms } else { mine.since_ms };
            Role::Yielding
        }
        (Role::Yielding, Role::Standby) if theirs.attempt >= at.attempt => Role::Primary,
        (Role::Primary | Role::Yielding, Role::Detached) => Role::Detached,
        _ => return next,
    };
    (next.position.term, next.position.attempt) = (theirs.term, at.attempt.max(theirs.attempt));
    with_role(next, role)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// Two clusters, and every position that each has had: any of those may still reach the other.
    #[derive(Clone)]
    struct World {
        clusters: [Pairing; 2],
        sent: [Vec<Position>; 2],
    }

    impl World {
        fn new() -> World {
            let paired = Pairing {
                position: Position { pair: 7, term: 1, ..Position::default() },
                ..Pairing::default()
            };
            let clusters = [Role::Primary, Role::Standby].map(|role| with_role(paired.clone(), role));
            World { sent: clusters.clone().map(|cluster| vec![cluster.position]), clusters }
        }

        fn with(&self, at: usize, next: Pairing) -> World {
            let mut world = self.clone();
            if !world.sent[at].contains(&next.position) {
                world.sent[at].push(next.position.clone());
            }
            world.clusters[at] = next;
            world
        }

        fn successors(&self) -> Vec<World> {
            let mut all = Vec::new();
            for (at, mine) in self.clusters.iter().enumerate() {
                let heard = &self.sent[1 - at];
                all.extend(heard.iter().map(|theirs| self.with(at, react(mine, theirs, at == 0, 0))));
                let Position { role, attempt, .. } = mine.position;
                if role == Role::Standby && attempt < 4 {
                    let mut next = mine.clone();
                    next.position.attempt += 1;
                    all.push(self.with(at, with_role(next, Role::Promoting)));
                }
                if role == Role::Promoting {
                    all.push(self.with(at, with_role(mine.clone(), Role::Standby)));
                    if heard.iter().any(|theirs| (theirs.role, theirs.attempt) == (Role::Yielding, attempt)) {
                        all.push(
                            self.with(at, take_over(mine.clone(), Takeover::default(), Floors::default(), 0)),
                        );
                    }
                }
            }
            all
        }

        /// Delivers only the current positions, until nothing changes.
        fn settled(mut self) -> [Role; 2] {
            for at in [0, 1, 0, 1, 0, 1] {
                self = self.with(at, react(&self.clusters[at], &self.clusters[1 - at].position, at == 0, 0));
            }
            self.clusters.map(|cluster| cluster.position.role)
        }
    }

    #[test]
    fn no_order_of_switchovers_aborts_and_late_messages_gives_two_primaries_or_none() {
        use Role::{Primary, Promoting, Standby, Yielding};
        let (mut seen, mut open, mut terms) = (BTreeSet::new(), vec![World::new()], 0);
        while let Some(world) = open.pop() {
            let state = format!("{:?}", (world.clusters.each_ref().map(|one| &one.position), &world.sent));
            if seen.insert(state.clone()) {
                assert!(world.clusters.iter().any(Pairing::is_read_only), "{state}");
                terms = terms.max(world.clusters[0].position.term);
                open.extend(world.successors());
                let end = world.settled();
                let good =
                    [[Primary, Standby], [Standby, Primary], [Yielding, Promoting], [Promoting, Yielding]];
                assert!(good.contains(&end), "{end:?} after {state}");
            }
        }
        assert_eq!(terms, 5);
    }

    #[test]
    fn an_old_primary_learns_when_the_switchover_was_on_the_clock_of_the_new_one() {
        let [primary, mut standby] = World::new().clusters;
        standby.position.attempt = 1;
        let standby = with_role(standby, Role::Promoting);
        let yielding = react(&primary, &standby.position, true, 9000);
        let promoted = take_over(standby, Takeover::default(), Floors::default(), 7500);
        let demoted = react(&yielding, &promoted.position, true, 9100);
        assert_eq!((demoted.since_ms, demoted.position.takeover.unwrap().moment_ms), (9000, 7500));
    }

    #[test]
    fn a_primary_cancels_a_switchover_that_it_has_not_heard_of_but_not_a_forced_takeover() {
        let mut promoting = World::new().clusters[1].clone();
        promoting.position.attempt = 1;
        let promoting = with_role(promoting, Role::Promoting);
        let forced = take_over(
            promoting.clone(),
            Takeover { forced: true, ..Takeover::default() },
            Floors::default(),
            0,
        );
        for (standby, expected) in
            [(promoting, [Role::Primary, Role::Standby]), (forced, [Role::Replaced, Role::Primary])]
        {
            let world = World::new().with(1, standby);
            assert_eq!(world.with(0, cancel_switchovers(world.clusters[0].clone())).settled(), expected);
        }
    }

    #[test]
    fn the_later_of_two_forced_takeovers_wins() {
        let forced = Takeover { forced: true, ..Takeover::default() };
        for (times, expected) in [
            ([1000, 2000], [Role::Replaced, Role::Primary]),
            ([2000, 1000], [Role::Primary, Role::Replaced]),
            ([1000, 1000], [Role::Replaced, Role::Primary]),
        ] {
            let mut world = World::new();
            for (at, now_ms) in times.into_iter().enumerate() {
                world = world.with(
                    at,
                    take_over(world.clusters[at].clone(), forced.clone(), Floors::default(), now_ms),
                );
            }
            assert_eq!(world.settled(), expected);
        }
    }
}
