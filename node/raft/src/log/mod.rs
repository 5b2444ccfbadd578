//! A group's part of the node's write-ahead log.
//!
//! [`store`] appends and reads entries for openraft, [`compactor`] purges them once a snapshot covers them, and
//! [`progress`] detects a log that was rolled back.

pub(crate) mod compactor;
pub(crate) mod progress;
pub(crate) mod store;
