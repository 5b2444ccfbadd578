//! The arguments of commands that concern whole databases. The order of fields and variants is part of format level 4.

use super::Key;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use weir_types::Database;

/// What has to be unchanged for [`Command::Checked`](crate::Command::Checked) to run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    /// A watched key, with the version that [`Query::Versions`](crate::Query::Versions) returned.
    Version(Database, Key, u64),
    /// A key that a script touched, with a version that also covers a stream's groups.
    State(Database, Key, u64),
    /// A database in which a script accessed keys without naming them, with a hash of the versions of all its
    /// keys.
    Fingerprint(Database, u64),
}

/// The arguments of SCAN.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanPage {
    /// 0, or the cursor of the previous reply.
    pub cursor: u64,
    /// COUNT.
    pub count: u64,
    /// MATCH.
    pub pattern: Option<Bytes>,
    /// TYPE.
    pub type_name: Option<Bytes>,
}
