//! The operator's commands, from which the [`episodes`](super::episodes) are built.

use std::time::Duration;

use rand::RngExt;
use serde::de::DeserializeOwned;
use tokio::time::sleep;
use weir_admin::{ClusterAccess, StandbyStart, StandbyStatus, StandbyVerification};
use weir_checker::reply::Fate;
use weir_cluster::map::pairing::Role;
use weir_resp::Value;
use weir_stream::SLOT_COUNT;

use super::{Both, Disruption, LINK_USERS, OperatorError, Pair};
use crate::{
    invariants::verification_finds_nothing,
    workload::{client::Client, command, words},
};

pub(super) const POLL: Duration = Duration::from_millis(50);
/// `standby start` takes several round trips between the regions.
const TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Operator<'a> {
    pub(super) pair: &'a Pair,
    pub(super) both: Both,
    /// The password of each cluster's link user.
    passwords: [String; 2],
}

/// Sends a form of `WEIR STANDBY` once, and parses its reply.
pub(super) async fn ask<T: DeserializeOwned>(client: &mut Client, arguments: &[&str]) -> Result<T, Fate> {
    let fate = client.attempt("", &words(&[&["WEIR", "STANDBY"], arguments].concat())).await;
    let reply = if let Fate::Done(reply) = &fate { reply.bytes() } else { None };
    reply.and_then(|reply| serde_json::from_slice(reply).ok()).ok_or(fate)
}

impl<'a> Operator<'a> {
    pub(super) fn new(pair: &'a Pair) -> Self {
        let mut both = pair.both(1, 0);
        both.clients.iter_mut().for_each(|client| client.patience = TIMEOUT);
        Self { pair, both, passwords: Default::default() }
    }

    /// Runs `WEIR STANDBY VERIFY` on either cluster until all slots have been compared.
    pub(super) async fn verify(&mut self) {
        self.pair.waiting_for.set("`standby verify` to finish");
        let side = self.both.rng.random_range(0..2);
        let mut found: StandbyVerification = self.insist(side, &["VERIFY"]).await;
        let since_ms = found.since_ms.to_string();
        while found.differences.is_empty() && found.slots_verified < u32::from(SLOT_COUNT) {
            sleep(POLL * 2).await;
            found = self.insist(side, &["VERIFY", &since_ms]).await;
        }
        self.pair.check(verification_finds_nothing::NAME, verification_finds_nothing::check(&found));
        self.pair.recorder.count_events("verified keys", found.keys);
    }

    /// Repeats a form of `WEIR STANDBY` until it succeeds.
    pub(super) async fn insist<T: DeserializeOwned>(&mut self, side: usize, arguments: &[&str]) -> T {
        loop {
            match ask(&mut self.both.clients[side], arguments).await {
                Ok(reply) => return reply,
                Err(fate) => {
                    self.pair.trace.line("c", format_args!("{} on cluster {side}: {fate:?}", arguments[0]))
                }
            }
            sleep(POLL * 3).await;
        }
    }

    pub(super) async fn status(&mut self, side: usize) -> StandbyStatus {
        self.insist(side, &["STATUS"]).await
    }

    pub(super) async fn wait_for_status(&mut self, side: usize, is_wanted: impl Fn(&StandbyStatus) -> bool) {
        while !is_wanted(&self.status(side).await) {
            sleep(POLL * 2).await;
        }
    }

    /// Waits until the standby reports every write that has been acknowledged so far.
    pub(super) async fn wait_for_standby(&mut self, standby: usize) {
        let (pair, now) = (self.pair, self.pair.now());
        pair.waiting_for.set("the standby to catch up");
        let is_recent = |ms| pair.simulated_time(1 - standby, ms) >= now;
        self.wait_for_status(standby, |status| status.arrived_ms.is_some_and(is_recent)).await;
    }

    /// Repeats another command until it succeeds or fails for good.
    pub(super) async fn execute(&mut self, side: usize, line: &str) -> Result<Value, OperatorError> {
        let words = command(line);
        let reply = self.both.clients[side].insist(words.get(1).map_or("", String::as_str), &words).await;
        reply.map_err(|error| OperatorError::Command { line: line.to_owned(), side, error })
    }

    pub(super) async fn change_password(&mut self, side: usize) -> Result<(), OperatorError> {
        self.passwords[side] = format!("password{}", self.pair.recorder.token());
        let line =
            format!("ACL SETUSER {} on resetpass >{} +weir ~*", LINK_USERS[side], self.passwords[side]);
        self.execute(side, &line).await.map(drop)
    }

    /// Runs `standby start` on `side` with the current passwords. `confirms` answers all of its questions with yes.
    pub(super) async fn start(&mut self, side: usize, confirms: bool) {
        self.pair.waiting_for.set("`standby start` to succeed");
        self.pair.trace.line("world", format_args!("operator: START on cluster {side}"));
        let login = |side: usize| ClusterAccess {
            user: Some(LINK_USERS[side].to_owned()),
            password: Some(self.passwords[side].clone()),
            ..ClusterAccess::default()
        };
        let request = StandbyStart {
            primary: ClusterAccess {
                addresses: self.pair.regions[1 - side].addresses()[..1].to_vec(),
                ..login(1 - side)
            },
            standby: login(side),
            discard: confirms,
            accept_crossslot_errors: confirms,
            ..StandbyStart::default()
        };
        let request = serde_json::to_string(&request).expect("plain data");
        self.insist::<Option<StandbyStatus>>(side, &["START", &request]).await;
    }

    /// Makes `side` the standby, and waits for its first copy.
    pub(super) async fn follow(&mut self, side: usize) {
        self.pair.first_round_until.set(Duration::MAX);
        self.start(side, true).await;
        self.pair.waiting_for.set("the first copy");
        // Before that, a shard of this cluster may still be writable.
        self.wait_for_status(side, |status| status.settled && status.lag_ms.is_some()).await;
        self.pair.first_round_until.set(self.pair.now() + Duration::from_secs(2));
        self.pair.may_both_write.set(false);
    }

    /// Returns the standby, once there is one primary and one standby.
    pub(super) async fn wait_for_roles(&mut self) -> usize {
        self.pair.waiting_for.set("a primary and a standby");
        loop {
            match self.pair.roles.get() {
                [Role::Primary, Role::Standby] => return 1,
                [Role::Standby, Role::Primary] => return 0,
                _ => sleep(POLL).await,
            }
        }
    }

    /// Returns once the runner has ended the previous disruption and started this one.
    pub(super) async fn disrupt(&mut self, disruption: Option<Disruption>) {
        self.pair.disruption.set(disruption);
        sleep(Duration::from_millis(5)).await;
    }
}
