//! CLUSTER SLOT-STATS: the number of keys and commands of each slot that this node leads.
//!
//! Commands are shown only in their own order, so that other replies equal those of Redis.

use super::{bulk, integer, slot_number};
use crate::handlers::error_reply;
use crate::node::Node;
use bytes::Bytes;
use std::collections::BTreeMap;
use weir_stream::{Reply, SLOT_COUNT, Slot};

/// Why the arguments are invalid. The text is the complete error reply.
#[derive(Debug, thiserror::Error)]
enum ParseError {
    #[error("ERR syntax error")]
    Syntax,
    #[error("ERR Invalid or out of range slot")]
    InvalidSlot,
    #[error("ERR Start slot number {} is greater than end slot number {}", .first.0, .last.0)]
    ReversedRange { first: Slot, last: Slot },
    #[error("ERR Unrecognized sort metric for ORDERBY.")]
    UnknownMetric,
    #[error("ERR Limit has to lie in between 1 and {} (maximum number of slots).", SLOT_COUNT)]
    InvalidLimit,
}

/// Which rows are shown, and in which order.
#[derive(Debug, PartialEq, Eq)]
enum Choice {
    Range(Slot, Slot),
    ByKeys { limit: usize, rising: bool },
    ByCommands { limit: usize, rising: bool },
}

/// Executes the subcommand. `args` are the arguments after `SLOT-STATS`.
pub(super) fn answer(node: &Node, args: &[Bytes]) -> Reply {
    let choice = match choice(args) {
        Ok(choice) => choice,
        Err(error) => return error_reply(error),
    };
    let mut keys: BTreeMap<Slot, u64> = BTreeMap::new();
    for shard in node.shards.led() {
        shard.machine(|machine| {
            for range in machine.owned_ranges() {
                keys.extend((range.first.0..=range.last.0).map(|slot| (Slot(slot), 0)));
            }
            keys.extend(machine.keys_by_slot());
        });
    }
    let mut rows: Vec<(Slot, u64)> = keys.into_iter().collect();
    let commands = matches!(choice, Choice::ByCommands { .. }).then(|| node.traffic.commands.all());
    let commands_of = |slot: Slot| commands.as_ref().map(|all| all[usize::from(slot.0)]);
    match choice {
        Choice::Range(first, last) => rows.retain(|(slot, _)| (first..=last).contains(slot)),
        Choice::ByKeys { limit, rising } | Choice::ByCommands { limit, rising } => {
            let metric = |(slot, keys): &(Slot, u64)| commands_of(*slot).unwrap_or(*keys);
            // Slots with equal counts stay in their order.
            match rising {
                true => rows.sort_by_key(metric),
                false => rows.sort_by_key(|row| std::cmp::Reverse(metric(row))),
            }
            rows.truncate(limit);
        }
    }
    let row = |(slot, keys): (Slot, u64)| {
        let mut numbers = vec![(bulk("key-count"), Reply::Int(keys as i64))];
        numbers.extend(commands_of(slot).map(|count| (bulk("command-count"), Reply::Int(count as i64))));
        let numbers = Reply::Map(numbers);
        Reply::Array(vec![Reply::Int(i64::from(slot.0)), numbers])
    };
    Reply::Array(rows.into_iter().map(row).collect())
}

fn choice(args: &[Bytes]) -> Result<Choice, ParseError> {
    let is = |arg: &Bytes, word: &str| arg.eq_ignore_ascii_case(word.as_bytes());
    match args {
        [word, first, last] if is(word, "SLOTSRANGE") => {
            let slot = |arg| integer(arg).and_then(slot_number).ok_or(ParseError::InvalidSlot);
            let (first, last) = (slot(first)?, slot(last)?);
            match first <= last {
                true => Ok(Choice::Range(first, last)),
                false => Err(ParseError::ReversedRange { first, last }),
            }
        }
        [word, metric, options @ ..] if is(word, "ORDERBY") => {
            let by_keys = is(metric, "key-count");
            if !by_keys && !is(metric, "command-count") {
                return Err(ParseError::UnknownMetric);
            }
            let (mut limit, mut rising) = (usize::from(SLOT_COUNT), false);
            let mut rest = options.iter();
            while let Some(option) = rest.next() {
                match option {
                    _ if is(option, "ASC") => rising = true,
                    _ if is(option, "DESC") => rising = false,
                    _ if is(option, "LIMIT") => {
                        let wanted = rest.next().ok_or(ParseError::Syntax)?;
                        let fits = |n: &i64| (1..=i64::from(SLOT_COUNT)).contains(n);
                        limit = integer(wanted).filter(fits).ok_or(ParseError::InvalidLimit)? as usize;
                    }
                    _ => return Err(ParseError::Syntax),
                }
            }
            Ok(if by_keys { Choice::ByKeys { limit, rising } } else { Choice::ByCommands { limit, rising } })
        }
        _ => Err(ParseError::Syntax),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_chosen_by_range_or_by_keys() {
        let choice = |line: &str| {
            let args: Vec<Bytes> = line.split(' ').map(|w| Bytes::copy_from_slice(w.as_bytes())).collect();
            choice(&args).map_err(|error| error.to_string())
        };
        assert_eq!(choice("slotsrange 0 5"), Ok(Choice::Range(Slot(0), Slot(5))));
        assert_eq!(
            choice("SLOTSRANGE 5 1").unwrap_err(),
            "ERR Start slot number 5 is greater than end slot number 1"
        );
        assert_eq!(choice("SLOTSRANGE 0 16384").unwrap_err(), "ERR Invalid or out of range slot");
        assert_eq!(choice("ORDERBY key-count LIMIT 2 ASC"), Ok(Choice::ByKeys { limit: 2, rising: true }));
        assert_eq!(choice("ORDERBY cpu-usec").unwrap_err(), "ERR Unrecognized sort metric for ORDERBY.");
        assert!(choice("ORDERBY key-count LIMIT 0").unwrap_err().starts_with("ERR Limit has to lie"));
        assert_eq!(choice("ORDERBY key-count LIMIT").unwrap_err(), "ERR syntax error");
    }
}
