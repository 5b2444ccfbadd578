//! A replica's snapshots on disk.
//!
//! [`policy`] tracks when one is due, and [`builder`] writes it to a [`mod@file`] through the state machine's
//! [`codec`]. With [`offload`], a snapshot refers to block files instead of containing their data.
//! [`crate::log::compactor`] triggers snapshots, and [`crate::replication`] sends them to followers.

pub(crate) mod builder;
pub(crate) mod codec;
pub(crate) mod file;
pub(crate) mod offload;
pub(crate) mod policy;
