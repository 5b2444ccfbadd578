//! Turns commands and their replies into the terms of a history.

use crate::history::{Id, Outcome, What, read_entries, read_stream_entries};
use std::io;
use weir_resp::Value;
use weir_types::SLOT_COUNT;

/// What a caller knows after one attempt.
#[derive(Debug, Clone, PartialEq)]
pub enum Fate {
    /// The server sent a reply that is not an error.
    Done(Value),
    /// An error reply other than UNKNOWN: the server says that nothing was done.
    Refused(String),
    /// UNKNOWN, a timeout or a lost connection: it may or may not have been done.
    Unknown(String),
    /// No connection could be made; nothing was sent.
    Unreachable,
}

impl Fate {
    /// Classifies the result of a request of which at least a part was sent.
    pub fn of(reply: io::Result<Value>) -> Fate {
        match reply {
            Ok(Value::Error(text)) => {
                let text = String::from_utf8_lossy(&text).into_owned();
                if text.starts_with("UNKNOWN") { Fate::Unknown(text) } else { Fate::Refused(text) }
            }
            Ok(value) => Fate::Done(value),
            Err(error) => Fate::Unknown(error.to_string()),
        }
    }
}

/// Whether an error reply speaks of the cluster's state, not of the command: a redirect or an outage.
pub fn is_passing(error: &str) -> bool {
    let word = error.split(' ').next().unwrap_or_default();
    ["MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN", "LOADING", "BUSY"].contains(&word)
}

/// Slot and address of a `MOVED` error.
pub fn parse_moved(error: &str) -> Option<(u16, String)> {
    let mut parts = error.strip_prefix("MOVED ")?.split(' ');
    let slot = parts.next()?.parse().ok().filter(|&slot| slot < SLOT_COUNT)?;
    Some((slot, parts.next()?.to_owned()))
}

/// The time that a command gives the server, in microseconds: BLOCK's or WAIT's; 0: none.
pub fn time_limit(command: &[String]) -> u64 {
    let ms = match command.first().map(String::as_str) {
        Some("WAIT") => command.get(2),
        _ => command.iter().position(|word| word == "BLOCK").and_then(|at| command.get(at + 1)),
    };
    ms.and_then(|ms| ms.parse::<u64>().ok()).map_or(0, |ms| ms * 1000)
}

/// What a reply that is no error says about the call.
///
/// # Errors
/// A reply of another shape.
pub fn read_outcome(what: &What, reply: &Value) -> Result<Outcome, String> {
    match what {
        What::Add { .. } => {
            let id = reply
                .bytes()
                .and_then(|b| std::str::from_utf8(b).ok())
                .ok_or_else(|| format!("{reply:?}"))?;
            Ok(Outcome::Added(id.parse()?))
        }
        What::AddAll { .. } => match reply {
            Value::Array(ids) => {
                let id = |id: &Value| std::str::from_utf8(id.bytes()?).ok()?.parse().ok();
                let ids: Option<Vec<Id>> = ids.iter().map(id).collect();
                ids.map(Outcome::AddedAll).ok_or_else(|| format!("{reply:?}"))
            }
            other => Err(format!("{other:?}")),
        },
        What::Deliver { .. } | What::Take { .. } | What::Pending { .. } => {
            read_stream_entries(reply).map(Outcome::Entries)
        }
        What::Claim { .. } => match reply {
            // XAUTOCLAIM wraps the entries in an outer array, which XCLAIM does not.
            Value::Array(parts)
                if matches!(parts.as_slice(), [Value::Bulk(_), Value::Array(_), Value::Array(_)]) =>
            {
                read_entries(&parts[1]).map(Outcome::Entries)
            }
            other => read_entries(other).map(Outcome::Entries),
        },
        What::Read { .. } => match reply {
            // XREAD wraps the entries once more than XRANGE.
            Value::Array(rows) if matches!(rows.first(), Some(Value::Array(one)) if matches!(one.get(1), Some(Value::Array(e)) if matches!(e.first(), Some(Value::Array(_))))) => {
                read_stream_entries(reply).map(Outcome::Entries)
            }
            other => read_entries(other).map(Outcome::Entries),
        },
        What::Ack { .. } | What::Wait { .. } => match reply {
            Value::Int(n) => u64::try_from(*n).map(Outcome::Count).map_err(|e| e.to_string()),
            other => Err(format!("{other:?}")),
        },
    }
}

/// A row of XPENDING's long form: id, owner, deliveries. Consumers are named `c` and a number.
pub fn pending_row(row: &Value) -> Option<(Id, u16, u64)> {
    let Value::Array(row) = row else { return None };
    let text = |at: usize| std::str::from_utf8(row.get(at)?.bytes()?).ok();
    let Value::Int(count) = row.get(3)? else { return None };
    Some((text(0)?.parse().ok()?, text(1)?.strip_prefix('c')?.parse().ok()?, u64::try_from(*count).ok()?))
}
