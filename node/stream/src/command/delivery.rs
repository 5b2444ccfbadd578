//! The commands, queries and stored records of format levels 6 to 9. The order of variants and fields is permanent.

use super::{
    Cadence, Command, Cron, DeferralStep, ExpireWhen, Format, Key, Keys, LimitsChange, Occurrence, Placement,
    PolicyChange, PolicyOption, PolicyUpdate, Quota, RecordCommand, RecordQuery, Repeat, Rules,
    SelectionChange, Xsubmit,
};
use alloc::{boxed::Box, vec::Vec};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use weir_types::EntryId;

/// The most delays in BACKOFF.
pub const BACKOFF_STEPS_MAX: usize = 64;

/// The maximum length of a timer's token.
pub const TOKEN_BYTES_MAX: usize = 1024;

/// A write that concerns policies, timers or `RETAIN-UNACKED`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variant's comment describes its fields")]
pub enum DeliveryCommand {
    /// XGROUP POLICY with options.
    SetPolicy { key: Key, group: Bytes, change: PolicyChange },
    /// XSCHEDULE ADD. Replies 1, or 0 if the token is known.
    Schedule { key: Key, token: Bytes, when: ExpireWhen, fields: Vec<Bytes> },
    /// XSCHEDULE CANCEL. Replies 1 or 0.
    Cancel { key: Key, token: Bytes },
    /// XCFGSET with RETAIN-UNACKED. The other fields are those of [`crate::Command::RetainBytes`].
    RetainUnacked {
        key: Key,
        enabled: bool,
        idmp: (Option<u32>, Option<u32>),
        maxlen: Option<u64>,
        retain_s: Option<u32>,
        bytes: Option<u64>,
    },
    /// Proposed by the leader: does up to `limit` steps of each kind of work that is due in a stream. Replies with the
    /// number of timers that fired.
    ///
    /// `blocked` has the group and consumer of each blocked reader. Without it, no idle consumer is removed.
    Sweep { key: Key, limit: u32, blocked: Option<Vec<(Bytes, Bytes)>> },
    /// Proposed by the leader: moves the entries that are still exhausted to `target`. Replies with their number.
    DeadLetter { key: Key, group: Bytes, target: Key, letters: Vec<Letter> },
    /// Proposed by the leader: switches the shard to [`Rules::Corrected`]. Needs format level 7.
    CorrectRules,
    /// XSCHEDULE ADD with REPLACE. Replies 1. Needs format level 7.
    Reschedule { key: Key, token: Bytes, when: ExpireWhen, fields: Vec<Bytes> },
    /// Proposed by the leader: advances an existing consumer's seen time to `at_ms`, the time of a read that
    /// was not logged. Needs format level 7.
    Seen { key: Key, group: Bytes, consumer: Bytes, at_ms: u64 },
    /// XGROUP POLICY with options for ordering keys or rates. This and all later variants need at least
    /// format level 7.
    SetLimits { key: Key, group: Bytes, change: PolicyChange, limits: LimitsChange },
    /// XGROUP PAUSE of the whole group, or of the ordering key `value`.
    Pause { key: Key, group: Bytes, value: Option<Bytes>, for_ms: Option<u64> },
    /// XGROUP RESUME.
    Resume { key: Key, group: Bytes, value: Option<Bytes> },
    /// Proposed by the leader: gives the ordering keys of entries, in ascending order of ID. It is ignored if
    /// KEYFIELD was set again since `epoch`.
    Admit { key: Key, group: Bytes, epoch: u64, keys: Vec<(EntryId, Option<Bytes>)> },
    /// XSCHEDULE ADD with EVERY or CRON. For CRON, the leader sets `first_ms` with [`Command::plan_series`].
    ScheduleSeries {
        key: Key,
        token: Bytes,
        repeat: Repeat,
        first_ms: Option<u64>,
        fields: Vec<Bytes>,
        replace: bool,
    },
    /// Proposed by the leader: a sweep that also fires the CRON timers in `occurrences`, in that order. If
    /// that is `None`, the leader is out of memory or disk space, and all recurring timers are postponed.
    SweepSeries {
        key: Key,
        limit: u32,
        blocked: Option<Vec<(Bytes, Bytes)>>,
        occurrences: Option<Vec<Occurrence>>,
    },
    /// Proposed by the leader, before any command with the new time: cluster time has stepped forward.
    ClockStepped { from_ms: u64, to_ms: u64 },
    /// Proposed by the leader: switches the shard to these rules, unless it has newer ones. Needs format level 8.
    SwitchRules(Rules),
    /// XGROUP POLICY with options for priorities, a filter or jitter. Needs format level 8.
    SetSelection {
        key: Key,
        group: Bytes,
        change: PolicyChange,
        limits: LimitsChange,
        selection: SelectionChange,
        jitter_percent: Option<u8>,
    },
    /// Proposed by the leader: replaces `Admit` from format level 8 on. It is ignored if the fields that the group
    /// looks at were set again since `epoch`. With `catches_up`, apply also admits the remaining entries if it can
    /// read them all.
    Index { key: Key, group: Bytes, epoch: u64, entries: Vec<(EntryId, Placement)>, catches_up: bool },
    /// XGROUP REPLAY. Replies 1, or 0 if the group has yet to finish the entry. Needs format level 8.
    Replay { key: Key, group: Bytes, id: EntryId, fields: Vec<Bytes> },
    /// XGROUP POLICY with any options. This and all later variants need at least format level 9.
    SetOptions { key: Key, group: Bytes, options: Vec<PolicyOption> },
    /// Proposed by the leader: sets or removes a group's quota, and frees a bounded part of what exceeds it.
    SetQuota { key: Key, group: Bytes, quota: Option<Quota> },
    /// Proposed by the leader: moves entries out of a group's index, or back. `epoch` is as in `Index`.
    #[doc(hidden)]
    Deferral { key: Key, group: Bytes, epoch: u64, step: DeferralStep },
    /// A write to job records.
    #[doc(hidden)]
    Records { key: Key, command: RecordCommand },
}

