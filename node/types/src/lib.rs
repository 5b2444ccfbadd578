//! Hash slots, database numbers, stream entry IDs and units, shared by the Weir server and client.
//!
//! The replicated state machine depends on this crate, so it is `no_std` and deterministic.
//! [`Database`], [`EntryId`], [`Slot`] and [`SlotRange`] are stored on disk: their serialized form must not change.
//!
//! This crate is an internal part of Weir. The Rust API for applications is `weir-client`.
#![no_std]
#![forbid(unsafe_code)]

mod database;
mod entry_id;
mod slot;
pub mod units;

pub use database::Database;
pub use entry_id::{EntryId, IdParseError, parse_u64};
pub use slot::{SLOT_COUNT, Slot, SlotRange, hash_tag, key_slot};
