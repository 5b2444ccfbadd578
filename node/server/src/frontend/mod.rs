//! Client ports: accepts connections, reads commands, dispatches them and writes the replies in order.

pub mod connection;
pub mod listener;
pub(crate) mod sentinel;
