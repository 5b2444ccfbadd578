//! Counts the indexed entries that could start now, for metrics. Apply does not use it.

use super::Flow;
use super::gate::Gate;
use super::tag::Stage;
use crate::command::Rate;

/// The most ordering keys that are examined. Each further key that is ready counts as one entry.
const KEYS_MAX: usize = 4096;

impl Flow {
    /// The number of first deliveries and of parked retries that the ordering keys allow now. `lag` includes the entries
    /// that are not indexed yet, of which the same share is taken to be ready as of the indexed ones. Keys with
    /// failed entries start at most `after_failure` new ones in all. With `run_ms`, KEYRATE allows as many entries as it
    /// keeps in flight if each takes that long.
    pub(crate) fn count_ready(&self, lag: u64, mut after_failure: u64, run_ms: Option<u64>) -> (u64, u64) {
        let named = self.keys.iter().filter(|(_, key)| key.name.is_some()).take(KEYS_MAX);
        let nameless = self.find_key(None).and_then(|number| self.gate(number));
        let gates = named.map(|(number, key)| self.gate_of(number, key)).chain(nameless);
        let (mut new, mut retries, mut unseen) = (0, 0, self.summary.totals.ready);
        let is_ready = |gate: &Gate<'_>| gate.key.lanes.iter().any(|lane| lane.next.is_some());
        let waits_for_rate = |gate: &Gate<'_>| run_ms.is_some() && gate.is_throttled() && !gate.is_paused();
        for gate in gates.filter(|gate| is_ready(gate) || waits_for_rate(gate)) {
            let allowed = self.starts_left(&gate, run_ms);
            let parked = gate.counts.of(Stage::Parked).min(allowed);
            let backlog = gate.counts.of(Stage::Queued) + self.deferred_of(gate.key.name.get());
            let room = gate.limit().saturating_sub(gate.counts.pending());
            let mut first = backlog.min(room).min(allowed - parked);
            if gate.counts.is_failing() {
                first = first.min(after_failure);
                after_failure -= first;
            }
            new += first;
            retries += parked;
            unseen = unseen.saturating_sub(is_ready(&gate).into());
        }
        let unseen_retries = share(unseen, retries, new + retries);
        new += unseen - unseen_retries;

        let bookmarked =
            self.deferred.bookmarks.iter().map(|(_, mark)| mark.count).fold(0, u64::saturating_add);
        let indexed = self.queued_with_key() + bookmarked.min(self.deferred());
        let unindexed = lag.saturating_sub(indexed);
        let ahead = if indexed == 0 { unindexed } else { share(unindexed, new, indexed) };
        (new.saturating_add(ahead), retries + unseen_retries)
    }

    /// How many more entries of the key PERKEY and KEYRATE allow in flight.
    fn starts_left(&self, gate: &Gate<'_>, run_ms: Option<u64>) -> u64 {
        let (limits, in_flight) = (&self.state.limits, gate.counts.of(Stage::InFlight));
        let running = limits.per_key.saturating_sub(in_flight);
        let sustained = run_ms.map_or(0, |ms| sustained_by(limits.key_rate, ms)).saturating_sub(in_flight);
        match limits.key_rate.count {
            _ if !gate.key.name.is_some() => u64::MAX,
            0 => running,
            count => running.min(count.saturating_sub(gate.key.usage()).max(sustained)),
        }
    }

    /// How many entries RATE keeps in flight if each takes `run_ms`. It is 0 during a pause.
    pub(crate) fn sustained(&self, run_ms: u64) -> u64 {
        if self.state.paused_until_ms > 0 { 0 } else { sustained_by(self.state.limits.rate, run_ms) }
    }

    /// The number of dead letters that pause their ordering keys. They are the started entries that are not `pending`.
    pub(crate) fn blocking_letters(&self, pending: u64) -> u64 {
        self.started.len().saturating_sub(pending)
    }
}

/// Little's law. It is at least 1, so that a queue which waits only for its rate keeps a worker.
fn sustained_by(rate: Rate, run_ms: u64) -> u64 {
    match rate.count {
        0 => u64::MAX,
        count => count.saturating_mul(run_ms).div_ceil(rate.window_ms.max(1)).max(1),
    }
}

/// The fraction `part / whole` of `count`, and at most all of it.
fn share(count: u64, part: u64, whole: u64) -> u64 {
    (u128::from(count) * u128::from(part.min(whole)) / u128::from(whole.max(1))) as u64
}
