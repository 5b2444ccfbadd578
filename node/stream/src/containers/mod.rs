//! The data structures that hold the state.
//!
//! [`CowMap`] is an ordered map whose clones share their nodes, which makes a clone of the whole state O(1). `packed`
//! stores the members of collections, `block` stream entries and `tuple_set` index rows, many per allocation.
//! `number_map` stores large values under consecutive numbers, and `hash_index` finds those numbers by a hash.
//! `id_list` compresses entry IDs, and `slot_map` is the top level of a keyspace.

mod block;
mod cow_map;
mod hash_index;
mod id_list;
mod number_map;
mod number_set;
mod packed;
mod range_map;
mod shared;
mod slot_map;
mod tuple_set;

pub(crate) use block::{Block, EntryView, OVERHEAD_BYTES};
pub(crate) use cow_map::{CowMap, Debris, Iter, Order, Pair, Start, differences};
pub(crate) use hash_index::{HashDebris, HashIndex};
pub(crate) use id_list::IdList;
pub(crate) use number_map::{NumberDebris, NumberMap, Revision};
pub(crate) use number_set::NumberSet;
pub(crate) use packed::{PackedList, PackedMap, Run, Runs};
pub(crate) use range_map::RangeMap;
pub(crate) use shared::unshared;
pub(crate) use slot_map::{SlotDebris, SlotMap};
pub(crate) use tuple_set::{Tuple, TupleDebris, TupleSet, pack, unpack};
