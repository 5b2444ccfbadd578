//! The commands that write to streams, one file per command.
//!
//! Five modules are shared. `scheduler` chooses the entries that a read delivers. `refs` deletes and trims entries that
//! groups may still need. `settle` updates a stream's queue state at the end of a command. `unacked` implements
//! RETAIN-UNACKED. `losses` counts the jobs that trims delete.

mod ahead;
mod expire_records;
mod losses;
mod records;
mod refs;
mod repack;
mod scheduler;
mod seal;
mod settle;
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

pub use repack::SparseStream;
pub use seal::IdleStreams;
