//! Sets WIDENONLY on the auditor's group, and later a narrower filter, as an older release of a program would.

use weir_resp::Value;

use super::{AUDIT, Queue, protocol::AUDITED};
use crate::{
    invariants::{Breach, filters_hold},
    workload::{
        Worker, command, named,
        replies::conclude,
        values::{field, text},
    },
};

/// It acts in one of this many rounds of the manager.
const ROUNDS: u32 = 8;

#[derive(Default)]
pub(super) struct Deployer {
    round: u32,
    is_widen_only: bool,
}

impl Deployer {
    /// The group must have its filter already. Below format level 9, this has no effect.
    pub(super) async fn step(&mut self, me: &mut Worker, queue: &Queue) -> Result<(), Breach> {
        self.round += 1;
        if self.round % ROUNDS != 1 {
            return Ok(());
        }
        if !self.is_widen_only {
            self.is_widen_only = send_policy(me, queue, " WIDENONLY yes").await.is_some();
            return Ok(());
        }
        send_policy(me, queue, " FILTER from 1 cron").await;
        let Some(policy) = send_policy(me, queue, "").await else { return Ok(()) };
        let filter = policy.array().and_then(|pairs| field(pairs, "filter")?.array());
        let patterns: Vec<&str> = filter.into_iter().flatten().filter_map(text).collect();
        named(filters_hold::NAME, filters_hold::check_rollback(&AUDITED, &patterns))
    }
}

/// Makes one attempt at an XGROUP POLICY.
async fn send_policy(me: &mut Worker, queue: &Queue, options: &str) -> Option<Value> {
    let line = format!("XGROUP POLICY {} {AUDIT}{options}", queue.key);
    let fate = me.client.attempt(&queue.key, &command(&line)).await;
    conclude(me, &line, fate).await
}
