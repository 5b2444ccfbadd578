//! An acknowledged timer appends exactly one entry, not before its time, however often its ADD is repeated. A cancelled
//! timer appends none.

use super::{
    Evidence, evidence,
    queue::{Firing, History, State},
};

pub(crate) const NAME: &str = "timers_fire_once";

/// `last` is the state once the queue has had time to drain.
pub(crate) fn check(history: &History, last: &State) -> Result<(), Evidence> {
    if last.timers > 0 {
        return Err(evidence!("{} timers still wait long after their time", last.timers));
    }
    for (token, timer) in &history.timers {
        let fired: Vec<_> = history.entries.iter().filter(|(_, of)| *of == token).map(|(id, _)| id).collect();
        let allowed = match timer.firing {
            Firing::Expected => 1..=1,
            Firing::Cancelled => 0..=0,
            Firing::Possible => 0..=1,
        };
        if !allowed.contains(&fired.len()) {
            return Err(evidence!("timer {token} ({:?}) fired {} times", timer.firing, fired.len()));
        }
        if let Some(id) = fired.iter().find(|id| id.ms < timer.due_ms_min) {
            return Err(evidence!(
                "timer {token} fired as {id}, but was due at {} or later",
                timer.due_ms_min
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{
        super::queue::{Timer, examples::id},
        *,
    };

    fn passes(firing: Firing, fired_ms: &[u64]) -> bool {
        let history = History {
            entries: fired_ms.iter().map(|ms| (id(*ms), 7)).collect(),
            timers: [(7, Timer { due_ms_min: 100, firing })].into(),
            ..History::default()
        };
        check(&history, &State::default()).is_ok()
    }

    #[test]
    fn a_lost_repeated_early_or_cancelled_timer_is_seen() {
        assert!(passes(Firing::Expected, &[101]) && passes(Firing::Cancelled, &[]));
        assert!(passes(Firing::Possible, &[101]) && passes(Firing::Possible, &[]));
        assert!(!passes(Firing::Expected, &[]));
        assert!(!passes(Firing::Expected, &[99]));
        assert!(!passes(Firing::Possible, &[101, 102]));
        assert!(!passes(Firing::Cancelled, &[101]));
        assert!(check(&History::default(), &State { timers: 1, ..State::default() }).is_err());
    }
}
