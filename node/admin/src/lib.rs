//! Requests and replies of Weir's operator commands.

mod operation;
mod status;
mod verification;

pub use operation::{Operation, Plan, Step};
pub use status::{
    GroupStatus, NodeState, NodeStatus, Progress, ReplicaStatus, Resources, Status, Task, Warning, group_name,
};
pub use verification::{Alarm, Verdict};
