//! A timer fires on one cluster only. It fires again only if a forced promotion has left its entry behind.

use std::collections::BTreeSet;

use super::{Evidence, evidence, pair::History};

pub(crate) const NAME: &str = "switchovers_repeat_no_timer";

pub(crate) fn check(history: &History) -> Result<(), Evidence> {
    if let Some((token, count)) = history.stored.iter().find(|(_, count)| **count > 1) {
        return Err(evidence!("token {token} is stored {count} times"));
    }
    for (token, deliveries) in &history.fired {
        let kept = deliveries.iter().filter(|(_, side, at)| !history.may_be_lost(*side, *at));
        let ids: BTreeSet<_> = kept.map(|(id, ..)| id).collect();
        if ids.len() > 1 {
            return Err(evidence!("token {token} fired as {ids:?}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use weir_checker::history::Id;

    use super::*;

    #[test]
    fn a_timer_that_fires_on_both_clusters_is_seen() {
        let fired = |ms, side| (Id { ms, seq: 0 }, side, Duration::from_secs(ms));
        let mut history = History::of(&[1]);
        history.fired.insert(0, vec![fired(15, 0), fired(25, 1)]);
        assert!(check(&history).is_err());
        assert_eq!(check(&history.with_takeover()), Ok(()));
    }
}
