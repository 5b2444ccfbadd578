//! The short timeline of a run: its faults and elections, and what the clients saw after each.

use std::fmt::Write;

use weir_checker::history::{Op, Outcome};
use weir_resp::ErrorKind;

use crate::world::{micros, trace::Event};

/// Later events share one row, so that the table fits on a screen.
const EVENTS_MAX: usize = 20;

/// Formats a table with a row per event, which counts the calls that ended between that event and the next.
///
/// The first row also counts any earlier calls. `events` and `ops` must be sorted by time and by end.
pub(super) fn render(events: &[Event], mut ops: &[Op]) -> String {
    let mut rows: Vec<Event> = events.iter().take(EVENTS_MAX + 1).cloned().collect();
    if events.len() > rows.len() {
        rows[EVENTS_MAX].text = format!("{} more events; see --trace", events.len() - EVENTS_MAX);
    }
    let Some(width) = rows.iter().map(|row| row.text.len()).max() else { return String::new() };
    let mut table = format!("seconds  {:<width$}  calls until the next event\n", "event");
    for (index, row) in rows.iter().enumerate() {
        let until = rows.get(index + 1).map_or(u64::MAX, |next| micros(next.at));
        let (calls, later) = ops.split_at(ops.partition_point(|op| op.ended < until));
        ops = later;
        let line = format!("{:>7.3}  {:<width$}  {}", row.at.as_secs_f64(), row.text, count_outcomes(calls));
        let _ = writeln!(table, "{}", line.trim_end());
    }
    table
}

/// Counts as the summary line does, except that redirects are not among the rejected calls.
fn count_outcomes(ops: &[Op]) -> String {
    let (mut succeeded, mut moved, mut rejected, mut unknown) = (0, 0, 0, 0);
    for op in ops {
        match &op.outcome {
            Outcome::Refused(error) if ErrorKind::of(error).is_moved() => moved += 1,
            Outcome::Refused(_) => rejected += 1,
            Outcome::Unknown(_) | Outcome::Cut => unknown += 1,
            _ => succeeded += 1,
        }
    }
    let counts: [(usize, &str); 4] =
        [(succeeded, "ok"), (moved, "MOVED"), (rejected, "rejected"), (unknown, "unknown")];
    let seen = counts.iter().filter(|(count, _)| *count > 0);
    seen.map(|(count, name)| format!("{count} {name}")).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use weir_checker::history::What;

    use super::*;

    fn event(second: u64, text: &str) -> Event {
        Event { at: Duration::from_secs(second), text: text.to_owned() }
    }

    fn call(second: u64, outcome: Outcome) -> Op {
        let ended = second * 1_000_000;
        Op { client: 0, key: 0, started: 0, ended, limit: 0, what: What::Add { token: 0 }, outcome }
    }

    #[test]
    fn each_call_is_counted_at_the_event_before_its_end() {
        let events = [event(1, "n1 is killed"), event(3, "n1 starts"), event(4, "n2 starts")];
        let calls = [
            call(1, Outcome::Cut),
            call(2, Outcome::Refused("CLUSTERDOWN no leader".to_owned())),
            call(4, Outcome::Refused("MOVED 1 n2:7001".to_owned())),
            call(9, Outcome::Count(1)),
        ];
        let expected = [
            "seconds  event         calls until the next event",
            "  1.000  n1 is killed  1 rejected, 1 unknown",
            "  3.000  n1 starts",
            "  4.000  n2 starts     1 ok, 1 MOVED",
        ];
        assert_eq!(render(&events, &calls).lines().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_long_run_ends_with_one_row_for_the_remaining_events() {
        let events: Vec<_> = (0..50).map(|second| event(second, "n1 starts")).collect();
        let calls: Vec<_> = (0..50).map(|second| call(second, Outcome::Count(1))).collect();
        let table = render(&events, &calls);
        assert_eq!(table.lines().last(), Some(" 20.000  30 more events; see --trace  30 ok"));
    }
}
