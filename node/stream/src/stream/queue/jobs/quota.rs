//! Stores a group's quota, and reports how much of it is in use. `leader/quotas.rs` sizes it.

use super::options::Options;
use crate::command::{JobsHeader, Quota, SettleAction};
use crate::stream::Group;
use weir_types::EntryId;

/// The most error texts that one command shortens or removes.
const SHRUNK_ERRORS_MAX: usize = 4096;

/// The most exhausted entries whose error texts may exceed the quota, and the memory for the first line of each.
const LETTERS_MAX: u64 = 4096;
const LETTER_ERROR_BYTES: u64 = 256;

/// The bookkeeping of a group that can be freed without losing work.
#[derive(Clone, Copy, Default)]
pub(crate) struct Optional {
    pub(crate) long_errors: u64,
    pub(crate) error_bytes: u64,
    pub(crate) settled: u64,
}

impl Group {
    /// The quota in force. Only a group with a policy has one.
    pub(crate) fn quota(&self) -> Option<&Quota> {
        self.jobs.as_ref()?.quota.as_ref()
    }

    /// Sets or removes the quota, and frees a bounded part of what exceeds it.
    pub(crate) fn set_quota(&mut self, quota: Option<Quota>) {
        if let Some(quota) = quota.filter(|_| self.policy.is_some()) {
            let for_errors = self.with_room_for_letters(quota, 0);
            let jobs = self.jobs.get_or_insert_default();
            jobs.quota = Some(quota);
            jobs.errors.shrink(&for_errors, SHRUNK_ERRORS_MAX);
            jobs.settled.shrink(quota.settled_max);
        } else if self.jobs.as_mut().and_then(|jobs| jobs.quota.take()).is_some() {
            self.jobs.take_if(|jobs| {
                jobs.header == JobsHeader::default()
                    && jobs.payloads.len() == 0
                    && jobs.losses.count == 0
                    && jobs.options == Options::default()
            });
        }
    }

    /// Adds room for the errors of the exhausted entries and of `more`, if dead letters are about to take them away.
    pub(crate) fn with_room_for_letters(&self, quota: Quota, more: u64) -> Quota {
        let has_target = self.policy().is_some_and(|policy| policy.dead_letter.is_some());
        let letters = if has_target { LETTERS_MAX.min(self.pending().exhausted() + more) } else { 0 };
        Quota { error_bytes_max: quota.error_bytes_max.saturating_add(letters * LETTER_ERROR_BYTES), ..quota }
    }

    /// The quota for the error text of an entry whose attempt ends with `action`.
    pub(super) fn quota_for_error(&self, id: EntryId, action: SettleAction) -> Option<Quota> {
        let quota = *self.quota()?;
        let is_last = action == SettleAction::Fatal || self.is_spent(id, self.pending().get(id)?.deliveries);
        Some(if is_last { self.with_room_for_letters(quota, 1) } else { quota })
    }

    /// The pending entries that count toward the quota. Replayed entries have a share of their own.
    pub(crate) fn pending_under_quota(&self) -> u64 {
        self.pending().len().saturating_sub(self.payloads().len())
    }

    /// How many first deliveries the quota allows.
    pub(crate) fn room_in_quota(&self) -> u64 {
        self.quota().map_or(u64::MAX, |quota| quota.pending_max.saturating_sub(self.pending_under_quota()))
    }

    /// How many first deliveries the quota allows any ordering key, even a failing one.
    pub(crate) fn room_for_any_key(&self) -> u64 {
        let may_have_failing_keys =
            self.index().is_some() && self.pending().released() >= Quota::FAILING_KEY_ENTRIES;
        if may_have_failing_keys { self.room_after_failure() } else { self.room_in_quota() }
    }

    /// Whether the quota holds back first deliveries, at least those of failing keys.
    pub(crate) fn waits_for_memory(&self) -> bool {
        self.room_for_any_key() == 0
    }

    pub(crate) fn optional(&self) -> Optional {
        self.jobs.as_ref().map_or_else(Optional::default, |jobs| Optional {
            long_errors: jobs.errors.long_count(),
            error_bytes: jobs.errors.memory_bytes(),
            settled: jobs.settled.by_fence.len(),
        })
    }
}
