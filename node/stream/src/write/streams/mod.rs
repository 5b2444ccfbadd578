//! The commands that write to streams, one file per command.
//!
//! Six modules are shared. `scheduler` chooses the entries that a read delivers, and `deliverable` predicts them.
//! `refs` deletes and trims entries that
//! groups may still need. `queue_change` does the bookkeeping after a change to a queue. `unacked`
//! implements RETAIN-UNACKED. `losses` counts the jobs that trims delete.

mod ahead;
mod deliverable;
mod expire_records;
mod losses;
mod queue_change;
mod records;
mod refs;
mod repack;
mod scheduler;
mod seal;
mod unacked;
mod xack;
mod xadd;
mod xautoclaim;
mod xcfgset;
mod xclaim;
mod xdel;
mod xdelex;
mod xgroup;
mod xnack;
mod xreadgroup;
mod xsetid;
mod xsettle;
mod xtake;
mod xtrim;

pub(crate) use queue_change::QueueChange;
pub use repack::SparseStream;
pub use seal::IdleStreams;
pub(crate) use xtake::TakeOptions;
