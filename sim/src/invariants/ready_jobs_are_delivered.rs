//! A blocked key delays no other: a read finds nothing only if every key with a backlog is itself blocked.

use std::collections::BTreeSet;

use super::{
    Evidence, evidence,
    keyed::{History, Key},
};

pub(crate) const NAME: &str = "ready_jobs_are_delivered";

/// A group that `may_have_quota` starts new jobs only as its pending ones end (ADR 0050).
pub(crate) fn check(history: &History, may_have_quota: bool) -> Result<(), Evidence> {
    for sample in history.samples.iter().filter(|sample| !may_have_quota || sample.pending.is_empty()) {
        let Some(flow) = sample.empty_read.filter(|flow| !flow.is_blocked) else { continue };
        let pending = |key| sample.pending.iter().filter(|row| history.key_of(row.id) == key).count();
        let backlog =
            history.unfinished(sample.at_ms).filter(|id| sample.pending.iter().all(|row| row.id != *id));
        let with_room: BTreeSet<Option<Key>> = backlog
            .map(|id| history.key_of(id))
            .filter(|key| key.is_none() || pending(*key) < history.limits.per_key)
            .collect();
        let blocked = flow.paused_keys + flow.throttled_keys;
        if with_room.contains(&None) || with_room.len() as u64 > blocked {
            return Err(evidence!(
                "a read at {} found nothing, but the keys {with_room:?} had jobs and room, and only {blocked} keys \
                 were paused or throttled",
                sample.at_ms
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{
        super::keyed::{Flow, examples::*},
        *,
    };

    fn passes(pending: &[u64], flow: Flow) -> bool {
        let mut history = history(&[], &[(20, pending)]);
        history.samples[0].empty_read = Some(flow);
        check(&history, false).is_ok()
    }

    #[test]
    fn a_key_that_waits_for_another_is_seen() {
        let one_paused = Flow { paused_keys: 1, ..Flow::default() };
        assert!(passes(&[1, 4], Flow::default()) && !passes(&[1], Flow::default()));
        assert!(passes(&[4], one_paused) && !passes(&[], one_paused));
        assert!(passes(&[], Flow { is_blocked: true, ..Flow::default() }));
    }
}
