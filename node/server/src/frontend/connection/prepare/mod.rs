//! Checks and parses a command, in the same order as Redis: name, arity, permissions, slots, arguments.

pub(super) mod databases;
pub(super) mod permissions;
