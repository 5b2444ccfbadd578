//! What a shard does differently under the rules of an older format level. A reader of today's path can skip it.
//!
//! Old log entries replay through this code, so **its outcome must never change**. A difference of one or two lines stays
//! in its command, behind a named [`Rule`]. The scheduler of level 7 needs private tables, and so is in
//! `stream/queue/flow/level7.rs`.

mod conversion;
mod gates;
mod level6;
mod level8;

use crate::command::{Command, DeliveryCommand, Rule};
use crate::machine::{Machine, Unit};
use crate::reply::{Refusal, Reply};

impl Machine {
    /// Applies a command that the shard's rules refuse or treat in a way of their own. Returns `None` for any other.
    #[cold]
    pub(crate) fn dispatch_superseded(
        &mut self,
        unit: &mut Unit,
        command: &Command,
    ) -> Option<Result<Reply, Refusal>> {
        if let Err(refusal) = self.rules.require_command(command) {
            return Some(Err(refusal));
        }
        match command {
            Command::Xack { key, group, ids } if !self.rules.has(Rule::AckFinishesOnlyPending) => {
                Some(self.xack_finishing_all(unit, key, group, ids))
            }
            Command::Delivery(command) if !self.rules.has(Rule::Quotas) => {
                matches!(**command, DeliveryCommand::SetQuota { .. }).then_some(Ok(Reply::Ok))
            }
            _ => None,
        }
    }
}
