//! Read-only statistics of streams, groups and consumers, for metrics, listings and the console.

mod changes;
mod group_view;
mod stats;
mod summary;
mod work;

pub use changes::{Baseline, Touched};
pub use group_view::{ConsumerView, GroupView};
pub use stats::{AGES_MS, ConsumerStats, Ghosts, GroupStats, StreamStats};
pub use summary::{GroupSummary, StreamSummary};
