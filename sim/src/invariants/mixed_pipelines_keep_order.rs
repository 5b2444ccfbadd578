//! The writes, reads and scripts of one connection take effect in order, and at most once.
//!
//! Every write appends a unique token to a journal, and every reply names a length of the journal, its last token, or
//! both. The final journal therefore gives each command its exact place, and no search is needed.
//!
//! A write with an unknown outcome may be missing, and may land after later commands. It never lands before a command
//! that was sent earlier and succeeded.

use std::collections::BTreeMap;

use weir_checker::check::Violation;

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "mixed_pipelines_keep_order";

/// One command of a pipeline.
#[derive(Debug, Clone)]
pub(crate) struct Call {
    pub(crate) client: u32,
    pub(crate) started: u64,
    pub(crate) ended: u64,
    /// The command or script, for messages.
    pub(crate) name: &'static str,
    /// The token that it appends. `None` for a read.
    pub(crate) token: Option<u64>,
    pub(crate) outcome: Outcome,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Done(Seen),
    Refused,
    Unknown,
}

/// What a reply shows of the journal, as it was before the command's own write.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Seen {
    /// In tokens.
    pub(crate) length: Option<usize>,
    pub(crate) last: Option<u64>,
}

/// The history of one key.
#[derive(Debug, Clone, Default)]
pub(crate) struct Journal {
    /// Each client's calls are in the order in which it sent them.
    pub(crate) calls: Vec<Call>,
    /// The tokens after all calls. `None` if the run ended early.
    pub(crate) tokens: Option<Vec<u64>>,
}

/// A place in the journal's history: the tokens before a call, and whether it writes. A read of `n` tokens precedes the
/// write that appends to them.
type Place = (usize, bool);

/// A call or token that the final journal contradicts.
#[derive(Debug, PartialEq, Eq)]
struct Anomaly {
    /// When it showed, in microseconds since the start of the run.
    at: u64,
    evidence: Evidence,
}

/// Reports the first violation in the history of `key`.
pub(crate) fn check(key: &str, journal: &Journal) -> Option<Violation> {
    let Anomaly { at, evidence } = check_calls(&journal.calls, journal.tokens.as_ref()?).err()?;
    Some(Violation { invariant: NAME, at, text: format!("{key}: {evidence}") })
}

fn check_calls(calls: &[Call], tokens: &[u64]) -> Result<(), Anomaly> {
    let writes: BTreeMap<u64, &Call> = calls.iter().filter_map(|call| Some((call.token?, call))).collect();
    let mut positions = BTreeMap::new();
    for (position, token) in tokens.iter().enumerate() {
        let Some(call) = writes.get(token) else {
            return Err(Anomaly {
                at: calls.last().map_or(0, |call| call.ended),
                evidence: evidence!("nobody appended {token}"),
            });
        };
        if positions.insert(*token, position).is_some() {
            return Err(blame(call, "took effect twice"));
        }
    }
    let mut placed = Vec::new();
    for call in calls {
        placed.extend(locate(call, tokens, &positions)?.map(|place| (place, call)));
    }
    check_each_client(&placed)?;
    check_real_time(placed)
}

/// Finds the place of a call, and checks its reply against the journal. `None` if it had no effect.
fn locate(call: &Call, tokens: &[u64], positions: &BTreeMap<u64, usize>) -> Result<Option<Place>, Anomaly> {
    let position = call.token.and_then(|token| positions.get(&token).copied());
    let seen = match call.outcome {
        Outcome::Refused if position.is_some() => return Err(blame(call, "was refused, but took effect")),
        Outcome::Refused | Outcome::Unknown => return Ok(position.map(|position| (position, true))),
        Outcome::Done(_) if call.token.is_some() && position.is_none() => {
            return Err(blame(call, "was acknowledged, but is lost"));
        }
        Outcome::Done(seen) => seen,
    };
    let after_last = seen.last.map(|last| positions.get(&last).map_or(usize::MAX, |position| position + 1));
    let lengths = [position, seen.length, after_last];
    let length = lengths.into_iter().flatten().next().unwrap_or(0);
    if length > tokens.len() || lengths.into_iter().flatten().any(|other| other != length) {
        return Err(blame(call, &format!("saw a state that was never committed: {seen:?}")));
    }
    Ok(Some((length, call.token.is_some())))
}

