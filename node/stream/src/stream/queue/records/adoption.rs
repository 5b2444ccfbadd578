//! Passes the jobs of a missing default group to another group, when that takes them.
//!
//! A producer that starts before any worker cannot know their group, so the libraries submit its jobs for the default one.
//! Under RETAIN-UNACKED, the existing groups would finish and delete those entries, and their records would say `dropped`.
//! All jobs pass to one group, so that a flow stays together: the first by name of those with leases.

use super::journal::EntryEvent;
use super::part::Part;
use super::record::JobRecord;
use crate::command::{Rule, Rules};
use crate::stream::Stream;
use weir_types::EntryId;

const DEFAULT_GROUP: &[u8] = b"workers";

impl Stream {
    /// Whether any job may pass to the group that takes it.
    pub(crate) fn has_orphans(&self, rules: Rules) -> bool {
        rules.has(Rule::GroupsAdoptJobs)
            && self.unacked().is_some()
            && !self.groups.contains_key(DEFAULT_GROUP)
            && self.records().is_some_and(|records| records.follows(DEFAULT_GROUP))
    }

    /// The job of an entry, if it would pass to the group `name` on taking it.
    pub(crate) fn orphan_at(&self, name: &[u8], entry: EntryId, rules: Rules) -> Option<(u64, &JobRecord)> {
        let records = self.records().filter(|_| self.has_orphans(rules))?;
        self.groups.iter().find(|(_, group)| group.lease_ms().is_some()).filter(|(heir, _)| *heir == name)?;
        records.of_entry(DEFAULT_GROUP, entry).filter(|(_, record)| record.is_queued())
    }

    /// Passes the job of an entry that the group has just delivered to that group.
    pub(crate) fn adopt(&mut self, name: &[u8], entry: EntryId, rules: Rules) {
        let Some((number, record)) = self.orphan_at(name, entry, rules) else { return };
        let Some(row) = self.groups.get(name).and_then(|group| group.pending().get(entry)) else { return };
        let (mut record, attempt) = (record.clone(), row.deliveries);
        record.set_parts(&[(Part::Group, name)]);
        let records = self.records_mut();
        records.remove_row(number);
        records.insert(number, record);
        records.inbox.push((number, EntryEvent::Owned(attempt)));
    }
}
