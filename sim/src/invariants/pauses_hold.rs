//! Nothing is delivered from a group or key that XGROUP PAUSE, or a dead letter under ONDEAD PAUSE, has paused.

use super::{
    Evidence, evidence,
    keyed::{History, Key, Op, Period},
};

pub(crate) const NAME: &str = "pauses_hold";

pub(crate) fn check(history: &History) -> Result<(), Evidence> {
    let deliveries = history.deliveries();
    let by_command = (0..history.ops.len()).filter_map(|index| commanded_pause(history, index));
    let by_letter = history
        .letters
        .iter()
        .filter_map(|&(ms, id)| Some((history.key_of(id), history.dead_pause(ms, id)?.0)));
    for (key, period) in by_command.chain(by_letter) {
        let mut during = deliveries.iter().filter(|(ms, _)| period.contains(*ms));
        if let Some((ms, id)) = during.find(|(_, id)| key.is_none() || history.key_of(*id) == key) {
            let paused = key.map_or_else(|| "the group".to_owned(), |key| format!("key {key}"));
            return Err(evidence!(
                "job {id} was delivered at {ms}, but {paused} was paused since {}",
                period.after_ms
            ));
        }
    }
    Ok(())
}

/// The pause that the write at `index` began, if any.
fn commanded_pause(history: &History, index: usize) -> Option<(Option<Key>, Period)> {
    let (after_ms, Op::Pause { key, for_ms }) = history.ops[index] else { return None };
    let keys_off_ms = if key.is_some() { history.keyed_period(after_ms)?.before_ms } else { u64::MAX };
    let replaced = history.ops[index + 1..]
        .iter()
        .find(|(_, op)| matches!(op, Op::Pause { key: other, .. } | Op::Resume(other) if *other == key));
    let ends = [for_ms.map(|ms| after_ms + ms), replaced.map(|(ms, _)| *ms)];
    Some((key, Period { after_ms, before_ms: ends.into_iter().flatten().fold(keys_off_ms, u64::min) }))
}

#[cfg(test)]
mod tests {
    use super::{super::keyed::examples::*, *};

    #[test]
    fn a_delivery_during_a_pause_is_seen() {
        let passes = |ops: &[(u64, Op)]| check(&history(ops, &[(50, &[1])])).is_ok();
        let pause = |key, for_ms| (20, Op::Pause { key, for_ms });
        assert!(passes(&[pause(None, Some(30))]) && !passes(&[pause(None, Some(31))]));
        assert!(passes(&[pause(Some(1), None)]) && !passes(&[pause(Some(0), None)]));
        for (op, ends_key, ends_group) in
            [(Op::Resume(Some(0)), true, false), (Op::KeysOff, true, false), (Op::Resume(None), false, true)]
        {
            assert_eq!(passes(&[pause(Some(0), None), (30, op)]), ends_key);
            assert_eq!(passes(&[pause(None, None), (30, op)]), ends_group);
        }
    }

    #[test]
    fn a_delivery_behind_a_dead_letter_is_seen() {
        let resumed_at = |ms| {
            check(&History {
                letters: vec![(20, id(1))],
                ..history(&[(ms, Op::Resume(Some(0)))], &[(50, &[2])])
            })
        };
        assert!(resumed_at(50).is_ok() && resumed_at(51).is_err());
    }
}
