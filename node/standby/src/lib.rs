//! Replication from a primary cluster to its standby, and the switchover between them (`docs/adr/0045-standby.md`).
//!
//! ```text
//! data:   primary's leader (source) <- link <- standby's leader (feed) -> the standby's log
//! roles:  each node tells the other cluster its position (exchange) -> roles -> cluster map -> each shard's log
//! ```
//!
//! All lasting state is in the two cluster maps and the shards' logs, so any node can continue the work.
//!
//! | Module | Purpose |
//! |---|---|
//! | `service` | the interface to the node, and the replies to the other cluster |
//! | `pairing`, `operations` | `start`; `stop`, `promote` and `abort` |
//! | `status`, `verification` | what an operator sees; `verify` |
//! | `exchange`, `login` | contacts the other cluster every second, and acts on its position; checks the stored login |
//! | `time` | notices a correction of the wall clocks after a promotion |
//! | `leader`, `feed` | a shard leader's duties; pulls the changes of some slots, and verifies them |
//! | `source` | the primary's end of a feed |
//! | `progress` | how far the data has arrived in all shards |
//! | `catalog`, `hashing` | copies users and functions; computes digests of keys |
//! | `link`, `context` | calls to the other cluster; the node's services |
//! | `roles`, `protocol`, `error` | the changes of role, as pure functions; the messages; the errors |
//! | `planted` | the hooks of planted bugs |
//!
//! This crate is an internal part of Weir. The Rust API for applications is `weir-client`.

#![forbid(unsafe_code)]

mod catalog;
mod context;
mod error;
mod exchange;
mod feed;
mod hashing;
mod leader;
mod link;
mod login;
mod operations;
mod pairing;
mod planted;
mod progress;
mod protocol;
mod roles;
mod service;
mod source;
mod status;
mod time;
mod verification;

pub use context::{Host, Metrics, Services};
#[doc(hidden)]
pub use error::Error;
pub use operations::Operation;
pub use protocol::PlainPort;
pub use service::Standby;
pub use status::LinkState;
