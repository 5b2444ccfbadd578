//! The receiving side of a move. A node fills one new replica at a time, which leaves disk, network and CPU for clients.

use crate::context::Context;
use parking_lot::Mutex;
use std::time::Duration;
use weir_cluster::admission::Refusal;
use weir_env::time::{Instant, timeout};
use weir_store::GroupId;

/// A replica loses its turn when its leader has not asked about it for this long.
const LEASE: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Intake(Mutex<Option<Turn>>);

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
        } else if !self.claim(id, index, Instant::now(), applied) {
            return Err(Refusal::Unavailable("the node is receiving another replica".to_owned()));
        }
        Ok(timeout!(wait, group.applied().reached(index)).await.is_ok())
    }

    fn claim(
        &self,
        group: GroupId,
        index: u64,
        now: Instant,
        applied: impl Fn(GroupId) -> Option<u64>,
    ) -> bool {
        let mut turn = self.0.lock();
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
        if let Some(turn) = self.0.lock().as_mut().filter(|turn| turn.group == group) {
            turn.renewed = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
