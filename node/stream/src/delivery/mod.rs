//! Work that the server does for a stream's consumers: group policies, timers and `RETAIN-UNACKED`. Format levels 6 and 7.
//!
//! Apply never acts on time alone. Each stream reports when it next has work, the keyspace indexes those times, and the
//! leader proposes a [`DeliveryCommand::Sweep`] or [`DeliveryCommand::DeadLetter`]. See ADR 0040.

mod command;
mod dead_letter;
mod index;
mod ledger;
mod policy;
mod preference;
mod ranges;
mod retry;
mod rules;
mod settle;
mod sweep;
mod timers;
mod unacked;

pub use command::{DeliveryCommand, DeliveryQuery, Letter, PolicyChange};
pub use dead_letter::DueLetters;
pub use policy::{BACKOFF_STEPS_MAX, DEAD_LETTER_CROSS_SLOT, Policy, PolicyState, PolicyStats};
pub use rules::Rules;
pub use sweep::DueSweep;
pub use timers::{TOKEN_BYTES_MAX, TimerRecord};
pub use unacked::UnackedScan;

pub(crate) use index::{GroupFacts, GroupIndex};
pub(crate) use ledger::Ledger;
pub(crate) use ranges::{IdRange, NO_IDS, ids_after};
pub(crate) use retry::{Cause, Claim, EXHAUSTED};
pub(crate) use timers::{TimerDebris, Timers};

use crate::machine::Machine;
use crate::stream::Stream;
use crate::unit::Unit;
use crate::{Refusal, Reply, ReplyMeter};
use alloc::sync::Arc;

/// A stream's part of that state. The policies themselves are in the groups. An empty value is the same as none.
#[derive(Clone, Default)]
pub(crate) struct Delivery {
    pub(crate) timers: Timers,
    /// `Some` while `RETAIN-UNACKED` is on.
    pub(crate) unacked: Option<UnackedScan>,
    pub(crate) ledger: Option<Ledger>,
    /// Derived from the groups, and not stored.
    pub(crate) groups: GroupIndex,
}

impl Delivery {
    pub(crate) fn is_empty(&self) -> bool {
        self.timers.is_empty() && self.unacked.is_none() && self.ledger.is_none() && self.groups.policies == 0
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        const POLICY: u64 = 256;
        /// What a released row takes beyond a row in flight.
        const RELEASED_ROW: u64 = 48;
        const RANGE: u64 = 40;
        let ranges = self.ledger.as_ref().map_or(0, |one| one.finished.0.len() + one.skipped.0.len()) as u64;
        let released = self.groups.waiting + self.groups.exhausted;
        self.timers.memory_bytes() + self.groups.policies * POLICY + released * RELEASED_ROW + ranges * RANGE
    }
}

impl Stream {
    pub(crate) fn delivery_mut(&mut self) -> &mut Delivery {
        Arc::make_mut(self.delivery.get_or_insert_default())
    }

    pub(crate) fn timers(&self) -> Option<&Timers> {
        self.delivery.as_ref().map(|delivery| &delivery.timers)
    }

    pub(crate) fn unacked(&self) -> Option<UnackedScan> {
        self.delivery.as_ref()?.unacked
    }
}

impl Machine {
    pub(crate) fn apply_delivery(
        &mut self,
        unit: &mut Unit,
        command: &DeliveryCommand,
    ) -> Result<Reply, Refusal> {
        match command {
            DeliveryCommand::SetPolicy { key, group, change } => self.set_policy(unit, key, group, change),
            DeliveryCommand::Schedule { key, token, when, fields } => {
                self.schedule(unit, key, token, *when, fields, false)
            }
            DeliveryCommand::Reschedule { key, token, when, fields } => {
                self.schedule(unit, key, token, *when, fields, true)
            }
            DeliveryCommand::CorrectRules => {
                self.correct_rules(unit);
                Ok(Reply::Ok)
            }
            DeliveryCommand::Cancel { key, token } => self.cancel_timer(unit, key, token),
            DeliveryCommand::RetainUnacked { key, enabled, idmp, maxlen, retain_s, bytes } => {
                self.xcfgset(unit, key, idmp.0, idmp.1)?;
                self.retain(unit, key, *maxlen, *retain_s, *bytes);
                Ok(self.retain_unacked(unit, key, *enabled))
            }
            DeliveryCommand::Sweep { key, limit, blocked } => {
                Ok(self.sweep(unit, key, *limit, blocked.as_deref()))
            }
            DeliveryCommand::DeadLetter { key, group, target, letters } => {
                self.dead_letter(unit, (key, group), target, letters)
            }
        }
    }

    pub(crate) fn query_delivery(&self, query: &DeliveryQuery, meter: &ReplyMeter) -> Result<Reply, Refusal> {
        match query {
            DeliveryQuery::Policy { key, group, with_stats } => self.show_policy(key, group, *with_stats),
            DeliveryQuery::Timers { key, from_ms, count } => self.list_timers(key, *from_ms, *count, meter),
            DeliveryQuery::TimerCount { key } => self.count_timers(key),
            DeliveryQuery::Skipped { key } => self.show_skipped(key),
        }
    }
}
