//! Sets keys and hash fields with a TTL, and reads each on both clusters until it must have expired.

use std::rc::Rc;

use rand::RngExt;
use tokio::task::spawn_local;
use weir_checker::reply::Fate;
use weir_cluster::map::pairing::Role;
use weir_resp::Value;

use super::{Both, Clocks, Pair};
use crate::{
    invariants::{
        evidence,
        locks_last_their_ttl::{Lock, NAME, Seen, check},
    },
    workload::command,
    world::pick,
};

/// A lock that a client has set. Its key, and the field `f` of a hash that has another field without a TTL.
struct Holder {
    pair: Rc<Pair>,
    both: Both,
    key: String,
    /// The cluster that acknowledged it.
    side: usize,
    lock: Lock,
}

pub(super) async fn run(pair: Rc<Pair>) {
    let mut both = pair.both(36, 0);
    while pair.is_working() {
        let (side, began, number) = (pair.pick_side(&mut both), pair.now(), pair.recorder.token());
        let (key, ttl_ms) = (format!("{{lock{}}}{number}", number % 4), both.rng.random_range(400..2000));
        let lines = [
            format!("SET {key} 1 PX {ttl_ms}"),
            format!("HSET {key}h lasting 1"),
            format!("HSETEX {key}h PX {ttl_ms} FIELDS 1 f 1"),
        ];
        if let Fate::Done(_) = both.send(side, &key, &lines.map(|line| command(&line))).await {
            pair.trace.line("c", format_args!("cluster {side} has set {key} for {ttl_ms} ms"));
            let lock = Lock { ttl_ms, set: began..pair.now() };
            spawn_local(
                Holder { pair: pair.clone(), both: pair.both(100 + number, 0), key, side, lock }.watch(),
            );
            both.rest(1400).await;
        }
        both.rest(150).await;
    }
}

impl Holder {
    async fn watch(mut self) {
        while self.pair.now() < self.lock.expired_by() {
            self.both.rest(600).await;
            let side = self.both.rng.random_range(0..2);
            self.read(side).await;
        }
        self.read(1 - self.side).await;
        self.read(self.side).await;
    }

    async fn read(&mut self, side: usize) {
        let forms = ["GET KEY", "PTTL KEY", "HGET KEYh f", "HPTTL KEYh FIELDS 1 f"];
        let (pair, line) = (&self.pair, pick(&mut self.both.rng, &forms).replace("KEY", &self.key));
        // A standby may not have received it yet, and a primary may not know that it was replaced.
        let has_taken_over =
            pair.roles.get()[side] == Role::Primary && pair.roles.get()[1 - side] != Role::Primary;
        let must_have_it = side == self.side || has_taken_over;
        let began = pair.now();
        let Ok(reply) = self.both.clients[side].insist(&self.key, &command(&line)).await else { return };
        let seen = match reply.items().first().unwrap_or(&reply) {
            Value::Int(left) => u64::try_from(*left).map_or(Seen::Expired, Seen::LeftMs),
            value if value.is_nil() => Seen::Expired,
            _ => Seen::Held,
        };
        let read = began..pair.now();
        pair.trace.line("c", format_args!("cluster {side}: {line} > {seen:?}"));
        let may_be_late = !must_have_it && began < pair.first_round_until.get() || self.may_have_stalled();
        let is_judged = if seen == Seen::Expired { must_have_it } else { !may_be_late };
        if is_judged && !pair.history.borrow().is_broken_during(self.side, &(self.lock.set.start..read.end)) {
            pair.check(
                NAME,
                check(&self.lock, &read, seen).map_err(|text| evidence!("{line} on cluster {side}: {text}")),
            );
            pair.count(if side == self.side { "lock reads" } else { "lock reads on the other cluster" });
        }
    }

    /// Cluster time that is ahead of the wall clocks stands still while all nodes of a cluster are down, which
    /// prolongs the lock. See `docs/guarantees.md`.
    fn may_have_stalled(&self) -> bool {
        let (Clocks { skews_ms, starts_ahead }, takeover) =
            (self.pair.clocks, self.pair.history.borrow().takeover);
        [0, 1].into_iter().any(|side| {
            let was_forced = takeover.is_some_and(|takeover| takeover.lost_side != side);
            let may_be_ahead = starts_ahead || was_forced || skews_ms[side] < skews_ms[1 - side];
            may_be_ahead && self.pair.last_full_restarts[side].get() > self.lock.set.start
        })
    }
}
