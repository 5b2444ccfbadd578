//! Which addition to the log format a command or query needs.
//!
//! A node checks the result against the cluster's format level before it proposes or forwards anything.
//!
//! The maximum is accumulated, because LLVM 22 miscompiles a function that returns `recursive_call().max(x)`.

use crate::{Command, Element, Format, Op, Query};

impl Command {
    /// The newest addition that it or a command within it uses.
    pub fn format(&self) -> Format {
        let mut newest = Format::First;
        self.walk(&mut |element, _| match element {
            Element::Command(command) => newest = newest.max(command.own_format()),
            Element::Query(query) => newest = newest.max(query.format()),
            Element::Answer(_) => {}
        });
        newest
    }

    fn own_format(&self) -> Format {
        match self {
            Command::Delivery(command) => command.format(),
            Command::RetainBytes { .. } => Format::ColdStreams,
            Command::WithSettings { .. } => Format::StreamSettings,
            Command::InDatabase { .. }
            | Command::Checked { .. }
            | Command::Move { .. }
            | Command::CopyTo { .. }
            | Command::SwapDatabases(..)
            | Command::FlushAll => Format::Databases,
            Command::Transfer(transfer) => transfer.format(),
            Command::Receipts(_) => Format::Receipts,
            Command::EditBits { .. } => Format::Bits,
            Command::ExpireRecords { .. } => Format::RecordExpiry,
            Command::Exec(_)
            | Command::ExecWatched { .. }
            | Command::Script { .. }
            | Command::WithRefs { .. }
            | Command::Xadd(_)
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
        let (mut newest, mut next) = (Format::First, Some(self));
        while let Some(query) = next {
            let (own, inner) = query.own_format();
            (newest, next) = (newest.max(own), inner);
        }
        newest
    }

    /// Also returns the query within it.
    fn own_format(&self) -> (Format, Option<&Query>) {
        let format = match self {
            Query::Draw { query, .. } => return (Format::First, Some(query)),
            Query::WithSlots(query) => return (Format::Transfers, Some(query)),
            Query::OwnedSlots => Format::Transfers,
            Query::DiskUsage { .. } => Format::ColdStreams,
            Query::Delivery(query) => query.format(),
            Query::Bits { .. } => Format::Bits,
            Query::InDatabase { query, .. } => return (Format::Databases, Some(query)),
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
        };
        (format, None)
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