/// Matches every variant of XGROUP POLICY, and binds the fields `key` and `group` if they are named.
macro_rules! sets_policy {
    ($($field:ident),*) => {
        DeliveryCommand::SetPolicy { $($field,)* .. }
            | DeliveryCommand::SetLimits { $($field,)* .. }
            | DeliveryCommand::SetSelection { $($field,)* .. }
            | DeliveryCommand::SetOptions { $($field,)* .. }
    };
}
pub(crate) use sets_policy;

/// An exhausted entry. It includes the entry's contents, because apply cannot read them from a cold block.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Letter {
    /// The entry.
    pub id: EntryId,
    /// Its position among the released pending entries. If apply finds another position, the pending entry
    /// has changed since the leader read it.
    pub place: u64,
    /// Its names and values. Empty if it had been deleted.
    pub fields: Vec<Bytes>,
}

/// A read of policies or timers.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variant's comment describes its fields")]
pub enum DeliveryQuery {
    /// XGROUP POLICY without options, or XINFO POLICY (`with_stats`).
    Policy { key: Key, group: Bytes, with_stats: bool },
    /// XSCHEDULE LIST.
    Timers { key: Key, from_ms: u64, count: u64 },
    /// XSCHEDULE LEN.
    TimerCount { key: Key },
    /// XINFO POLICY without a group.
    Skipped { key: Key },
    /// XINFO FLOW.
    Flow { key: Key, group: Bytes },
    /// XINFO KEYS.
    Keys { key: Key, group: Bytes, count: u64 },
    /// XSCHEDULE LIST with WITHREPEAT.
    Series { key: Key, from_ms: u64, count: u64 },
    /// XINFO KEYS with BLOCKED. Needs format level 8.
    BlockedKeys { key: Key, group: Bytes, count: u64 },
    /// XINFO KEYS with KEY. Needs format level 8.
    OneKey { key: Key, group: Bytes, value: Bytes },
    /// XINFO ENTRY. Needs format level 8.
    Entry { key: Key, group: Bytes, id: EntryId },
    /// XSCHEDULE LIST with SERIES. Needs format level 9.
    SeriesByToken { key: Key, after: Bytes, count: u64 },
    /// A read of job records. Needs format level 9.
    #[doc(hidden)]
    Records { key: Key, query: RecordQuery },
}

