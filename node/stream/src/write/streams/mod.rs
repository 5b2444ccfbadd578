//! The stream writes, one file per command.
//!
//! They share `refs`, which trims entries that groups may still need, `settle`, their last step, and `unacked`.

mod expire_records;
mod refs;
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
mod xtrim;
