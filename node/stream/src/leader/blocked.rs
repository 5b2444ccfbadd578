//! Whether a blocked command can be served now, or when it can be.

use super::stream_at;
use crate::command::{Awaited, Command, Key};
use crate::machine::Machine;
use crate::reply::{Refusal, Reply};
use crate::values::{List, SortedSet, Typed};
use bytes::Bytes;
use weir_types::Database;

/// What a blocked command would find.
#[derive(Debug, Clone, PartialEq)]
pub enum Ready {
    /// Nothing is available, so the command keeps waiting.
    Nothing,
    /// There is enough for this many commands. Counting stops soon after [`Ready::ENOUGH`].
    For(u64),
    /// The key or the group no longer exists, so the command is unblocked with this reply.
    Gone(Reply),
}

impl Ready {
    /// The number of commands beyond which counting may stop.
    pub const ENOUGH: u64 = 4096;
}

impl Machine {
    /// Returns what a command that is blocked on `key` would find now. If the key has expired, the command
    /// keeps waiting until the deletion is logged.
    pub fn ready(&self, now_ms: u64, key: &Key, awaited: &Awaited) -> Ready {
        if self.is_due(key, now_ms) {
            return Ready::Nothing;
        }
        let slot = self.keyspace.selected().slot_of(key);
        if !self.owned.contains(slot) {
            return Ready::Gone(Reply::Error(Refusal::NotOwned(slot)));
        }
        if self.is_read_only() {
            return Ready::Gone(Reply::Error(Refusal::read_only()));
        }
        let count = match awaited {
            Awaited::Entries { group, claim_min_idle_ms } => {
                self.count_deliverable(now_ms, key, group, *claim_min_idle_ms, None)
            }
            Awaited::OrdinaryEntries(group) => self.count_deliverable(now_ms, key, group, None, Some(0)),
            // A key of another type counts as missing.
            Awaited::Elements(wanted) => Ok(self.members::<List>(key) / wanted.max(&1)),
            Awaited::Member => Ok(self.members::<SortedSet>(key)),
        };
        match count {
            Ok(0) => Ready::Nothing,
            Ok(count) => Ready::For(count),
            Err(refusal) => Ready::Gone(Reply::Error(refusal)),
        }
    }

    /// Returns the first of the blocked `takes` that would find a job that is set aside, which [`Machine::ready`] does not count.
    #[doc(hidden)]
    pub fn first_with_job_aside<'a, T>(
        &self,
        (database, key): (Database, &Key),
        awaited: &Awaited,
        mut takes: impl Iterator<Item = (T, &'a Command)>,
    ) -> Option<T> {
        let (Awaited::Entries { group, .. } | Awaited::OrdinaryEntries(group)) = awaited else { return None };
        let group =
            stream_at(self, database, key)?.groups.get(group).filter(|group| group.has_jobs_aside(None))?;
        // Most workers have the same tasks, and comparing those is faster than looking each one up.
        let mut in_vain = None;
        let found = takes.find(|(_, command)| {
            let known = command.known_tasks();
            command.job_take().is_some_and(|(take, _)| take.read.count != Some(0))
                && in_vain.replace(known) != Some(known)
                && group.has_jobs_aside(known)
        });
        found.map(|(first, _)| first)
    }

    /// When a command that is blocked on `key` can next get a retry, in Unix milliseconds.
    #[doc(hidden)]
    pub fn awaited_retry_ms(&self, database: Database, key: &Key, awaited: &Awaited) -> Option<u64> {
        match awaited {
            Awaited::Entries { group, .. } => self.next_retry_ms(database, key, group),
            Awaited::OrdinaryEntries(group) => self
                .keyspace
                .database(database)?
                .get(key)?
                .stream()?
                .groups
                .get(group)?
                .next_ordinary_retry_ms(),
            Awaited::Elements(_) | Awaited::Member => None,
        }
    }

    fn members<T: Typed>(&self, key: &Key) -> u64 {
        self.keyspace.len_of::<T>(key).ok().flatten().unwrap_or(0)
    }

    /// Entries that wait for a reader of the group.
    fn count_deliverable(
        &self,
        now_ms: u64,
        key: &Key,
        group: &[u8],
        claim: Option<u64>,
        suspects: Option<u64>,
    ) -> Result<u64, Refusal> {
        let stream = self.keyspace.stream(key)?;
        let found = stream.and_then(|stream| Some((&stream.entries, stream.groups.get(group)?)));
        let (entries, group) = found.ok_or_else(|| Refusal::no_group_to_read(key, group))?;
        Ok(group.deliverable_to(None, entries, now_ms, claim, suspects, Ready::ENOUGH))
    }

    /// When a blocked reader with CLAIM `min_idle_ms` will find a pending entry, in Unix milliseconds.
    pub fn claim_due_ms(&self, key: &Key, group: &[u8], min_idle_ms: u64) -> Option<u64> {
        let (stream, group) = self.group(key, group).ok()?;
        let (_, oldest) = group.claimable(&stream.entries, u64::MAX, 0).next()?;
        Some(oldest.delivered_ms().map_or(0, |at_ms| at_ms.saturating_add(min_idle_ms)))
    }

    /// Like [`Machine::claim_due_ms`], but may return an earlier time if that is still after `now_ms`. It then avoids a
    /// search past the entries that their ordering keys hold back.
    #[doc(hidden)]
    pub fn next_claim_check_ms(&self, now_ms: u64, key: &Key, group: &[u8], min_idle_ms: u64) -> Option<u64> {
        let indexed = Some(self.group(key, group).ok()?.1).filter(|group| group.index().is_some());
        let earliest_ms =
            indexed.and_then(|group| group.pending().oldest_ms()).map(|ms| ms.saturating_add(min_idle_ms));
        earliest_ms.filter(|ms| *ms > now_ms).or_else(|| self.claim_due_ms(key, group, min_idle_ms))
    }

    /// Returns the consumer, if any, that would read nothing although [`Machine::ready`] counts entries. That
    /// happens when all of them are retries that timed out at this consumer, and are offered to others first.
    /// Also returns the time at which the consumer can get them, in Unix milliseconds.
    pub fn passed_over(
        &self,
        now_ms: u64,
        database: Database,
        key: &Key,
        awaited: &Awaited,
    ) -> Option<(&Bytes, u64)> {
        let Awaited::Entries { group, claim_min_idle_ms } = awaited else { return None };
        let keys = self.keyspace.database(database).filter(|keys| keys.stats().retries > 0)?;
        let stream = keys.get(key)?.stream()?;
        let group = stream.groups.get(group)?;
        let number = match group.due_retries(now_ms, None, None).next() {
            Some(id) => *group.timed_out().get(&id)?,
            None => group.next_grace()?.0,
        };
        if group.deliverable_to(Some(number), &stream.entries, now_ms, *claim_min_idle_ms, None, 1) > 0 {
            return None;
        }
        group.name_of(number).zip(group.next_offer_ms(number))
    }
}
