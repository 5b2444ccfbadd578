//! Deterministic helpers that know nothing about commands or the state.

mod consistency;
mod draw;
pub mod glob;
pub(crate) mod hex_tail;
mod memory;
mod number;
mod slot_set;
pub(crate) mod varint;

pub use consistency::Inconsistency;
pub use number::Extended;
pub use slot_set::SlotSet;

pub(crate) use consistency::{Validity, require, same, same_rows};
pub(crate) use draw::Draw;
pub(crate) use memory::{allocated, fill, joined, struct_bytes};
pub(crate) use number::canonical_int;
