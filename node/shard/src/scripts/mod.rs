//! Scripts and mixed pipelines. They run on a copy of the state, and only their writes are logged. See ADR 0019.
//!
//! `queue` and `grouping` order them. `round` runs short ones at the end of a batch, on the state that `replay` predicts,
//! and `long` runs the others in their own tasks. Both use `speculation`. `settlement` replies after the commit.

pub(crate) mod cost;
pub(crate) mod grouping;
pub(crate) mod long;
pub(crate) mod queue;
pub(crate) mod replay;
pub(crate) mod round;
pub(crate) mod settlement;
pub(crate) mod speculation;
