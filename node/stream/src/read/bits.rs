//! GETBIT, BITCOUNT, BITPOS and BITFIELD_RO.

use crate::command::{BitField, BitQuery, BitRange, Key};
use crate::machine::Machine;
use crate::reply::{Refusal, Reply, int};
use crate::values::bits;

impl Machine {
    pub(crate) fn read_bits(&self, key: &Key, query: &BitQuery) -> Result<Reply, Refusal> {
        let stored = self.string(key)?;
        let string = stored.unwrap_or_default();
        let read = |field: &BitField| Reply::Int(field.read(|at| string.byte_at(at)));
        Ok(match query {
            BitQuery::Get { offset } => read(&BitField::bit(*offset)),
            BitQuery::Fields(fields) => Reply::Array(fields.iter().map(read).collect()),
            // Both ends could otherwise be clamped to the first position.
            BitQuery::Count(BitRange { start: start @ ..0, end: Some(end), .. }) if start > end => int(0),
            BitQuery::Count(range) => {
                int(range.resolve(string.len()).map_or(0, |range| bits::count(string, range)))
            }
            BitQuery::Position { bit: false, .. } if stored.is_none() => int(0),
            BitQuery::Position { bit, range } => {
                // Without an end, the zeros after the string count.
                let padding = (!bit && range.end.is_none()).then_some(string.len() as u64 * 8);
                let search = |within| bits::position(string, *bit, within).or(padding);
                range.resolve(string.len()).and_then(search).map_or(Reply::Int(-1), int)
            }
        })
    }
}