fn check_each_client(placed: &[(Place, &Call)]) -> Result<(), Anomaly> {
    let mut latest = BTreeMap::new();
    for &(place, call) in placed {
        follows(place, call, latest.get(&call.client).copied())?;
        if call.outcome != Outcome::Unknown {
            latest.insert(call.client, (place, call));
        }
    }
    Ok(())
}

/// A call also follows the calls of other clients that succeeded before it was sent.
fn check_real_time(mut placed: Vec<(Place, &Call)>) -> Result<(), Anomaly> {
    let mut done: Vec<_> =
        placed.iter().copied().filter(|(_, call)| call.outcome != Outcome::Unknown).collect();
    done.sort_by_key(|(_, call)| call.ended);
    placed.sort_by_key(|(_, call)| call.started);
    let (mut done, mut latest) = (done.into_iter().peekable(), None);
    for (place, call) in placed {
        while let Some(earlier) = done.next_if(|(_, earlier)| earlier.ended < call.started) {
            latest = latest.into_iter().chain([earlier]).max_by_key(|(place, _)| *place);
        }
        follows(place, call, latest)?;
    }
    Ok(())
}

fn follows(place: Place, call: &Call, earlier: Option<(Place, &Call)>) -> Result<(), Anomaly> {
    match earlier {
        Some((later_place, earlier)) if place < later_place => {
            let (ran_at, other, other_at) = (place.0, describe(earlier), later_place.0);
            Err(blame(
                call,
                &format!("ran at length {ran_at}, before the earlier {other} at length {other_at}"),
            ))
        }
        _ => Ok(()),
    }
}

fn blame(call: &Call, what: &str) -> Anomaly {
    Anomaly { at: call.ended, evidence: evidence!("{} {what}", describe(call)) }
}

fn describe(call: &Call) -> String {
    let token = call.token.map(|token| format!(" {token}")).unwrap_or_default();
    format!("{}{token} of c{}", call.name, call.client)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(token: u64, outcome: Outcome) -> Call {
        Call { client: 1, started: 0, ended: 10, name: "APPEND", token: Some(token), outcome }
    }

    fn read(outcome: Outcome) -> Call {
        Call { name: "GET", token: None, ..write(0, outcome) }
    }

    fn at(length: usize) -> Outcome {
        Outcome::Done(Seen { length: Some(length), last: None })
    }

    fn after(length: usize, last: u64) -> Outcome {
        Outcome::Done(Seen { length: Some(length), last: Some(last) })
    }

    #[track_caller]
    fn expect(calls: &[Call], tokens: &[u64], wanted: &str) {
        let text = check_calls(calls, tokens).unwrap_err().evidence.to_string();
        assert!(text.contains(wanted), "{text}");
    }

    #[test]
    fn an_unknown_write_may_be_missing_or_late() {
        let calls = [
            read(at(0)),
            write(7, Outcome::Unknown),
            write(6, Outcome::Refused),
            write(8, at(0)),
            read(after(1, 8)),
            read(Outcome::Unknown),
        ];
        assert_eq!(check_calls(&calls, &[8]), Ok(()));
        assert_eq!(check_calls(&calls, &[8, 7]), Ok(()));
    }

    #[test]
    fn lost_repeated_refused_and_invented_writes_are_seen() {
        expect(&[write(7, at(0))], &[], "is lost");
        expect(&[write(7, Outcome::Unknown)], &[7, 7], "twice");
        expect(&[write(7, Outcome::Refused)], &[7], "was refused");
        expect(&[write(7, at(0))], &[7, 9], "nobody appended 9");
    }

    #[test]
    fn replies_from_an_uncommitted_state_are_seen() {
        expect(&[write(7, at(0)), write(8, at(0))], &[7, 8], "never committed");
        expect(&[write(7, Outcome::Unknown), read(at(1))], &[], "never committed");
        expect(&[write(7, Outcome::Unknown), write(8, at(0)), read(after(1, 7))], &[8], "never committed");
    }

    #[test]
    fn commands_out_of_order_are_seen() {
        expect(&[write(7, at(1)), write(8, at(0))], &[8, 7], "before the earlier APPEND 7");
        expect(&[write(7, at(0)), read(at(0))], &[7], "before the earlier APPEND 7");
        expect(&[read(at(1)), write(7, Outcome::Unknown)], &[7], "before the earlier GET");
        let other = Call { client: 2, started: 11, ended: 12, ..read(at(0)) };
        assert_eq!(check_calls(&[write(7, at(0)), Call { started: 9, ..other }], &[7]), Ok(()));
        expect(&[write(7, at(0)), other], &[7], "GET of c2 ran at length 0");
    }
}
