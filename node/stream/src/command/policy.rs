//! The options of XGROUP POLICY. The order of variants and fields in the stored types is permanent.
//!
//! To add an option, append a [`PolicyOption`], and handle it in [`PolicyOption::format`] and [`PolicyUpdate::of`].

use super::format::newest;
use super::{Filter, Format, Key, LimitsChange, Rate, SelectionChange};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// One option of XGROUP POLICY. Durations are in milliseconds. The order of variants is permanent.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PolicyOption {
    Reset,
    AckWait(u64),
    Backoff(Vec<u64>),
    MaxDeliver(u64),
    DeadLetter(Key),
    MaxPending(u64),
    ConsumerTtl(u64),
    KeyField(Bytes),
    PerKey(u64),
    PauseOnDead(bool),
    Rate(Rate),
    KeyRate(Rate),
    PriorityField(Bytes),
    PriorityRatio(u64),
    Filter(Filter),
    JitterPercent(u8),
    WidenOnly(bool),
    Narrow,
}

impl PolicyOption {
    /// The format that introduced the option.
    pub(super) fn format(&self) -> Format {
        match self {
            Self::Reset
            | Self::AckWait(_)
            | Self::Backoff(_)
            | Self::MaxDeliver(_)
            | Self::DeadLetter(_)
            | Self::MaxPending(_)
            | Self::ConsumerTtl(_) => Format::Delivery,
            Self::KeyField(_) | Self::PerKey(_) | Self::PauseOnDead(_) | Self::Rate(_) | Self::KeyRate(_) => {
                Format::Corrections
            }
            Self::PriorityField(_) | Self::PriorityRatio(_) | Self::Filter(_) | Self::JitterPercent(_) => {
                Format::Level8
            }
            Self::WidenOnly(_) | Self::Narrow => Format::Level9,
        }
    }

    /// The key that the option names, if any.
    pub(super) fn key(&self) -> Option<&Key> {
        if let Self::DeadLetter(target) = self { Some(target) } else { None }
    }
}

/// The options of XGROUP POLICY. `None` keeps a value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyChange {
    /// RESET: start from the defaults. Without other options, remove the policy.
    pub reset: bool,
    /// ACKWAIT.
    pub ack_wait_ms: Option<u64>,
    /// BACKOFF.
    pub backoff_ms: Option<Vec<u64>>,
    /// MAXDELIVER.
    pub max_deliver: Option<u64>,
    /// DEADLETTER.
    pub dead_letter: Option<Key>,
    /// MAXPENDING.
    pub max_pending: Option<u64>,
    /// CONSUMERTTL.
    pub consumer_ttl_ms: Option<u64>,
}

/// All that one XGROUP POLICY changes, whichever variant it was logged as. It is not stored.
#[derive(Default)]
pub(crate) struct PolicyUpdate {
    pub(crate) change: PolicyChange,
    pub(crate) limits: LimitsChange,
    pub(crate) selection: SelectionChange,
    pub(crate) jitter_percent: Option<u8>,
    pub(crate) widen_only: Option<bool>,
    /// NARROW: replace the filter despite WIDENONLY.
    pub(crate) narrows: bool,
    /// The format of the newest option.
    pub(crate) format: Format,
}

impl PolicyUpdate {
    pub(super) fn of(options: &[PolicyOption]) -> PolicyUpdate {
        let mut update =
            PolicyUpdate { format: newest(options.iter().map(PolicyOption::format)), ..Default::default() };
        let PolicyUpdate { change, limits, selection, jitter_percent, widen_only, narrows, .. } = &mut update;
        for option in options.iter().cloned() {
            match option {
                PolicyOption::Reset => change.reset = true,
                PolicyOption::AckWait(ms) => change.ack_wait_ms = Some(ms),
                PolicyOption::Backoff(steps) => change.backoff_ms = Some(steps),
                PolicyOption::MaxDeliver(count) => change.max_deliver = Some(count),
                PolicyOption::DeadLetter(target) => change.dead_letter = Some(target),
                PolicyOption::MaxPending(count) => change.max_pending = Some(count),
                PolicyOption::ConsumerTtl(ms) => change.consumer_ttl_ms = Some(ms),
                PolicyOption::KeyField(field) => limits.key_field = Some(field),
                PolicyOption::PerKey(count) => limits.per_key = Some(count),
                PolicyOption::PauseOnDead(pauses) => limits.pause_on_dead = Some(pauses),
                PolicyOption::Rate(rate) => limits.rate = Some(rate),
                PolicyOption::KeyRate(rate) => limits.key_rate = Some(rate),
                PolicyOption::PriorityField(field) => selection.priority_field = Some(field),
                PolicyOption::PriorityRatio(ratio) => selection.priority_ratio = Some(ratio),
                PolicyOption::Filter(filter) => selection.filter = Some(filter),
                PolicyOption::JitterPercent(percent) => *jitter_percent = Some(percent),
                PolicyOption::WidenOnly(is_on) => *widen_only = Some(is_on),
                PolicyOption::Narrow => *narrows = true,
            }
        }
        update
    }

    /// The approximate size of the options.
    pub(super) fn bytes(&self) -> usize {
        self.change.backoff_ms.as_ref().map_or(0, |steps| steps.len() * 8)
            + self.limits.key_field.as_ref().map_or(0, Bytes::len)
            + self.selection.bytes()
    }
}
