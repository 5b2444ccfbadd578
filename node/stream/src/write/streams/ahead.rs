//! XTAKE with AHEAD or RUN: delivers jobs for free slots, then for a buffer, and then followers. See ADR 0054.

use super::scheduler::{Delivered, Portion, ReadOptions, Scheduler};
use crate::command::{Ahead, Rule, Rules, Xreadgroup};
use crate::machine::Unit;
use crate::read::Budget;
use crate::reply::Entries;
use crate::stream::{Attempt, EntryStore, Group};
use alloc::vec::Vec;
use core::mem::replace;
use weir_types::EntryId;

/// One such take in progress.
pub(super) struct AheadTake<'a> {
    pub(super) entries: &'a EntryStore,
    pub(super) group: &'a mut Group,
    pub(super) read: &'a Xreadgroup,
    pub(super) rules: Rules,
    pub(super) budget: &'a mut Budget,
    /// Gets the jobs in the order of their turns.
    pub(super) taken: &'a mut Delivered,
}

impl AheadTake<'_> {
    /// Returns the delivered entries like [`Scheduler::deliver`].
    pub(super) fn deliver(mut self, unit: &mut Unit, ahead: Ahead, options: ReadOptions) -> Option<Entries> {
        // The reply is built once, for all portions.
        let want_reply = replace(&mut unit.want_reply, false);
        self.deliver_portion(unit, Portion::Immediate(ahead.slots.min(self.left())), options);
        if self.may_exceed_slots() {
            // Other workers may have waited for these jobs too.
            if !self.read.woken && self.taken.ids.len() as u64 == ahead.slots {
                let options = ReadOptions { suspects: Some(0), ..options };
                self.deliver_portion(unit, Portion::Buffer(self.left_ahead()), options);
            }
            if ahead.run > 1 {
                self.deliver_followers(ahead.run, unit.now_ms);
            }
        }
        unit.want_reply = want_reply;
        (!self.taken.ids.is_empty()).then(|| if want_reply { self.reply() } else { Entries::new() })
    }

    fn left(&self) -> u64 {
        self.read.count.unwrap_or(1).saturating_sub(self.taken.ids.len() as u64)
    }

    /// Jobs that do not start at once leave half of a quota's room to other workers, and all room that is kept for healthy keys.
    fn left_ahead(&self) -> u64 {
        self.left().min(self.group.room_after_failure().min(self.group.room_in_quota()) / 2)
    }

    fn deliver_portion(&mut self, unit: &Unit, portion: Portion, options: ReadOptions) {
        let options = ReadOptions { portion: Some(portion), ..options };
        let scheduler =
            Scheduler { entries: self.entries, unit, rules: self.rules, read: self.read, options };
        scheduler.deliver(self.group, self.budget, Some(self.taken));
    }

    fn may_exceed_slots(&self) -> bool {
        let group = &*self.group;
        // After XGROUP SETID, the cursor could reach a retry that this take has already delivered.
        self.taken.retries.iter().all(|id| *id <= group.last_delivered_id)
            && (group.quota().is_none() || self.rules.has(Rule::QuotaAllowsRuns))
            && group.flow().is_none_or(|flow| !flow.has_rate())
            && group.policy().is_some_and(|policy| !policy.is_spent(1))
    }

    /// Followers leave half of MAXPENDING to other keys, because a crash keeps them pending.
    fn room_for_followers(&self) -> u64 {
        match self.group.policy().map_or(0, |policy| policy.max_pending) {
            _ if self.budget.is_spent() => 0,
            0 => self.left_ahead(),
            bound => self.left_ahead().min((bound / 2).saturating_sub(self.group.pending().len())),
        }
    }

    fn deliver_followers(&mut self, length_max: u64, now_ms: u64) -> Option<()> {
        let mut left = Some(self.room_for_followers()).filter(|room| *room > 0)?;
        let AheadTake { entries, group, read, rules, budget, taken } = self;
        let may_lead = |id: &EntryId| {
            group.pending().get(*id).is_some_and(|row| row.deliveries == 1)
                && !group.was_taken_as_suspect(*id)
        };
        let firsts = Vec::from_iter(taken.ids.iter().copied().filter(may_lead));
        let consumer = group.number_of(&read.consumer)?;
        let payloads = group.payloads().clone();
        let links = group.start_followers(&firsts, length_max, now_ms, *rules, |id| {
            left -= 1;
            if budget.counts_bytes() {
                budget.spend_bytes(payloads.entry(entries, id).as_ref());
            }
            left > 0 && !budget.is_spent()
        })?;
        let mut ids = Vec::from_iter(links.iter().map(|(id, _)| *id));
        taken.ids.extend(&ids);
        ids.sort_unstable();
        group.deliver_all(&ids, Attempt { consumer, at_ms: now_ms, deliveries: 1 });
        group.link_followers(&links);
        Some(())
    }

    fn reply(&self) -> Entries {
        let (mut list, mut ids) = (Entries::new(), Vec::from_iter(self.taken.ids.iter().map(|id| (*id, ()))));
        ids.sort_unstable();
        if self.group.payloads().len() == 0 {
            self.entries.visit_scattered(&ids, |entry, ()| list.push_found(&entry));
        } else {
            let found = ids.iter().filter_map(|(id, ())| self.group.entry(self.entries, *id));
            found.for_each(|entry| list.push_found(&entry));
        }
        if self.group.reads_at_cursor() && self.taken.retries.is_empty() {
            list.read_ahead(self.entries);
        }
        list
    }
}