impl DeliveryCommand {
    /// XGROUP POLICY in the oldest format that can express it, so that it works before an upgrade is finalized.
    #[doc(hidden)]
    pub fn set_options(key: Key, group: Bytes, options: Vec<PolicyOption>) -> DeliveryCommand {
        let PolicyUpdate { change, limits, selection, jitter_percent, format, .. } =
            PolicyUpdate::of(&options);
        match format.level() {
            ..=6 => Self::SetPolicy { key, group, change },
            7 => Self::SetLimits { key, group, change, limits },
            8 => Self::SetSelection { key, group, change, limits, selection, jitter_percent },
            9.. => Self::SetOptions { key, group, options },
        }
    }

    /// What the command changes in a policy. That is nothing unless it is an XGROUP POLICY.
    pub(crate) fn policy_update(&self) -> PolicyUpdate {
        let empty = PolicyUpdate { format: self.format(), ..PolicyUpdate::default() };
        match self.clone() {
            Self::SetOptions { options, .. } => PolicyUpdate::of(&options),
            Self::SetPolicy { change, .. } => PolicyUpdate { change, ..empty },
            Self::SetLimits { change, limits, .. } => PolicyUpdate { change, limits, ..empty },
            Self::SetSelection { change, limits, selection, jitter_percent, .. } => {
                PolicyUpdate { change, limits, selection, jitter_percent, ..empty }
            }
            _ => empty,
        }
    }

    pub(crate) fn format(&self) -> Format {
        match self {
            Self::SetPolicy { .. }
            | Self::Schedule { .. }
            | Self::Cancel { .. }
            | Self::RetainUnacked { .. }
            | Self::Sweep { .. }
            | Self::DeadLetter { .. } => Format::Delivery,
            Self::ScheduleSeries { repeat: Repeat::Tracked(_), .. } => Format::Level9,
            Self::CorrectRules
            | Self::Reschedule { .. }
            | Self::Seen { .. }
            | Self::SetLimits { .. }
            | Self::Pause { .. }
            | Self::Resume { .. }
            | Self::Admit { .. }
            | Self::ScheduleSeries { .. }
            | Self::SweepSeries { .. }
            | Self::ClockStepped { .. } => Format::Corrections,
            Self::SwitchRules(rules) => rules.format(),
            Self::SetSelection { .. } | Self::Index { .. } | Self::Replay { .. } => Format::Level8,
            Self::SetOptions { options, .. } => {
                options.iter().map(PolicyOption::format).fold(Format::Level9, Format::max)
            }
            Self::Deferral {
                step: DeferralStep::HashUsage | DeferralStep::Skip { .. } | DeferralStep::Expedite { .. },
                ..
            } => Format::Level10,
            Self::SetQuota { .. } | Self::Deferral { .. } => Format::Level9,
            Self::Records { command, .. } => command.format(),
        }
    }

