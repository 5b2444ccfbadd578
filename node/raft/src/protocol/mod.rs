//! The types that configure openraft, and their encoding in the log and between nodes.
//!
//! Changing the bytes of [`wire`] needs a new format level; see `docs/internals/formats.md`.

pub(crate) mod runtime;
pub(crate) mod types;
pub(crate) mod wire;
