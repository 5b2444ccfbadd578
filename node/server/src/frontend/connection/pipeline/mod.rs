//! The commands that have started and await their replies, which are sent in command order.
//!
//! `class` and `mixed` decide which commands may overlap. `in_flight` polls one command until it has its reply.

pub(super) mod class;
pub(super) mod deferred;
pub(super) mod in_flight;
pub(super) mod mixed;
