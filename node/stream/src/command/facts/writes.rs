//! The keys that a command or query names, in whichever database.

use crate::keys::{Inner, Keys};
use crate::{Command, Op, Query, SetMany};
use alloc::boxed::Box;

impl Command {
    /// The keys that the command names; none for the commands that concern the whole shard.
    pub fn keys(&self) -> Keys<'_> {
        Keys(match self {
            Command::Xadd(add) => Inner::One(&add.key),
            Command::Xreadgroup(read) => Inner::GroupRead(read.keys.iter()),
            Command::Xclaim(claim) => Inner::One(&claim.key),
            Command::Xnack(nack) => Inner::One(&nack.key),
            Command::XreadgroupWithin { read, .. } => Inner::GroupRead(read.keys.iter()),
            Command::WithRefs { command, .. }
            | Command::WithSettings { command, .. }
            | Command::InDatabase { command, .. }
            | Command::Checked { command, .. } => return command.keys(),
            Command::Delivery(command) => return command.keys(),
            Command::Set(set) => Inner::One(&set.key),
            Command::Xdel { key, .. }
            | Command::Xtrim { key, .. }
            | Command::Xsetid { key, .. }
            | Command::Xgroup { key, .. }
            | Command::Xack { key, .. }
            | Command::Xautoclaim { key, .. }
            | Command::Expire { key, .. }
            | Command::Persist { key }
            | Command::Move { key, .. }
            | Command::Xcfgset { key, .. }
            | Command::Retain { key, .. }
            | Command::RetainBytes { key, .. }
            | Command::Xdelex { key, .. }
            | Command::Xackdel { key, .. }
            | Command::Xidmprecord { key, .. }
            | Command::TouchConsumer { key, .. } => Inner::One(key),
            Command::Rename { from, to, .. }
            | Command::Copy { from, to, .. }
            | Command::CopyTo { from, to, .. }
            | Command::Sort { from, to, .. } => Inner::Two(from, to),
            Command::EditString { key, .. }
            | Command::EditHash { key, .. }
            | Command::Restore { key, .. } => Inner::One(key),
            Command::EditSet { keys, .. }
            | Command::EditBits { keys, .. }
            | Command::EditSortedSet { keys, .. }
            | Command::EditList { keys, .. } => Inner::Many(keys.iter()),
            Command::SetMany { pairs, .. } | Command::SetManyIf(SetMany { pairs, .. }) => {
                Inner::Pairs(pairs.iter())
            }
            Command::Del { keys } | Command::ExpireDue { keys } => Inner::Many(keys.iter()),
            Command::ExecWatched { watched, ops } | Command::Script { seen: watched, ops, .. } => {
                Inner::Watched(watched.iter(), ops.iter())
            }
            Command::ExpireRecords { .. } | Command::Receipts(_) => Inner::None,
            Command::Exec(ops) => Inner::Ops(ops.iter(), Box::new(Keys(Inner::None))),
            Command::SetOwnedSlots { .. }
            | Command::Configure(_)
            | Command::Flush
            | Command::FlushAll
            | Command::SwapDatabases(..)
            | Command::Transfer(_) => Inner::None,
        })
    }
}

impl Query {
    /// The keys that the query names; none for queries about slots or the whole shard.
    pub fn keys(&self) -> Keys<'_> {
        Keys(match self {
            Query::Xread { keys, .. } | Query::XreadWithin { keys, .. } => Inner::Read(keys.iter()),
            Query::Draw { query, .. } | Query::InDatabase { query, .. } => return query.keys(),
            Query::Exists { keys }
            | Query::Versions { keys }
            | Query::GetMany { keys }
            | Query::Sets { keys, .. }
            | Query::SortedSets { keys, .. }
            | Query::HaveGroup { keys, .. } => Inner::Many(keys.iter()),
            Query::Delivery(query) => Inner::One(query.key()),
            Query::Lcs { keys: (first, second), .. } => Inner::Two(first, second),
            Query::Xlen { key }
            | Query::Xrange { key, .. }
            | Query::Xpending { key, .. }
            | Query::XinfoStream { key, .. }
            | Query::XinfoGroups { key }
            | Query::XinfoConsumers { key, .. }
            | Query::Bits { key, .. }
            | Query::Digest { key }
            | Query::Get { key }
            | Query::Hash { key, .. }
            | Query::List { key, .. }
            | Query::Sort { key, .. }
            | Query::Strlen { key }
            | Query::GetRange { key, .. }
            | Query::Encoding { key }
            | Query::RefCount { key }
            | Query::MemoryUsage { key }
            | Query::DiskUsage { key }
            | Query::Type { key }
            | Query::Ttl { key, .. }
            | Query::Dump { key } => Inner::One(key),
            Query::CountKeysInSlot { .. }
            | Query::GetKeysInSlot { .. }
            | Query::KeyCount
            | Query::OwnedSlots
            | Query::Keys { .. }
            | Query::ScanPage(_)
            | Query::RandomKey
            | Query::WithSlots(_)
            | Query::Scan { .. } => Inner::None,
        })
    }
}

impl Op {
    /// The keys that the element names.
    pub fn keys(&self) -> Keys<'_> {
        match self {
            Op::Command(command) => command.keys(),
            Op::Query(query) => query.keys(),
            Op::Answer(_) => Keys(Inner::None),
        }
    }
}
