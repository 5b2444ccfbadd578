//! Refuses the commands of a format level until the shard has switched to its rules. After a finalize, a long script can
//! delay that switch.

use crate::command::{Command, DeliveryCommand, Format, Rule, Rules, SettleAction, sets_policy};
use crate::reply::Refusal;
use alloc::format;

impl Rules {
    pub(super) fn require_command(self, command: &Command) -> Result<(), Refusal> {
        match command {
            Command::Xtake(_) => self.require(Rule::JobReceipts),
            Command::XtakeWithin { .. } => {
                self.require(Rule::JobReceipts)?;
                self.require(Rule::Suspects)
            }
            Command::XtakeWithRetries { .. } => self.require(Rule::RetryOptions),
            Command::Xsettle(settle) | Command::XsettleNoting { settle, .. } => {
                self.require_action(settle.action)
            }
            Command::Delivery(command) => self.require_delivery(command),
            _ => Ok(()),
        }
    }

    pub(crate) fn require_action(self, action: SettleAction) -> Result<(), Refusal> {
        self.require(Rule::JobReceipts)?;
        match action {
            SettleAction::Unstarted => self.require(Rule::RefundsRates),
            action if action.has_terms() => self.require(Rule::RetryOptions),
            _ => Ok(()),
        }
    }

    /// Fails unless `rule` applies, which must be of level 8 or later.
    pub(crate) fn require(self, rule: Rule) -> Result<(), Refusal> {
        if self.has(rule) {
            return Ok(());
        }
        let level = rule.since().format().level();
        Err(Refusal::Text(format!("TRYAGAIN the shard has not switched to format level {level} yet")))
    }

    fn require_delivery(self, command: &DeliveryCommand) -> Result<(), Refusal> {
        match command {
            sets_policy!() => self.require_format(command.policy_update().format),
            DeliveryCommand::Pause { .. }
            | DeliveryCommand::Resume { .. }
            | DeliveryCommand::Index { .. } => self.require_format(command.format()),
            DeliveryCommand::ScheduleSeries { .. } => {
                self.require_format(Format::Corrections)?;
                self.require_format(command.format())
            }
            DeliveryCommand::Replay { .. } => self.require(Rule::JobReceipts),
            DeliveryCommand::Records { command, .. } => {
                self.require(Rule::JobRecords)?;
                self.require_format(command.format())
            }
            _ => Ok(()),
        }
    }

    fn require_format(self, format: Format) -> Result<(), Refusal> {
        let level = format.level();
        if self >= Rules::at_level(level) {
            return Ok(());
        }
        Err(Refusal::Text(format!("TRYAGAIN the shard is still switching to format level {level}")))
    }
}
