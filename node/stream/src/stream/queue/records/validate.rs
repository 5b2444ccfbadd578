//! Compares the job records with each other, and with the stream's entries and groups.

use super::part::Part;
use super::record::{JobRecord, Phase};
use super::table::{Index, Records};
use crate::base::{Validity, require, same};
use crate::stream::Stream;

impl Stream {
    pub(crate) fn validate_records(&self) -> Validity {
        let Some(records) = self.records() else { return Ok(()) };
        require!(!records.has_events(), "the records have not followed their entries");
        records.validate_indexes()?;
        records.validate_details()?;
        for (number, record) in records.rows.iter() {
            let validity = records
                .validate_relations(number, record)
                .and_then(|()| self.validate_entry(records, number, record));
            validity.map_err(|problem| problem.within("job", record.part(Part::Id)))?;
        }
        Ok(())
    }

    /// A job in the stream has an entry of its own, which its group has yet to finish.
    fn validate_entry(&self, records: &Records, number: u64, record: &JobRecord) -> Validity {
        if !record.is_queued() {
            return Ok(());
        }
        let entry = record.head.entry;
        same("the job of its entry", records.number_at(Index::Queued, entry), Some(number))?;
        // After a large trim or a jump of the cursor, sweeps find the dropped jobs.
        let mut unchecked = records.header.unchecked.into_iter().chain(self.newly_trimmed());
        let awaits_check = unchecked.any(|(first, last)| (first..=last).contains(&entry));
        require!(
            awaits_check || self.is_needed(record),
            "it is unfinished, but its group will not deliver {entry}"
        );
        Ok(())
    }
}

impl Records {
    fn validate_relations(&self, number: u64, record: &JobRecord) -> Validity {
        require!(number <= self.header.last_number, "its number was never issued");
        same("the record with its ID", self.number_of(record.part(Part::Id)), Some(number))?;
        let name = record.part(Part::Name);
        if !name.is_empty() && (record.is_held() || record.is_queued()) {
            same("the job with its name", self.named(name, record.is_held()), Some(number))?;
        }
        same("whether it is pinned", record.head.is_pinned, self.dependents(number, 0).next().is_some())?;
        if let Phase::Held { remaining, is_behind, .. } = record.head.phase {
            same("whether it waits for its name", is_behind, self.named(name, false).is_some())?;
            let will_notify = |input: &u64| match self.get(*input).map(|input| input.head.phase) {
                Some(Phase::Ended { notify_from, .. }) => notify_from <= number,
                phase => phase.is_some(),
            };
            let inputs = record.distinct_inputs().into_iter().filter(will_notify).count();
            same("the number of its remaining inputs", usize::from(remaining), inputs)?;
        }
        Ok(())
    }
}
