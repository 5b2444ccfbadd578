//! Work that the server does for a stream's consumers: group policies, timers and `RETAIN-UNACKED`. Format levels 6 and 7.
//!
//! Apply never acts on time alone. Each stream reports when it next has work, the keyspace indexes those times, and the
//! leader proposes a [`DeliveryCommand::Sweep`] or [`DeliveryCommand::DeadLetter`]. See ADR 0040.

mod dead_letter;
mod policy;
mod rules;
mod sweep;
mod timers;

pub use crate::command::{
    BACKOFF_STEPS_MAX, DeliveryCommand, DeliveryQuery, Letter, Policy, PolicyChange, PolicyState,
    TOKEN_BYTES_MAX, TimerRecord, UnackedScan,
};
pub use crate::stream::{PolicyStats, Rules};
pub use dead_letter::DueLetters;
pub use policy::DEAD_LETTER_CROSS_SLOT;
pub use sweep::DueSweep;

use crate::machine::{Machine, Unit};
use crate::reply::{Refusal, Reply};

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
            DeliveryCommand::Seen { key, group, consumer, at_ms } => {
                self.change_group(key, group, |_, group| {
                    group.consumers.get_mut(consumer).map(|one| one.seen_ms = one.seen_ms.max(*at_ms))
                });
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
}
