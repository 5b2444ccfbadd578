//! A call with a timeout (BLOCK or WAIT) gets its reply when that expires, even if its node loses the leadership
//! meanwhile. Calls during which something was slow, partitioned or down are exempt.
//!
//! A blocking read must run once before it can time out. If a slot migration has paused its stream, the read is
//! therefore due when that pause ends.

use super::{Violation, disturbed};
use crate::history::{History, Op, Outcome, Pause, What};

/// The most that one pause excuses, in microseconds. Without a fault, a pause and the handover take less.
const PAUSE_MAX: u64 = 2_000_000;

pub(super) fn check(history: &History) -> Vec<Violation> {
    let mut found = Vec::new();
    for op in &history.ops {
        if op.limit == 0 || matches!(op.outcome, Outcome::Cut) || disturbed(history, op.started, op.ended) {
            continue;
        }
        let took = op.ended - op.started;
        let deadline = match op.what {
            What::Wait { .. } => op.started + op.limit + history.wait_late_max,
            _ => read_due(history, op) + history.late_max,
        };
        if op.ended > deadline {
            let text = format!(
                "{} {:?} gave {} ms and was answered after {} ms",
                history.keys[usize::from(op.key)],
                op.what,
                op.limit / 1000,
                took / 1000
            );
            found.push(Violation { invariant: "answers_are_in_time", at: op.started, text });
        }
    }
    found
}

/// When a blocking read times out. A read that is held through one pause after another is late.
fn read_due(history: &History, op: &Op) -> u64 {
    let (arrival, timeout) = (op.started + history.wait_late_max, op.started + op.limit);
    let holds = |pause: &&Pause| {
        pause.key == op.key && pause.from <= if pause.is_handover { arrival + op.limit } else { arrival }
    };
    history
        .pauses
        .iter()
        .filter(holds)
        .map(|pause| pause.to.min(pause.from + PAUSE_MAX))
        .fold(timeout, u64::max)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::example::{good, op};
    use crate::history::Disturbance;

    fn waited(started: u64, ended: u64) -> Op {
        Op { limit: 5_000, ..op(started, ended, What::Wait { wanted: 1, written: 0 }, Outcome::Count(2)) }
    }

    fn read(ended: u64) -> Op {
        let what = What::Deliver { group: 0, consumer: 5 };
        Op { limit: 5_000, ..op(10_000, ended, what, Outcome::Entries(Vec::new())) }
    }

    #[test]
    fn a_pause_postpones_only_the_reads_that_it_holds() {
        let pause = |from, to| Pause { key: 0, from, to, is_handover: false };
        let handover = |from, to| Pause { is_handover: true, ..pause(from, to) };
        let held = pause(9_000, 30_000);
        for (case, pauses, call, is_late) in [
            ("answered after the pause", vec![held], read(31_000), false),
            ("late after the pause", vec![held], read(31_001), true),
            ("another stream", vec![Pause { key: 1, ..held }], read(31_000), true),
            ("WAIT is never paused", vec![held], waited(10_000, 30_000), true),
            ("paused while in transit", vec![pause(10_500, 30_000)], read(31_000), false),
            ("paused after it blocked", vec![pause(10_501, 30_000)], read(31_000), true),
            ("handed over while blocked", vec![handover(15_500, 30_000)], read(31_000), false),
            ("handed over after its timeout", vec![handover(15_501, 30_000)], read(31_000), true),
            ("the pause ends before the timeout", vec![pause(9_000, 14_000)], read(16_001), true),
            ("held twice", vec![held, pause(32_000, 50_000)], read(50_000), true),
            ("the pause lasts too long", vec![pause(9_000, 3_000_000)], read(3_000_000), true),
        ] {
            let mut history = History { pauses, ..good() };
            history.ops.push(call);
            assert_eq!(check(&history).len(), usize::from(is_late), "{case}");
        }
    }

    #[test]
    fn a_blocked_read_has_more_time_than_a_wait_and_not_for_ever() {
        let mut history = good();
        history.ops.push(read(15_900));
        assert_eq!(check(&history), []);
        history.ops.push(read(16_100));
        assert_eq!(check(&history).len(), 1);
    }

    #[test]
    fn an_answer_after_its_time_is_seen() {
        let mut history = good();
        history.ops.push(waited(10_000, 15_400));
        assert_eq!(check(&history), []);
        history.ops.push(waited(10_000, 15_600));
        assert_eq!(check(&history).len(), 1);
        history.disturbances.push(Disturbance { from: 12_000, to: 13_000 });
        assert_eq!(check(&history), []);
    }
}
