//! Whole groups in one process: real log on disk, real connections over loopback, a list as the machine.

mod authentication;
mod cluster;
mod costs;
mod disk;
mod elections;
mod list;
mod net;
mod paused;
mod peers;
mod power;
mod proposals;
mod reads;
mod shared_calls;
mod snapshots;
