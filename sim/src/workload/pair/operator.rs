//! Pairs the clusters, and then switches over, aborts, reshards and recovers from a lost region in random order.

use std::time::Duration;

use rand::Rng;
use tokio::time::sleep;
use weir_admin::{ClusterAccess, StandbyStart, StandbyStatus};
use weir_checker::reply::Fate;
use weir_cluster::map::pairing::Role;

use super::{Both, Pair};
use crate::{invariants::pair::Takeover, workload::words, world::clock::EPOCH_MS};

const POLL: Duration = Duration::from_millis(50);
/// `standby start` takes several round trips between the regions.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The cluster's clock is the median of estimates.
const CLOCK_ERROR: Duration = Duration::from_millis(20);

struct Operator<'a> {
    pair: &'a Pair,
    both: Both,
}

pub(super) async fn run(pair: &Pair) {
    let mut operator = Operator { pair, both: pair.both(1, 0) };
    operator.both.clients.iter_mut().for_each(|client| client.patience = TIMEOUT);
    operator.both.rest(1500).await;
    operator.start(1).await;
    for _ in 0..operator.both.rng.random_range(3..=4) {
        operator.both.rest(900).await;
        let standby = operator.wait_for_roles().await;
        let is_first_outage = pair.history.borrow().takeover.is_none();
        match operator.both.rng.random_range(0..8) {
            0 | 1 => operator.reshard().await,
            2 if is_first_outage => operator.lose_primary(standby).await,
            draw => operator.switch_over(standby, draw == 3 || draw == 4).await,
        }
    }
    operator.wait_for_roles().await;
}

impl Operator<'_> {
    /// Repeats a form of `WEIR STANDBY` until it succeeds.
    async fn insist(&mut self, side: usize, arguments: &[&str]) -> Option<StandbyStatus> {
        self.pair.trace.line("world", format_args!("operator: {} on cluster {side}", arguments[0]));
        loop {
            if let Some(status) = self.ask(side, arguments).await {
                return status;
            }
            sleep(POLL * 3).await;
        }
    }

    async fn ask(&mut self, side: usize, arguments: &[&str]) -> Option<Option<StandbyStatus>> {
        match self.both.clients[side].attempt("", &words(&[&["WEIR", "STANDBY"], arguments].concat())).await {
            Fate::Done(reply) => serde_json::from_slice(reply.bytes()?).ok(),
            fate => {
                self.pair.trace.line("c", format_args!("{} on cluster {side}: {fate:?}", arguments[0]));
                None
            }
        }
    }

    async fn start(&mut self, side: usize) {
        self.pair.waiting_for.set("`standby start` to succeed");
        let primary =
            ClusterAccess { addresses: self.pair.nodes[1 - side][..1].to_vec(), ..ClusterAccess::default() };
        let request = StandbyStart { primary, discard: true, ..StandbyStart::default() };
        self.insist(side, &["START", &serde_json::to_string(&request).expect("plain data")]).await;
        self.pair.waiting_for.set("the first copy");
        // Before that, a shard of this cluster may still be writable.
        while !self
            .ask(side, &["STATUS"])
            .await
            .flatten()
            .is_some_and(|status| status.settled && status.lag_ms.is_some())
        {
            sleep(POLL * 2).await;
        }
        self.pair.may_both_write.set(false);
    }

    /// Returns the standby, once there is one primary and one standby.
    async fn wait_for_roles(&mut self) -> usize {
        self.pair.waiting_for.set("a primary and a standby");
        loop {
            match self.pair.roles.get() {
                [Role::Primary, Role::Standby] => return 1,
                [Role::Standby, Role::Primary] => return 0,
                _ => sleep(POLL).await,
            }
        }
    }

    async fn switch_over(&mut self, standby: usize, aborts: bool) {
        self.pair.waiting_for.set("`standby promote` to succeed");
        self.insist(standby, &["PROMOTE"]).await;
        if aborts {
            self.both.rest(250).await;
            let side = self.both.rng.random_range(0..2);
            self.pair.trace.line("world", format_args!("operator: ABORT on cluster {side}"));
            self.ask(side, &["ABORT"]).await;
        }
        sleep(POLL).await;
        let is_aborted = self.wait_for_roles().await == standby;
        self.pair.count(if is_aborted { "aborted switchovers" } else { "switchovers" });
    }

    /// Only starts it, so that the next step runs into the migrations.
    async fn reshard(&mut self) {
        let (side, shards) =
            (self.both.rng.random_range(0..2), self.both.rng.random_range(1..=3u32).to_string());
        self.pair.trace.line("world", format_args!("operator: {shards} shards on cluster {side}"));
        let command = words(&["WEIR", "REBALANCE", "SHARDS", &shards, "ACCEPT-CROSSSLOT-ERRORS"]);
        if let Fate::Done(_) = self.both.clients[side].attempt("", &command).await {
            self.pair.count("reshardings");
        }
    }

    async fn lose_primary(&mut self, standby: usize) {
        let (pair, lost_side) = (self.pair, 1 - standby);
        pair.outage.set(Some(lost_side));
        self.both.rest(1500).await;
        pair.may_both_write.set(true);
        pair.waiting_for.set("`standby promote --force` to succeed");
        let asked = pair.trace.precise_now();
        let status = self.insist(standby, &["PROMOTE", "FORCE"]).await;
        // If an earlier request has completed a switchover instead, nothing may be lost.
        let moment_ms = status.and_then(|status| status.lost_after_ms);
        let since_start = |ms: u64| {
            Duration::from_millis(
                ms.saturating_add_signed(-pair.skews_ms[lost_side]).saturating_sub(EPOCH_MS),
            )
        };
        let moment = moment_ms.map_or(Duration::MAX, |ms| since_start(ms).saturating_sub(CLOCK_ERROR));
        self.both.rest(700).await;
        pair.outage.set(None);
        pair.waiting_for.set("the old primary to be fenced");
        while !matches!(pair.roles.get()[lost_side], Role::Replaced | Role::Standby) {
            sleep(POLL).await;
        }
        self.start(lost_side).await;
        let rejoined = pair.trace.precise_now();
        pair.history.borrow_mut().takeover =
            moment_ms.map(|_| Takeover { lost_side, asked, moment, rejoined });
        pair.count("forced promotions");
    }
}
