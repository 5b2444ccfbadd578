//! A retry prefers a consumer other than the one at which it timed out. Format level 7.
//!
//! The consumer that timed out gets the retry only after a grace period, so that one broken worker cannot use up all
//! attempts.

use crate::stream::{Group, Place};
use core::iter::from_fn;
use weir_types::EntryId;

/// The grace period if no other consumer has been seen recently. It is long enough for a consumer that is blocked in
/// a read to take the retry.
const SHORT_GRACE_MS: u64 = 250;
/// The maximum number of retries in their grace period that one read skips before it stops searching.
const PASSED_OVER_MAX: usize = 4096;

impl Group {
    /// The retries that `consumer` can get now, the earliest first. `None` stands for a new consumer. Under the original
    /// rules their entries may be gone. `suspects` limits the number of suspects among them.
    pub(crate) fn due_retries(
        &self,
        now_ms: u64,
        consumer: Option<u32>,
        suspects: Option<u64>,
    ) -> impl Iterator<Item = EntryId> + '_ {
        self.offered_retries(now_ms, consumer, suspects)
            .take(usize::try_from(self.room_for_retries()).unwrap_or(usize::MAX))
    }

    /// Like [`Group::due_retries`], but ignores MAXPENDING, RATE and pauses.
    pub(crate) fn offered_retries(
        &self,
        now_ms: u64,
        consumer: Option<u32>,
        mut suspects: Option<u64>,
    ) -> impl Iterator<Item = EntryId> + '_ {
        let mut rows = self.policy.as_ref().map(|_| self.pending().released_from(Place::FIRST));
        let (mut retry_of, mut passed_over) = (self.schedule_for(consumer), 0);
        from_fn(move || {
            let rows = rows.as_mut()?;
            loop {
                // Only suspects have a grace period. A read without a limit on them gives up the search here.
                if suspects == Some(0) || passed_over > PASSED_OVER_MAX {
                    suspects?;
                    rows.skip_suspects();
                }
                let (place, id) = rows.next()?;
                let retry = retry_of((place, id)).filter(|retry| retry.due_ms <= now_ms)?;
                if retry.offered_ms <= now_ms {
                    suspects = suspects.map(|left| left - u64::from(place.is_suspect()));
                    return Some(id);
                }
                passed_over += 1;
            }
        })
    }

    /// When `consumer` can first get a retry, in Unix milliseconds.
    pub(crate) fn next_offer_ms(&self, consumer: u32) -> Option<u64> {
        let parked = self.next_grace().map(|(_, until_ms)| until_ms);
        self.policy
            .iter()
            .flat_map(|_| self.pending().released_from(Place::FIRST))
            .map_while(self.schedule_for(Some(consumer)))
            .take(PASSED_OVER_MAX)
            .map(|retry| retry.offered_ms)
            .chain(parked)
            .min()
    }

    /// Returns a function from the place and ID of a released row to its times, or to `None` if it is exhausted.
    fn schedule_for(&self, consumer: Option<u32>) -> impl FnMut((Place, EntryId)) -> Option<Retry> + '_ {
        let wait_ms = self.policy().map_or(0, |policy| policy.ack_wait_ms);
        let mut others_seen_ms = None;
        move |(place, id): (Place, EntryId)| {
            let due_ms = place.due_ms()?;
            let failed = consumer.filter(|number| self.timed_out().get(&id) == Some(number));
            let seen_ms =
                failed.and_then(|one| *others_seen_ms.get_or_insert_with(|| self.others_seen_ms(one)));
            let grace_ms = match seen_ms {
                None => 0,
                // A healthy worker that is busy reads again within ACKWAIT.
                Some(seen_ms) if seen_ms.saturating_add(wait_ms.saturating_mul(2)) >= due_ms => wait_ms,
                Some(_) => wait_ms.min(SHORT_GRACE_MS),
            };
            Some(Retry { due_ms, offered_ms: due_ms.saturating_add(grace_ms) })
        }
    }
}

struct Retry {
    due_ms: u64,
    /// The time from which the reading consumer can get the retry, after any grace period.
    offered_ms: u64,
}
