//! No window has more deliveries than RATE or KEYRATE allows, and a forward step of all clocks shortens no window.

use std::collections::BTreeMap;

use super::{
    Evidence, evidence,
    keyed::{History, Key, Rate},
};

pub(crate) const NAME: &str = "rates_hold";

/// Covers the rounding of clocks to milliseconds.
const ROUNDING_MS: u64 = 3;

/// Measures windows in cluster time and, with `in_true_time`, also in simulated time.
pub(crate) fn check(history: &History, in_true_time: bool) -> Result<(), Evidence> {
    let check_rate = |name: &str, Rate { count, window_ms }: Rate, times: &[u64]| {
        for run in times.windows(count + 1).filter(|_| count > 0) {
            let (first_ms, last_ms) = (run[0], run[count]);
            let true_ms = elapsed_ms_max(history, first_ms, last_ms).filter(|_| in_true_time);
            let ms = (last_ms - first_ms).min(true_ms.unwrap_or(u64::MAX));
            if ms < window_ms {
                return Err(evidence!(
                    "{name} had {} deliveries within {ms} ms, from {first_ms} to {last_ms}, but may have {count} in \
                     {window_ms} ms",
                    run.len()
                ));
            }
        }
        Ok(())
    };
    // Turning keys off forgets their deliveries, so each period counts separately.
    let mut by_key: BTreeMap<(Key, u64), Vec<u64>> = BTreeMap::new();
    let mut all: Vec<u64> = Vec::new();
    for (ms, id) in history.deliveries() {
        all.push(ms);
        if let Some((key, period)) = history.key_of(id).zip(history.keyed_period(ms)) {
            by_key.entry((key, period.after_ms)).or_default().push(ms);
        }
    }
    check_rate("the group", history.limits.rate, &all)?;
    by_key
        .iter()
        .try_for_each(|((key, _), times)| check_rate(&format!("key {key}"), history.limits.key_rate, times))
}

/// The most cluster time that can have passed between two of its values, apart from steps. It runs up to 10% fast.
fn elapsed_ms_max(history: &History, first_ms: u64, last_ms: u64) -> Option<u64> {
    let from_us = history.samples.iter().filter(|one| one.at_ms < first_ms).map(|one| one.sent_us).max()?;
    let to_us = history.samples.iter().filter(|one| one.at_ms > last_ms).map(|one| one.received_us).min()?;
    Some(to_us.saturating_sub(from_us) * 11 / 10_000 + ROUNDING_MS)
}

#[cfg(test)]
mod tests {
    use super::{super::keyed::examples::*, *};

    const RATE: Rate = Rate { count: 1, window_ms: 100 };

    #[test]
    fn a_delivery_above_a_rate_is_seen() {
        let passes = |rate, key_rate, second_ms, job| {
            let mut history = history(&[], &[(20, &[1]), (second_ms, &[job])]);
            (history.limits.rate, history.limits.key_rate) = (rate, key_rate);
            check(&history, false).is_ok()
        };
        let off = Rate::default();
        assert!(passes(RATE, RATE, 120, 2) && !passes(RATE, off, 119, 4));
        assert!(passes(off, RATE, 119, 4) && !passes(off, RATE, 119, 2));
    }

    #[test]
    fn a_window_that_a_clock_step_shortens_is_seen() {
        let mut history = history(&[], &[(19, &[]), (20, &[1]), (5000, &[4]), (5001, &[])]);
        history.limits.rate = RATE;
        assert!(check(&history, true).is_ok());
        history.samples[3].received_us = 60_000;
        assert!(check(&history, false).is_ok() && check(&history, true).is_err());
    }
}