    pub(crate) fn keys(&self) -> Keys<'_> {
        match self {
            Self::SetPolicy { key, change: PolicyChange { dead_letter: Some(target), .. }, .. }
            | Self::SetLimits { key, change: PolicyChange { dead_letter: Some(target), .. }, .. }
            | Self::SetSelection { key, change: PolicyChange { dead_letter: Some(target), .. }, .. }
            | Self::DeadLetter { key, target, .. } => Keys::two(key, target),
            Self::SetOptions { key, options, .. } => match options.iter().rev().find_map(PolicyOption::key) {
                Some(target) => Keys::two(key, target),
                None => Keys::many(core::slice::from_ref(key)),
            },
            Self::SetPolicy { key, .. }
            | Self::Schedule { key, .. }
            | Self::Reschedule { key, .. }
            | Self::Cancel { key, .. }
            | Self::RetainUnacked { key, .. }
            | Self::Seen { key, .. }
            | Self::SetLimits { key, .. }
            | Self::Pause { key, .. }
            | Self::Resume { key, .. }
            | Self::Admit { key, .. }
            | Self::SetSelection { key, .. }
            | Self::Index { key, .. }
            | Self::Deferral { key, .. }
            | Self::Replay { key, .. }
            | Self::SetQuota { key, .. }
            | Self::Records { key, .. }
            | Self::ScheduleSeries { key, .. }
            | Self::SweepSeries { key, .. }
            | Self::Sweep { key, .. } => Keys::many(core::slice::from_ref(key)),
            Self::CorrectRules | Self::SwitchRules(_) | Self::ClockStepped { .. } => Keys::many(&[]),
        }
    }

    /// Whether it adds data, and so is refused on a full disk. A timer that fires only moves its data.
    pub fn grows(&self) -> bool {
        matches!(
            self,
            Self::Schedule { .. }
                | Self::Reschedule { .. }
                | Self::ScheduleSeries { .. }
                | Self::DeadLetter { .. }
                | Self::Replay { .. }
                | Self::Records { command: RecordCommand::Submit(_), .. }
        )
    }

    /// Whether it only moves jobs between a group and its dead letters, and so may run on a full node.
    pub(crate) fn moves_jobs(&self) -> bool {
        matches!(self, Self::DeadLetter { .. } | Self::Replay { .. })
    }

    /// Whether one of the leader's background tasks proposes it.
    pub fn is_background_work(&self) -> bool {
        matches!(
            self,
            Self::Sweep { .. }
                | Self::SweepSeries { .. }
                | Self::DeadLetter { .. }
                | Self::Admit { .. }
                | Self::Index { .. }
                | Self::Deferral { .. }
                | Self::Records {
                    command: RecordCommand::Shrink(_) | RecordCommand::Save(_) | RecordCommand::Release(_),
                    ..
                }
        )
    }

    /// The approximate size of its arguments other than keys.
    pub fn weight(&self) -> usize {
        let all = |fields: &[Bytes]| fields.iter().map(|field| field.len() + 8).sum::<usize>();
        let optional = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let placements = |entries: &[(EntryId, Placement)]| -> usize {
            entries.iter().map(|(_, placed)| 18 + optional(&placed.key)).sum()
        };
        let readers = |blocked: &Option<Vec<(Bytes, Bytes)>>| -> usize {
            blocked.iter().flatten().map(|(group, consumer)| group.len() + consumer.len() + 8).sum()
        };
        match self {
            sets_policy!(group) => group.len() + self.policy_update().bytes(),
            Self::SetQuota { group, .. } => group.len(),
            Self::Index { group, entries, .. } => group.len() + placements(entries),
            Self::Deferral { group, step, .. } => group.len() + placements(step.entries()),
            Self::Pause { group, value, .. } | Self::Resume { group, value, .. } => {
                group.len() + optional(value)
            }
            Self::Admit { group, keys, .. } => {
                group.len() + keys.iter().map(|(_, name)| 16 + optional(name)).sum::<usize>()
            }
            Self::Schedule { token, fields, .. } | Self::Reschedule { token, fields, .. } => {
                token.len() + all(fields)
            }
            Self::ScheduleSeries { token, fields, repeat, .. } => token.len() + all(fields) + repeat.bytes(),
            Self::Seen { group, consumer, .. } => group.len() + consumer.len(),
            Self::Replay { group, fields, .. } => group.len() + all(fields),
            Self::Cancel { token, .. } => token.len(),
            Self::Records { command, .. } => command.weight(),
            Self::RetainUnacked { .. }
            | Self::CorrectRules
            | Self::SwitchRules(_)
            | Self::ClockStepped { .. } => 0,
            Self::Sweep { blocked, .. } => readers(blocked),
            Self::SweepSeries { blocked, occurrences, .. } => {
                readers(blocked)
                    + occurrences
                        .iter()
                        .flatten()
                        .map(|one| 64 + one.cron.expression.len() + one.token.len())
                        .sum::<usize>()
            }
            Self::DeadLetter { group, letters, .. } => {
                group.len() + letters.iter().map(|letter| 24 + all(&letter.fields)).sum::<usize>()
            }
        }
    }
}

impl DeliveryQuery {
    pub(crate) fn format(&self) -> Format {
        match self {
            Self::Policy { .. } | Self::Timers { .. } | Self::TimerCount { .. } => Format::Delivery,
            Self::Skipped { .. } | Self::Flow { .. } | Self::Keys { .. } | Self::Series { .. } => {
                Format::Corrections
            }
            Self::BlockedKeys { .. } | Self::OneKey { .. } | Self::Entry { .. } => Format::Level8,
            Self::Records { query: RecordQuery::Named { .. }, .. } => Format::Level10,
            Self::SeriesByToken { .. } | Self::Records { .. } => Format::Level9,
        }
    }

