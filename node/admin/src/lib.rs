//! Requests and replies of Weir's operator commands.

mod operation;
mod status;

pub use operation::{Operation, Plan, Step};
pub use status::{
    GroupStatus, NodeState, NodeStatus, Progress, ReplicaStatus, Resources, Status, Task, Warning, group_name,
};
