//! Brings a stream's job records and its queue in step. See ADR 0053.

use crate::command::{Key, Xclaim};
use crate::machine::{EventClass, Machine, Unit};
use crate::stream::{Pass, Records, Stream, Work};
use alloc::vec::Vec;
use core::mem::take;

impl Machine {
    /// Withdraws expired jobs before a delivery. Returns `false` if too many have expired at once. The group must then
    /// deliver nothing, and its readers are woken by the sweeps that withdraw the rest.
    pub(super) fn expire_jobs(&mut self, unit: &mut Unit, key: &Key, group: &[u8]) -> bool {
        let now_ms = unit.now_ms;
        let must_wait = |machine: &Machine| {
            let has_orphans =
                || matches!(machine.keyspace.stream(key), Ok(Some(one)) if one.has_orphans(machine.rules));
            machine.records_at(key).is_some_and(|records| {
                records.has_expired_jobs(now_ms) && (records.follows(group) || has_orphans())
            })
        };
        if !must_wait(self) {
            return true;
        }
        self.change_records(unit, key, Work::Expiries, |_, _| ());
        !must_wait(self)
    }

    /// Withdraws the expired jobs among those that a claim names.
    pub(super) fn expire_claimed(&mut self, unit: &mut Unit, claim: &Xclaim) {
        let Some(records) = self.records_at(&claim.key).filter(|all| all.has_expired_jobs(unit.now_ms))
        else {
            return;
        };
        let numbers =
            Vec::from_iter(claim.ids.iter().filter_map(|id| Some(records.of_entry(&claim.group, *id)?.0)));
        self.change_records(unit, &claim.key, Work::Changes, |stream, pass| {
            numbers.into_iter().for_each(|number| stream.refresh(number, pass));
        });
    }

    /// Calls `change` on a stream, and then brings its records and its queue state in step. Returns `None` if there is no
    /// such stream.
    pub(crate) fn change_records<R>(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        work: Work,
        change: impl FnOnce(&mut Stream, &mut Pass) -> R,
    ) -> Option<R> {
        let (settings, rules) = (self.settings, self.rules);
        let (mut pass, mut change, mut result) =
            (Pass::new(work, unit.now_ms, settings, rules), Some(change), None);
        // An append can cause a trim, which drops jobs, which releases others. The limits of the pass end that.
        loop {
            let (trimmed, has_events) = self.keyspace.change_stream(key, |stream| {
                if let Some(change) = change.take() {
                    result = Some(change(stream, &mut pass));
                }
                stream.advance_records(&mut pass);
                let mut trimmed = 0;
                if pass.appended > 0 {
                    stream.count_appended(rules);
                    trimmed = stream.keep_bounds(unit, &settings, rules);
                }
                (trimmed, stream.records().is_some_and(Records::has_events))
            })?;
            let (appended, deleted) = (take(&mut pass.appended), take(&mut pass.deleted));
            for (name, count) in
                [("xdel", u64::from(!deleted.is_empty())), ("xadd", appended), ("xtrim", trimmed.min(1))]
            {
                (0..count).for_each(|_| unit.event(EventClass::Stream, name, key));
            }
            if appended > 0 {
                unit.wake(key);
            }
            if trimmed > 0 || !deleted.is_empty() {
                self.update_groups(unit, key, &[], Some(&deleted));
            } else if !has_events {
                return result;
            }
        }
    }
}
