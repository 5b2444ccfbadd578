//! Finds the leader of a slot, and redirects or forwards commands to it.

pub(crate) mod forward;
pub mod redirect;
pub mod router;
