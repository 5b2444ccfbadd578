//! Which addition to the log format a command or query needs.
//!
//! The matches are exhaustive, so a new variant does not compile until it is listed here. A node checks the result
//! against the cluster's format level before it proposes or forwards anything.

use crate::{Command, Op, Query};

/// The additions to the log format, oldest first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Format {
    /// The commands of release 0.1.0. Level 1.
    #[default]
    First,
    /// Slot migrations and loads. Level 3.
    Transfers,
    /// The bit commands. Level 4.
    Bits,
    /// Background expiry of deduplication records. Level 4.
    RecordExpiry,
    /// Numbered databases, and commands on a whole database. Level 4.
    Databases,
    /// Stream commands that carry settings. Level 4.
    StreamSettings,
    /// Receipts of forwarded writes. Level 4.
    Receipts,
    /// Retention by size, and the disk usage of a key. Level 5.
    ColdStreams,
    /// Group policies, timers and RETAIN-UNACKED. Level 6.
    Delivery,
    /// The corrected rules for queues and loads, and the commands that came with them. Level 7.
    Corrections,
}

impl Format {
    /// The format level that introduced it.
    pub const fn level(self) -> u32 {
        match self {
            Format::First => 1,
            Format::Transfers => 3,
            Format::Bits
            | Format::RecordExpiry
            | Format::Databases
            | Format::StreamSettings
            | Format::Receipts => 4,
            Format::ColdStreams => 5,
            Format::Delivery => 6,
            Format::Corrections => 7,
        }
    }
}

/// The newest of `formats`.
pub(crate) fn newest(formats: impl Iterator<Item = Format>) -> Format {
    formats.max().unwrap_or_default()
}

impl Command {
    /// The newest addition that it or a command within it uses.
    pub fn format(&self) -> Format {
        match self {
            Command::Exec(ops) | Command::ExecWatched { ops, .. } | Command::Script { ops, .. } => {
                newest(ops.iter().map(Op::format))
            }
            Command::WithRefs { command, .. } => command.format(),
            Command::Delivery(command) => command.format(),
            Command::RetainBytes { .. } => Format::ColdStreams,
            Command::WithSettings { command, .. } => command.format().max(Format::StreamSettings),
            Command::InDatabase { command, .. } | Command::Checked { command, .. } => {
                command.format().max(Format::Databases)
            }
            Command::Move { .. }
            | Command::CopyTo { .. }
            | Command::SwapDatabases(..)
            | Command::FlushAll => Format::Databases,
            Command::Transfer(transfer) => transfer.format(),
            Command::Receipts(_) => Format::Receipts,
            Command::EditBits { .. } => Format::Bits,
            Command::ExpireRecords { .. } => Format::RecordExpiry,
            Command::Xadd(_)
            | Command::Xdel { .. }
            | Command::Xtrim { .. }
            | Command::Xsetid { .. }
            | Command::Xgroup { .. }
            | Command::Xreadgroup(_)
            | Command::Xack { .. }
            | Command::Xclaim(_)
            | Command::Xautoclaim { .. }
            | Command::Del { .. }
            | Command::Set(_)
            | Command::Rename { .. }
            | Command::Expire { .. }
            | Command::Persist { .. }
            | Command::ExpireDue { .. }
            | Command::SetOwnedSlots { .. }
            | Command::Configure(_)
            | Command::Flush
            | Command::TouchConsumer { .. }
            | Command::Xcfgset { .. }
            | Command::Xidmprecord { .. }
            | Command::Xdelex { .. }
            | Command::Xackdel { .. }
            | Command::Xnack(_)
            | Command::XreadgroupWithin { .. }
            | Command::Copy { .. }
            | Command::EditString { .. }
            | Command::SetMany { .. }
            | Command::Restore { .. }
            | Command::EditHash { .. }
            | Command::EditSet { .. }
            | Command::EditSortedSet { .. }
            | Command::EditList { .. }
            | Command::Sort { .. }
            | Command::SetManyIf(_)
            | Command::Retain { .. } => Format::First,
        }
    }
}

impl Query {
    /// The newest addition that it uses. Queries are logged inside transactions, and forwarded between nodes.
    pub fn format(&self) -> Format {
        match self {
            Query::Draw { query, .. } => query.format(),
            Query::WithSlots(query) => query.format().max(Format::Transfers),
            Query::OwnedSlots => Format::Transfers,
            Query::DiskUsage { .. } => Format::ColdStreams,
            Query::Delivery(query) => query.format(),
            Query::Bits { .. } => Format::Bits,
            Query::InDatabase { query, .. } => query.format().max(Format::Databases),
            Query::Keys { .. } | Query::ScanPage(_) | Query::RandomKey => Format::Databases,
            Query::Xlen { .. }
            | Query::Xrange { .. }
            | Query::Xread { .. }
            | Query::Xpending { .. }
            | Query::XinfoStream { .. }
            | Query::XinfoGroups { .. }
            | Query::XinfoConsumers { .. }
            | Query::Get { .. }
            | Query::Exists { .. }
            | Query::Type { .. }
            | Query::Ttl { .. }
            | Query::Dump { .. }
            | Query::CountKeysInSlot { .. }
            | Query::GetKeysInSlot { .. }
            | Query::KeyCount
            | Query::XreadWithin { .. }
            | Query::Versions { .. }
            | Query::GetMany { .. }
            | Query::Strlen { .. }
            | Query::GetRange { .. }
            | Query::Encoding { .. }
            | Query::RefCount { .. }
            | Query::MemoryUsage { .. }
            | Query::Scan { .. }
            | Query::HaveGroup { .. }
            | Query::Digest { .. }
            | Query::Hash { .. }
            | Query::Sets { .. }
            | Query::SortedSets { .. }
            | Query::List { .. }
            | Query::Sort { .. }
            | Query::Lcs { .. } => Format::First,
        }
    }
}

impl Op {
    /// The newest addition that it uses.
    pub fn format(&self) -> Format {
        match self {
            Op::Command(command) => command.format(),
            Op::Query(query) => query.format(),
            Op::Answer(_) => Format::First,
        }
    }
}
