//! Requests and replies of Weir's operator commands, and the code that the command line and the console share.
//!
//! This crate is an internal part of Weir. The Rust API for applications is `weir-client`.

#![forbid(unsafe_code)]

mod archive;
pub mod dlq;
mod escape;
mod growth;
#[doc(hidden)]
pub mod job;
mod job_state;
mod name;
mod operation;
pub mod repair;
mod slots;
mod standby;
mod status;
mod stream_query;
mod streams;
mod table;
mod traffic;
mod verification;
mod work;

pub use archive::{ArchiveStatus, ShardArchive};
pub use escape::{is_terminal_control, printable};
pub use growth::advised_shards;
pub use name::Name;
pub use operation::{Holdings, MoveOptions, NewShard, NodeChange, Operation, Plan, SlotMove, Step};
pub use slots::{abbreviate_slots, format_slots, parse_slots};
pub use standby::{ClusterAccess, StandbyRole, StandbyStart, StandbyStatus, StandbyVerification};
pub use status::{
    GroupStatus, ImportStatus, NodeState, NodeStatus, Progress, ReplicaStatus, Resources, Status, Task,
    Warning, group_name,
};
pub use stream_query::{SplitAt, StreamOrder, StreamQuery};
pub use streams::{
    DeadLetterStream, GroupRow, RecordHealth, Sample, Split, StreamList, StreamRow, StreamTotals,
};
pub use table::format_table;
pub use traffic::{SlotTraffic, Traffic};
pub use verification::{Alarm, Verdict};
#[doc(hidden)]
pub use work::{ChartPoint, GroupWork, JobTimes, Removals, StreamReport, TimeHistogram};

/// Whether this is a client name that Weir's tools give in HELLO. They see the real database numbers despite `plain-database`,
/// and may SELECT one on the client port.
pub fn is_tool(name: &[u8]) -> bool {
    [TOOL_NAME, "weir-consumers", "weir-dlq", "weir-tail"].iter().any(|tool| tool.as_bytes() == name)
}

/// The client name of a tool that has no more specific one.
pub const TOOL_NAME: &str = "weir-cli";
