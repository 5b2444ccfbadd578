//! Lists, replays and purges dead letters, and reads group policies, for `weir dlq`, `weir doctor` and the console.
//!
//! Everything is done with ordinary commands on the caller's [`Connection`], so the caller's permissions apply. Any client
//! that may write to a stream can add an entry that looks like a letter, so no field of a letter is trusted.

mod callbacks;
pub(crate) mod connection;
mod contents;
mod key_fields;
mod letter;
mod pacing;
mod pattern;
mod policy;
mod purge;
mod replay;
mod report;
mod scan;

#[doc(hidden)]
pub use callbacks::{is_callback_group, keep_for_callbacks};
pub use connection::{Command, Connection, UnexpectedReply};
#[doc(hidden)]
pub use contents::ContentFilter;
#[doc(hidden)]
pub use key_fields::KeyFields;
pub use letter::{Entry, Letter, default_key, short_name};
#[doc(hidden)]
pub use pacing::{Lane, Pacing, Wait};
#[doc(hidden)]
pub use pattern::error_pattern;
pub use policy::Policy;
pub use purge::purge;
pub use replay::Replay;
pub use report::{Outcome, Report, Row};
pub use scan::{Filter, Scan};
