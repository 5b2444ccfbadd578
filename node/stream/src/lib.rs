//! The replicated state machine of one shard, for all data types.
//!
//! Replicas that apply the same log have the same state. [`Machine::apply`] is a pure function of the state, a
//! [`Command`], and a [`Stamp`] with the time that the leader chose. [`Machine::query`] serves reads. The crate is
//! `no_std`, so it cannot use a clock, socket, thread or random source, and it never iterates over an unordered map.
//!
//! # Map
//!
//! A module imports only from those below it in this table. The modules above `machine` add methods to [`Machine`].
//!
//! | Layer | Module | Job |
//! |---|---|---|
//! | Requests | `leader` | checks and speculative execution before a write is proposed |
//! | | `apply` | entry point for a committed write: ownership, expiry, dispatch, transactions |
//! | | `superseded` | what the rules of older format levels do differently |
//! | | [`delivery`] | writes for group policies, timers and dead letters |
//! | | [`transfer`] | commands for slot migration, restore and import |
//! | | `write` | the other write commands |
//! | | `read` | entry point for a query, and the read commands |
//! | Whole state | `inspect` | statistics of streams, groups and consumers |
//! | | [`dump`] | the public interface to Redis' serialization format |
//! | | `snapshot` | encodes and restores snapshots |
//! | | `machine` | the [`Machine`] type, and the [`Outcome`] of a write |
//! | | `keyspace` | databases, slots and keys |
//! | Output | `reply` | replies, error replies and their size limits |
//! | | `rdb` | encodes and decodes values in Redis' format |
//! | Data types | `values` | a key with its value; hashes, lists, sets and sorted sets |
//! | | `stream` | a stream: entries, groups, pending lists and queue state |
//! | | [`cold`] | the index of stream blocks that are on disk |
//! | Input | `command` | [`Command`] and [`Query`], their encoding, and facts about them |
//! | Foundation | `containers` | the copy-on-write map, packed strings and entry blocks |
//! | | `base` | varints, floats, glob patterns and other helpers |
//!
//! To follow an XADD, read `command/streams.rs`, `apply/mod.rs`, `apply/dispatch.rs`, `write/streams/xadd.rs` and
//! `stream/entry_store.rs`. `command/mod.rs` explains how to add a command.
//!
//! Other crates parse arguments, encode RESP and keep track of blocked clients. Applying a command cannot fail: an
//! error such as `WRONGTYPE` is an ordinary [`Reply`].
//!
//! This crate is an internal part of Weir. The Rust API for applications is `weir-client`.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

mod apply;
mod base;
pub mod cold;
mod command;
mod containers;
pub mod delivery;
pub mod dump;
mod inspect;
mod keyspace;
mod leader;
mod machine;
mod rdb;
mod read;
mod reply;
mod snapshot;
mod stream;
mod superseded;
pub mod transfer;
mod values;
mod write;

pub use base::{Extended, Inconsistency, glob};
pub use command::{
    AddId, AddOnly, Added, Aggregate, Awaited, Batch, BitEdit, BitField, BitOperation, BitQuery, BitRange,
    Bounded, ClaimTime, Combination, Combine, Command, CommonPart, Condition, Context, Cost, DecodeError,
    Element, End, ExpireCondition, ExpireWhen, FieldAction, FieldCondition, Format, GroupChange, GroupReadId,
    GroupStart, Growth, HashEdit, HashQuery, HyperLogLogEdit, Idempotent, Impact, ImpactVisitor, Increment,
    IncrementWithin, KeepUntil, Key, Keys, ListEdit, ListQuery, MemberBound, MemberRange, NackMode, Op,
    Overflow, PendingRange, Query, ReadId, ReadLimits, ReadyAnswer, Refs, Rule, Rules, ScanPage, ScoreBound,
    ScoreEnd, Set, SetCondition, SetEdit, SetMany, SetOperation, SetQuery, Settings, Sort, SortedSetEdit,
    SortedSetQuery, Span, Stamp, StreamSettings, StringEdit, Trim, TrimTo, Xadd, Xclaim, Xnack, Xreadgroup,
    receipt,
};
pub use dump::load as load_dump;
pub use inspect::{
    AGES_MS, Baseline, ConsumerStats, ConsumerView, Ghosts, GroupStats, GroupSummary, GroupView, StreamStats,
    StreamSummary, Touched,
};
pub use keyspace::Garbage;
#[doc(hidden)]
pub use leader::{Budget, QuotaReview, Shortage};
pub use leader::{DeliveryLimits, Forecast, MemoryLimit, Prediction, Ready, Trial, Tried};
pub use machine::{Effect, Effects, Event, EventClass, Lookups, Machine, Outcome};
#[doc(hidden)]
pub use machine::{GroupHash, JobPhase, JobTiming};
pub use rdb::{Dump, DumpError, dump_functions, load_functions};
pub use read::{Answer, cursor_position, scan_position, short_cursor};
pub use reply::{
    Cause, DELIVERY_BYTES_MAX, Entries, EntryRef, FieldIter, Lcs, Refusal, Reply, ReplyLimit, ReplyMeter,
    ReplySize,
};
pub use snapshot::{Resolve, Restore, RestoreError, Snapshot};
#[doc(hidden)]
pub use stream::Bookkeeping;
pub use values::Stats;
pub use weir_types::{Database, EntryId, IdParseError, SLOT_COUNT, Slot, SlotRange, key_slot, parse_u64};
#[doc(hidden)]
pub use write::{IdleStreams, SparseStream};
