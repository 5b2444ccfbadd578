//! Copies the leader's log to its followers. openraft calls [`network`], which has one link per follower.
//!
//! - Entries go over an [`append_stream`], in larger batches to followers that a commit does not need ([`pacing`]).
//!   [`own_sync`] holds the leader's own sync back until one of them replies, and [`heartbeat`] times the heartbeats.
//! - [`pins`] retain the log that a follower still needs. One that is too far behind gets a snapshot:
//!   [`snapshot_sender`], [`snapshot_receiver`] and [`linked_receiver`]. [`throttle`] limits the copy to a new replica.
//! - [`confirmed`] and [`reversion`] handle a follower that has lost entries after acknowledging them.
//! - On a follower, [`contact`] and [`catch_up`] track how current it is.
//! - [`late_acks`] is a planted bug.

mod append_stream;
pub(crate) mod catch_up;
mod confirmed;
pub(crate) mod contact;
pub(crate) mod heartbeat;
pub(crate) mod late_acks;
mod linked_receiver;
pub(crate) mod network;
mod own_sync;
pub(crate) mod pacing;
pub(crate) mod pins;
pub(crate) mod reversion;
pub(crate) mod snapshot_receiver;
pub(crate) mod snapshot_sender;
pub(crate) mod throttle;
