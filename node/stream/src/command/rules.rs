//! The sets of rules by which a shard applies its log, and the corrections that each one brings. See ADR 0041.
//!
//! To correct the outcome of a command, add a [`Rule`], give it the rules of the unreleased format level in
//! [`Rule::since`], and branch on [`Rules::has`]. Keep the old branch, because older log entries replay through it.

use super::{Command, DeliveryCommand, Format};
use alloc::boxed::Box;
use serde::{Deserialize, Serialize};

/// The rules by which a shard applies its log. They are replicated state, so every entry replays as it first ran.
///
/// Each set includes the corrections of those before it. The order of variants is permanent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Rules {
    /// Format levels 1 to 6.
    #[default]
    Original,
    /// Format level 7, which corrects queues and loads.
    Corrected,
    /// Format level 8. [`Rule`] lists its corrections.
    Level8,
}

/// A correction of format level 8 or later. Those of level 7 share [`Rules::is_corrected`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Rule {
    /// A range of a sorted set by member finds its bounds among all members, not only those with the lowest score.
    MemberRangesSpanScores,
    /// The shards of a pair keep a history of their rounds, in which SWAPDB takes a version, and snapshots store only
    /// the staged keys that have changed.
    StandbyHistory,
}

impl Rule {
    /// The oldest rules that include it.
    pub const fn since(self) -> Rules {
        match self {
            Rule::MemberRangesSpanScores | Rule::StandbyHistory => Rules::Level8,
        }
    }
}

impl Rules {
    /// The rules of the newest format level.
    pub const NEWEST: Rules = Rules::Level8;

    /// The rules of a cluster at format level `level`.
    pub const fn at_level(level: u32) -> Rules {
        match level {
            ..=6 => Rules::Original,
            7 => Rules::Corrected,
            8.. => Rules::Level8,
        }
    }

    /// Whether the corrections of format level 7 apply.
    pub fn is_corrected(self) -> bool {
        self >= Rules::Corrected
    }

    /// Whether `rule` applies.
    pub fn has(self, rule: Rule) -> bool {
        self >= rule.since()
    }

    /// The format of a log entry that names these rules. Such entries exist from level 8 on.
    pub(crate) fn format(self) -> Format {
        match self {
            Rules::Original | Rules::Corrected | Rules::Level8 => Format::Level8,
        }
    }
}

impl Command {
    /// The command that switches a shard to [`Rules::Corrected`] for good.
    pub fn correct_rules() -> Command {
        Command::Delivery(Box::new(DeliveryCommand::CorrectRules))
    }

    /// The command that switches a shard to `rules` for good, in the oldest format that can express it.
    pub fn switch_rules(rules: Rules) -> Command {
        match rules {
            Rules::Corrected => Command::correct_rules(),
            _ => Command::Delivery(Box::new(DeliveryCommand::SwitchRules(rules))),
        }
    }
}
