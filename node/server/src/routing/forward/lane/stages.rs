//! Splits a batch so that ordered commands follow the earlier writes to other slots. See ADR 0032.
//!
//! A batch that alternates data and pushes to one queue takes two stages: all the data, and then all the pushes.

use super::Item;
use crate::routing::forward::Forwarded;

/// How a command depends on the earlier writes in its lane.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dependence {
    /// It is not an ordered command.
    None,
    /// It may be sent together with them, but is refused if one has failed.
    Follows,
    /// Like `Follows`, but it is not sent until those for other slots have finished.
    Waits,
}

/// Leaves the first stage in `batch`, and returns the rest. The commands of each slot keep their order.
pub(super) fn split(batch: &mut Vec<Item>) -> Vec<Item> {
    let waits = |item: &Item| item.dependence == Dependence::Waits;
    let leading = batch.iter().take_while(|item| item.slot == batch[0].slot).count();
    let Some(at) = batch[leading..].iter().position(waits) else { return Vec::new() };
    let mut rest = batch.split_off(leading + at);
    // Unordered writes between the waiting commands of one slot join the first stage.
    let slot = rest[0].slot;
    let is_independent =
        |item: &&Item| writes_one_slot(item) && (item.slot == slot || item.dependence == Dependence::None);
    let independent = rest.iter().take_while(is_independent).count();
    let last = rest[..independent].iter().rposition(waits).unwrap_or(0);
    batch.extend(rest.extract_if(..last, |item| item.slot != slot));
    rest
}

fn writes_one_slot(item: &Item) -> bool {
    matches!(&item.work, Forwarded::Write(command, None) if command.find_slot(|slot| slot != item.slot).is_none())
}
