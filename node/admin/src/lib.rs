//! Requests and replies of Weir's operator commands.

mod operation;

pub use operation::{Operation, Plan, Step};