    pub(crate) fn key(&self) -> &Key {
        let (Self::Policy { key, .. }
        | Self::Timers { key, .. }
        | Self::TimerCount { key }
        | Self::Flow { key, .. }
        | Self::Keys { key, .. }
        | Self::BlockedKeys { key, .. }
        | Self::OneKey { key, .. }
        | Self::Entry { key, .. }
        | Self::Series { key, .. }
        | Self::SeriesByToken { key, .. }
        | Self::Records { key, .. }
        | Self::Skipped { key }) = self;
        key
    }
}

impl Command {
    /// If this is an XSUBMIT without wrappers, returns its stream and its arguments.
    pub(crate) fn submission(&self) -> Option<(&Key, &Xsubmit)> {
        let Command::Delivery(command) = self else { return None };
        match &**command {
            DeliveryCommand::Records { key, command: RecordCommand::Submit(job) } => Some((key, job)),
            _ => None,
        }
    }

    /// The command that permanently switches a shard to [`Rules::Corrected`].
    pub fn correct_rules() -> Command {
        Command::Delivery(Box::new(DeliveryCommand::CorrectRules))
    }

    /// The command that permanently switches a shard to `rules`, in the oldest format that can express it.
    #[doc(hidden)]
    pub fn switch_rules(rules: Rules) -> Command {
        match rules {
            Rules::Corrected => Command::correct_rules(),
            _ => Command::Delivery(Box::new(DeliveryCommand::SwitchRules(rules))),
        }
    }

    /// Sets the first firing time of each recurring CRON timer within the command, as computed by `first`.
    pub fn plan_series(&mut self, first: &dyn Fn(&Cron) -> Option<u64>) {
        self.edit_leaves(&mut |leaf| {
            if let Command::Delivery(command) = leaf
                && let DeliveryCommand::ScheduleSeries { repeat, first_ms, .. } = &mut **command
                && let Cadence::Cron(cron) = repeat.cadence()
            {
                *first_ms = first(cron);
            }
        });
    }
}

/// The settings of XGROUP POLICY. 0 turns one off. The order of fields is part of format level 6.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// How long a consumer has to acknowledge an entry.
    pub ack_wait_ms: u64,
    /// The delay after each failed attempt. The last one repeats, and an empty list means no delay.
    pub backoff_ms: Vec<u64>,
    /// The most deliveries of an entry.
    pub max_deliver: u64,
    /// Where an entry goes after its last attempt.
    pub dead_letter: Option<Key>,
    /// The length of the pending list at which no new entries are delivered.
    pub max_pending: u64,
    /// The idle time after which a consumer is removed.
    pub consumer_ttl_ms: u64,
}

/// A policy with its replicated counters. The order of fields is part of format level 6.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyState {
    /// The settings.
    pub policy: Policy,
    /// When consumers are next checked against their TTL, in Unix milliseconds.
    pub check_consumers_ms: u64,
    /// The number of retries that reads with `>` have delivered.
    pub redelivered: u64,
    /// Entries that were moved to the dead-letter stream.
    pub dead_lettered: u64,
    /// The number of pending entries that were dropped because their stream entries had been deleted.
    pub dropped: u64,
}

/// A timer in a snapshot or a fragment. The order of fields is part of format level 6.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimerRecord {
    /// Unique within the stream.
    pub token: Bytes,
    /// When it is due or, without fields, when it fired. In Unix milliseconds.
    pub at_ms: u64,
    /// Orders the timers that are due in the same millisecond.
    pub sequence: u64,
    /// The names and values of the entry. Empty once it has fired.
    pub fields: Vec<Bytes>,
}

impl TimerRecord {
    /// The size of its token and fields.
    pub fn bytes(&self) -> usize {
        self.token.len() + self.fields.iter().map(|field| field.len() + 1).sum::<usize>()
    }
}

/// How far RETAIN-UNACKED has searched a stream for entries to drop. The order of fields is part of format
/// level 6.
///
/// If a finished entry up to `checked` is still in the stream, it is pending in some group. It is dropped
/// when that group acknowledges it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnackedScan {
    /// The last entry that was examined.
    pub checked: EntryId,
    /// Whether the search has more to do, because all groups' cursors have passed entries after `checked`.
    pub behind: bool,
}
