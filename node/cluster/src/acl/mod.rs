//! Users and permissions. Users are part of the cluster map, so every node has them.
//!
//! * [`user`]: a stored user, and the ACL rules that modify it.
//! * [`check`]: whether a user may run a command on given keys and channels.
//! * [`directory`]: this node's current users, and authentication.
//! * [`log`]: ACL LOG.

pub mod check;
pub mod directory;
pub mod log;
#[cfg(test)]
mod tests;
pub mod user;
