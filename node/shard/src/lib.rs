//! One replica of a shard: everything between a parsed command and its reply.
//!
//! ```text
//! write:  handle -> batcher -> weir_raft -> applier -> weir_stream::Machine -> in_flight (reply) | waiters (block)
//! read:   handle -> reader (read index, applied index) -> weir_stream::Machine
//! script: handle -> scripts (order) -> batcher -> script_round (weir_script on a copy) -> settlement
//! disk:   tiering (eviction, compaction, scrub) -> payloads (block files, stream_cache) -> handle (fills replies)
//! ```
//!
//! [`start()`] spawns the replica's tasks and returns a [`ShardHandle`]. The tasks share `state`, and reach the rest of
//! the node only through [`Services`].

mod admission;
mod alarm;
mod applier;
mod arrange;
mod background;
pub mod backlog;
mod batcher;
mod capture;
mod checksum;
pub mod chunked;
mod chunked_read;
mod coalesce;
mod dead_letters;
mod draft;
mod expectation;
mod follower;
mod gate;
mod gate_control;
mod growth;
mod handle;
mod holds;
mod in_flight;
mod level_check;
mod limits;
mod long_scripts;
pub mod memory;
pub mod metrics;
mod pause;
mod payloads;
#[cfg(debug_assertions)]
mod planted;
mod progress;
mod reader;
mod receipts;
mod record_expiry;
mod registry;
mod replay;
mod request;
mod script_request;
mod script_round;
mod scripts;
mod services;
mod settlement;
mod snapshots;
mod speculation;
mod start;
mod state;
mod stream_cache;
mod sweeper;
mod tag;
mod tiering;
mod types;
mod waiters;

pub use checksum::Checkpoint;
pub use expectation::Expectation;
pub use gate_control::GateControl;
pub use handle::{Pending, ShardHandle};
pub use limits::{Limits, Unanswered};
pub use metrics::ShardMetrics;
pub use pause::WritePause;
pub use registry::Shards;
pub use services::{EventSink, Services};
pub use start::{ShardOptions, start, start_above};
pub use stream_cache::StreamCache;
pub use tag::{ReplyCodec, Tag};
pub use tiering::BlockStats;
pub use types::{Answer, Park, ReadMode, Task, Unblock};
