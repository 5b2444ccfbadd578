//! The replicated state machine: streams, consumer groups and the keyspace around them.
//!
//! The promise of this crate: **same log, same state, on every node.** [`Machine::apply`] is a pure
//! function of the state, a [`Stamp`] that the leader fixed before proposing, and a [`Command`].
//! The crate is `no_std` plus `alloc`, so a clock, a socket, a thread or a random source has no name
//! here, and nothing iterates over an unordered map.
//!
//! Time is always passed in: `stamp.now_ms` for writes, `now_ms` for queries.
//!
//! Reading order: `command.rs` (what can be asked), `machine.rs` (one match for writes, one for reads), then a
//! command in `write/` or `read/`. State, from outside in: `databases.rs` > `keyspace.rs` > `item.rs` > `stream.rs` > `block.rs` for entries
//! and `group.rs` > `pending.rs` for delivery. All of it lies in `cow_map.rs`, so a clone is O(1) and no command
//! copies more than the path to what it changes; `snapshot.rs` turns such a clone into bytes.
//!
//! Deliberately absent: waiting (the server parks readers and asks again after a wake), protocol versions,
//! argument syntax, and anything that could fail other than by a refusal that all replicas share.
#![no_std]

extern crate alloc;

mod awaited;
mod bits;
mod block;
mod budget;
mod cause;
mod codec;
pub mod cold;
mod collection;
mod command;
mod consumption;
mod cow_map;
mod databases;
pub mod delivery;
mod draw;
pub mod dump;
mod entry_store;
mod event;
mod event_lifecycle;
mod facts;
mod figures;
mod format;
mod garbage;
pub mod glob;
mod group;
mod group_view;
mod hash;
mod idempotence;
mod item;
mod keys;
mod keyspace;
mod lcs;
mod list;
mod lookups;
mod machine;
mod memory;
mod memory_limit;
mod number;
mod outcome;
mod packed;
mod pending;
mod read;
pub mod receipt;
mod refs;
mod refusal;
mod reply;
mod reply_buffer;
mod reply_size;
mod retention;
mod scope;
mod set;
mod slot_set;
mod snapshot;
mod sorted_set;
mod stamp;
mod stream;
mod stream_settings;
mod summary;
pub mod transfer;
mod trial;
mod trim;
mod unit;
mod varint;
mod write;

pub use awaited::{Awaited, Ready};
pub use cause::Cause;
pub use codec::DecodeError;
pub use command::*;
pub use consumption::{DELIVERY_BYTES_MAX, DeliveryLimits};
pub use dump::{Dump, DumpError, dump_functions, load as load_dump, load_functions};
pub use event::{Event, EventClass};
pub use facts::{Added, Context, Cost, Element, Growth, Impact, ImpactVisitor};
pub use figures::{AGES_MS, ConsumerStats, Ghosts, GroupStats, StreamStats};
pub use format::Format;
pub use garbage::Garbage;
pub use group_view::{ConsumerView, GroupView};
pub use keys::Keys;
pub use lcs::Lcs;
pub use lookups::Lookups;
pub use machine::{Answer, Machine, Stats};
pub use memory_limit::{Forecast, MemoryLimit};
pub use number::Extended;
pub use outcome::{Effect, Effects, Outcome};
pub use read::{cursor_position, scan_position, short_cursor};
pub use reply::{Entries, EntryRef, FieldIter, Refusal, Reply};
pub use reply_size::{ReplyLimit, ReplyMeter, ReplySize};
pub use snapshot::{Resolve, Restore, RestoreError, Snapshot};
pub use stamp::Stamp;
pub use stream_settings::StreamSettings;
pub use summary::{GroupSummary, StreamSummary};
pub use trial::{Trial, Tried};
pub use weir_types::{Database, EntryId, IdParseError, SLOT_COUNT, Slot, SlotRange, key_slot, parse_u64};
