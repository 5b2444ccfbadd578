//! The commands that name a group.

use super::{GroupStep, Id, Limits, Model, Name, Policy, Selection, flag, show_entries, text};

impl Model {
    pub(super) fn group_command(&mut self, name: Name, step: &GroupStep) -> String {
        let (group, now) = (self.groups.get_mut(name).unwrap(), self.now);
        let stream: Vec<Id> = self.entries.keys().copied().collect();
        match *step {
            GroupStep::SetPolicy(Some(Policy {
                ack_wait: 0, limits: Limits { field: Some(_), .. }, ..
            })) => return "!".into(),
            GroupStep::Pause { key: Some(_), .. } | GroupStep::Resume(Some(_)) if !group.is_keyed() => {
                return "!".into();
            }
            GroupStep::Pause { key, ms } => {
                group.flow.pause(key, ms.map_or(u64::MAX, |ms| now + ms + 1), now)
            }
            GroupStep::Resume(key) => group.flow.pause(key, 0, now),
            GroupStep::SetPolicy(Some(Policy {
                selection: Selection { filter: Some((field, _)), .. },
                ..
            })) if group.is_widen_only
                && group.flow.selection.filter.as_ref().is_some_and(|old| old.0 != field) =>
            {
                return "!".into();
            }
            GroupStep::WidenOnly(is_on) => {
                let selection = group.flow.selection.clone();
                group.is_widen_only = false;
                group.set_policy(group.policy.clone().map(|policy| Policy { selection, ..policy }), now);
                group.is_widen_only = is_on;
            }
            GroupStep::SetPolicy(ref policy) => group.set_policy(policy.clone(), now),
            GroupStep::SetQuota(quota) => group.quota = quota.filter(|_| group.policy.is_some()),
            GroupStep::SetId(id) => (group.cursor, group.flow.queued) = (id, Default::default()),
            GroupStep::Seen(consumer, at) => {
                _ = group.seen.entry(consumer).and_modify(|seen| *seen = at.max(*seen))
            }
            GroupStep::RemoveConsumer(consumer) => {
                return group.remove_consumer(consumer, now).to_string();
            }
            GroupStep::Read { consumer, count, noack } => {
                let ids = group.read(&stream, consumer, count as usize, noack, now);
                ids.iter()
                    .for_each(|id| _ = self.entries.entry(*id).and_modify(|entry| entry.finished |= noack));
                ids.iter().filter(|_| noack).for_each(|id| self.records.end_entry(name, *id, "done", now));
                let entries = ids.iter().map(|id| (id, group.jobs.entry(&self.entries, *id).unwrap()));
                return if ids.is_empty() {
                    "nil-array".into()
                } else {
                    format!("s: {}", show_entries(entries))
                };
            }
            GroupStep::Ack(ref ids) => {
                return ids.iter().filter(|id| self.ack(name, **id)).count().to_string();
            }
            GroupStep::AckAndDelete(id) => {
                if !self.ack(name, id) {
                    return "[-1]".into();
                } else if self.is_needed(id) {
                    return "[2]".into();
                }
                self.delete(id);
                return "[1]".into();
            }
            GroupStep::Nack(id, mode) => return flag(group.nack(id, mode, now)),
            GroupStep::Job(ref step) => return self.job_command(name, step),
            GroupStep::Replay(id) => {
                let receipt = group.jobs.live.keys().find(|receipt| receipt.0 == id);
                let reason = match group.pending.get(&id).filter(|_| group.policy.is_some()) {
                    Some(row) if row.owner.is_some() => {
                        receipt.map_or("nack", |receipt| group.jobs.silent_reason(*receipt))
                    }
                    Some(row) if row.is_suspect() && group.flow.is_level9 => "ack-timeout",
                    _ => "nack",
                };
                group.jobs.make_stale(id);
                group.cut_run_after(id);
                if stream.contains(&id) {
                    self.records.reopen(name, id);
                }
                match group.pending.get_mut(&id) {
                    None if !stream.contains(&id) || group.flow.queued.contains(&id) => {
                        return flag(false);
                    }
                    None if group.flow.is_indexed() && !group.flow.dead.remove(&id) => {
                        group.flow.queued.insert(id);
                    }
                    Some(row) if row.owner.is_none() && group.policy.is_none() => row.deliveries = 0,
                    _ => _ = group.release(id, 0, reason, now),
                }
                return flag(true);
            }
            GroupStep::Claim { consumer, id, last } => {
                if !group.flow.is_indexed() && group.flow.queued.is_empty() {
                    group.cursor = group.cursor.max(last);
                }
                group.seen.insert(consumer, now);
                let row = group.pending.get(&id);
                let is_heartbeat = row.is_some_and(|row| row.owner.is_some());
                let is_allowed = group.policy.is_none() || group.flow.allowance() > 0;
                let may_start = || match row {
                    Some(row) => !row.exhausted && group.may_retry(id),
                    None => !group.flow.is_indexed() && !group.holds(id),
                };
                let runs_record = row
                    .and_then(|row| row.owner)
                    .is_some_and(|owner| owner == consumer || group.lease().is_some())
                    && self.records.of_entry(name, id).is_some();
                if !(group.jobs.entry(&self.entries, id).is_some()
                    || is_heartbeat && group.is_keyed()
                    || runs_record)
                {
                    group.dropped += u64::from(
                        group.pending.remove(&id).is_some() && !self.records.is_withdrawn(name, id),
                    );
                } else if group.predecessor(id).is_none() && (is_heartbeat || is_allowed && may_start()) {
                    if !is_heartbeat {
                        group.flow.count_delivery(id, now);
                    }
                    group.deliver(id, consumer, row.map_or(1, |row| row.deliveries), now);
                    return format!("[{}]", text(id));
                }
                return "[]".into();
            }
        }
        "OK".into()
    }

    pub(super) fn ack(&mut self, group: Name, id: Id) -> bool {
        let was_pending = self.groups.get_mut(group).unwrap().pending.remove(&id).is_some();
        self.entries.entry(id).and_modify(|entry| entry.finished |= was_pending);
        if was_pending {
            self.records.end_entry(group, id, "done", self.now);
        }
        was_pending
    }
}
