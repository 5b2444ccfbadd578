//! The receiving side of a move. A node fills one new replica at a time, which leaves disk, network and CPU for clients.

use crate::context::Context;
use parking_lot::Mutex;
use std::time::Duration;
use weir_cluster::admission::Refusal;
use weir_cluster::map::membership::NodeState;
use weir_env::time::{Instant, timeout};
use weir_store::GroupId;

/// A replica loses its turn when its leader has not asked about it for this long.
const LEASE: Duration = Duration::from_secs(2);

/// An operator's move waits this long at most for idle streams to be sealed, because their leaders may be unable to seal.
/// A repair waits without limit, since nobody has accepted that it may exceed `maxmemory`.
const SEALING_WAIT_MAX: Duration = Duration::from_secs(60);
/// Leaders may leave `maxmemory` divided by this number unsealed.
const UNSEALED_DIVISOR: u64 = 32;

#[derive(Default)]
pub(crate) struct Intake {
    turn: Mutex<Option<Turn>>,
    wait: Mutex<Option<Wait>>,
}

/// New replicas are being refused for lack of room.
#[derive(Clone, Copy)]
struct Wait {
    began: Instant,
    renewed: Instant,
    is_repair: bool,
}

impl Wait {
    fn is_current(self, now: Instant) -> bool {
        now < self.renewed + LEASE
    }

    fn is_overdue(self, now: Instant) -> bool {
        now >= self.began + SEALING_WAIT_MAX
    }
}

struct Turn {
    group: GroupId,
    /// The turn ends when the replica has applied this index.
    index: u64,
    renewed: Instant,
}

impl Intake {
    /// Serves `Request::Reach`. A request that does not wait asks for a turn.
    pub(crate) async fn reach(
        &self,
        context: &Context,
        id: GroupId,
        version: u64,
        index: u64,
        wait: Duration,
    ) -> Result<bool, Refusal> {
        let stored = context.dir.read(|stored| stored.local.version >= Some(version));
        let group = context.groups.get(id).filter(|_| stored);
        let group =
            group.ok_or_else(|| Refusal::Unavailable("the replica has not started yet".to_owned()))?;
        let applied = |other| context.groups.get(other).map(|group| group.applied().get());
        if !wait.is_zero() {
            self.renew(id, Instant::now());
        } else if self.awaits_room(lacks_room(context), is_repair(context, id), Instant::now()) {
            return Err(Refusal::Unavailable("the node is making room for the replica".to_owned()));
        } else if !self.claim(id, index, Instant::now(), applied) {
            return Err(Refusal::Unavailable("the node is receiving another replica".to_owned()));
        }
        Ok(timeout!(wait, group.applied().reached(index)).await.is_ok())
    }

    /// Whether a repair has been waiting for room for longer than sealing should take.
    pub(crate) fn is_blocked(&self, now: Instant) -> bool {
        self.wait.lock().is_some_and(|wait| wait.is_repair && wait.is_current(now) && wait.is_overdue(now))
    }

    fn awaits_room(&self, lacks_room: bool, is_repair: bool, now: Instant) -> bool {
        let mut wait = self.wait.lock();
        let earlier = wait.filter(|wait| wait.is_current(now));
        let began = earlier.map_or(now, |wait| wait.began);
        // A repair stays one if its dead node returns.
        let is_repair = is_repair || earlier.is_some_and(|wait| wait.is_repair);
        *wait = lacks_room.then_some(Wait { began, renewed: now, is_repair });
        wait.is_some_and(|wait| is_repair || !wait.is_overdue(now))
    }

    fn claim(
        &self,
        group: GroupId,
        index: u64,
        now: Instant,
        applied: impl Fn(GroupId) -> Option<u64>,
    ) -> bool {
        let mut turn = self.turn.lock();
        let taken = turn.as_ref().is_some_and(|turn| {
            turn.group != group
                && now < turn.renewed + LEASE
                && applied(turn.group).is_some_and(|at| at < turn.index)
        });
        if !taken {
            *turn = Some(Turn { group, index, renewed: now });
        }
        !taken
    }

    fn renew(&self, group: GroupId, now: Instant) {
        if let Some(turn) = self.turn.lock().as_mut().filter(|turn| turn.group == group) {
            turn.renewed = now;
        }
    }
}

/// Whether the replicas that are moving here would exceed `maxmemory` until more idle streams have been sealed.
fn lacks_room(context: &Context) -> bool {
    let view = context.topology.view();
    view.own_memory().is_some_and(|own| {
        let held: u64 = own.replicas.values().map(|one| one.data_bytes + one.bookkeeping_bytes).sum();
        own.sealable_bytes > own.maxmemory / UNSEALED_DIVISOR
            && held + view.arriving_bytes(view.me) > own.maxmemory
    })
}

/// Whether the group is moving away from a dead node that no operator is removing or replacing.
fn is_repair(context: &Context, group: GroupId) -> bool {
    let view = context.topology.view();
    let goal = view.map.goal(group);
    let mut leaving = view.map.voters(group).into_iter().filter(|node| !goal.contains(node));
    leaving.any(|node| {
        !view.reachable(node)
            && view.map.node(node).is_some_and(|entry| entry.details.state == NodeState::Active)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_move_of_an_operator_stops_waiting_for_room() {
        for is_repair in [false, true] {
            let (intake, start) = (Intake::default(), Instant::now());
            let at = |seconds| start + Duration::from_secs(seconds);
            assert!((0..60).all(|second| intake.awaits_room(true, is_repair, at(second))));
            assert!(!intake.is_blocked(at(59)));
            assert_eq!(intake.awaits_room(true, false, at(60)), is_repair, "the dead node has returned");
            assert_eq!(intake.is_blocked(at(60)), is_repair);
            assert!(!intake.awaits_room(false, is_repair, at(61)) && !intake.is_blocked(at(61)));
        }
    }

    #[test]
    fn a_turn_lasts_until_the_replica_is_filled_or_its_leader_falls_silent() {
        let (intake, start) = (Intake::default(), Instant::now());
        assert!(intake.claim(GroupId(1), 10, start, |_| Some(0)));
        intake.renew(GroupId(1), start + LEASE);
        assert!(!intake.claim(GroupId(2), 10, start + LEASE, |_| Some(9)));
        assert!(intake.claim(GroupId(2), 10, start + LEASE, |_| Some(10)));
        assert!(intake.claim(GroupId(3), 10, start + LEASE * 2, |_| Some(0)));
    }
}
