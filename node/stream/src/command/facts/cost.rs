//! The resources that a write needs, for admission control. None of this affects what apply does to the state.

use crate::transfer::{Fragment, LoadStep, Transfer};
use crate::{
    AddId, BitEdit, Command, Condition, Element, ExpireWhen, GroupChange, HashEdit, KeepUntil, Key, ListEdit,
    ReadyAnswer, SetCondition, SetEdit, SetMany, SortedSetEdit, StringEdit,
};
use bytes::Bytes;
use postcard::ser_flavors::Size;

/// The weight of a command apart from its arguments.
const FIXED_BYTES: usize = 64;
const ID_BYTES: usize = 16;
/// A value up to this size counts as no larger than the command that makes it.
const SMALL_VALUE_BYTES: u64 = 1024;

/// How much data a write can add, least first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Growth {
    /// Nothing but bookkeeping. Such writes are accepted on a full disk.
    #[default]
    None,
    /// About the size of its arguments.
    Arguments,
    /// A value of this many bytes, from a request that may be much smaller.
    Value(u64),
    /// A value made from other keys.
    Derived,
}

/// The cost of a command, including all commands within it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Cost {
    /// Its approximate size in the log, in bytes.
    pub weight: usize,
    /// The greatest growth of any of its writes.
    pub growth: Growth,
    /// It is refused above `maxmemory`, like the commands that Redis flags `denyoom`.
    pub needs_memory: bool,
    /// Its reply may be the client's only chance to get the values in it.
    pub consumes: bool,
    /// The number of group reads that deliver new entries to the client.
    pub deliveries: usize,
    /// One of those also asks for pending entries by id.
    pub mixes_history: bool,
}

impl Cost {
    /// Whether the command may add data.
    pub fn grows(self) -> bool {
        self.growth != Growth::None
    }

    /// Whether the command may store far more than the client sent.
    pub fn amplifies(self) -> bool {
        self.growth > Growth::Value(SMALL_VALUE_BYTES)
    }

    fn new(weight: usize, grows: bool) -> Cost {
        Cost {
            weight,
            growth: if grows { Growth::Arguments } else { Growth::None },
            needs_memory: grows,
            ..Cost::default()
        }
    }

    fn plain(weight: usize) -> Cost {
        Cost::new(weight, false)
    }

    fn storing(weight: usize) -> Cost {
        Cost::new(weight, true)
    }

    fn with(self, growth: Growth) -> Cost {
        Cost { growth, needs_memory: true, ..self }
    }

    fn needing_memory(self, needs_memory: bool) -> Cost {
        Cost { needs_memory, ..self }
    }

    fn consuming(self, consumes: bool) -> Cost {
        Cost { consumes, ..self }
    }
}

impl Command {
    /// Its cost, in time proportional to the number of its arguments.
    pub fn cost(&self) -> Cost {
        let mut total = Cost::default();
        self.walk(&mut |element, context| {
            let own = match element {
                Element::Command(command) => command.own_cost(),
                Element::Query(query) => match postcard::serialize_with_flavor(query, Size::default()) {
                    Ok(bytes) => Cost::plain(FIXED_BYTES + bytes),
                    Err(error) => unreachable!("a query always encodes: {error}"),
                },
                Element::Answer(
                    ReadyAnswer::Simple(text) | ReadyAnswer::Bulk(text) | ReadyAnswer::Error(text),
                ) => Cost::plain(FIXED_BYTES + text.len()),
            };
            total.weight += own.weight;
            total.growth = total.growth.max(own.growth);
            total.needs_memory |= own.needs_memory;
            if context.replies {
                total.consumes |= own.consumes;
                total.mixes_history |= own.mixes_history;
                total.deliveries += own.deliveries;
            }
        });
        total
    }

    /// Excludes the commands within it.
    pub(crate) fn own_cost(&self) -> Cost {
        let versioned = |key: &Key| key.len() + 16;
        let cost = match self {
            Command::InDatabase { .. } => return Cost::plain(0),
            Command::Exec(_) | Command::WithRefs { .. } | Command::WithSettings { .. } => {
                return Cost::plain(FIXED_BYTES);
            }
            Command::ExecWatched { watched, .. } | Command::Script { seen: watched, .. } => {
                return Cost::plain(
                    FIXED_BYTES + watched.iter().map(|(key, _)| versioned(key)).sum::<usize>(),
                );
            }
            Command::Checked { conditions, .. } => {
                let weight = |condition: &Condition| match condition {
                    Condition::Version(_, key, _) | Condition::State(_, key, _) => versioned(key),
                    Condition::Fingerprint(..) => 16,
                };
                return Cost::plain(conditions.iter().map(weight).sum());
            }
            Command::Xadd(add) => {
                let once = match &add.id {
                    AddId::Once(once) => once.producer.len() + once.iid.len(),
                    AddId::Auto | AddId::AutoSeq(_) | AddId::Given(_) => 0,
                };
                Cost::storing(strings(&add.fields) + once)
            }
            Command::Xidmprecord { add, .. } => Cost::storing(add.producer.len() + add.iid.len()),
            Command::Xreadgroup(read) | Command::XreadgroupWithin { read, .. } => {
                let delivers = read.delivers_new();
                let cost = Cost::plain(read.group.len() + read.consumer.len()).consuming(delivers);
                let mixes_history = delivers && read.keys.iter().any(|(_, from)| !from.is_new());
                Cost { deliveries: delivers.into(), mixes_history, ..cost }
            }
            Command::Xdel { ids, .. } | Command::Xdelex { ids, .. } => Cost::plain(ids.len() * ID_BYTES),
            Command::Xack { group, ids, .. } | Command::Xackdel { group, ids, .. } => {
                Cost::plain(group.len() + strings(ids))
            }
            Command::Xclaim(claim) => {
                Cost::plain(claim.group.len() + claim.consumer.len() + claim.ids.len() * ID_BYTES)
            }
            Command::Xautoclaim { group, consumer, .. } | Command::TouchConsumer { group, consumer, .. } => {
                Cost::plain(group.len() + consumer.len())
            }
            Command::Xnack(nack) => {
                Cost::new(nack.group.len() + nack.ids.len() * ID_BYTES, nack.force).needing_memory(false)
            }
            Command::Xsetid { .. } => Cost::plain(0).needing_memory(true),
            Command::Xgroup { group, change, .. } => match change {
                GroupChange::Create { .. } => Cost::storing(group.len()),
                GroupChange::CreateConsumer { consumer } => Cost::storing(group.len() + consumer.len()),
                GroupChange::DelConsumer { consumer } => Cost::plain(group.len() + consumer.len()),
                GroupChange::SetId { .. } | GroupChange::Destroy => Cost::plain(group.len()),
            },
            Command::Set(set) => Cost::storing(set.value.len() + set.condition.weight()).consuming(set.get),
            Command::SetMany { pairs, .. } | Command::SetManyIf(SetMany { pairs, .. }) => {
                Cost::storing(strings(pairs.iter().map(|(_, value)| value)))
            }
            // The client's payload may have been compressed.
            Command::Restore { value, .. } => {
                Cost::plain(value.len()).with(Growth::Value(value.len() as u64))
            }
            Command::Copy { .. } | Command::CopyTo { .. } => Cost::plain(0).with(Growth::Derived),
            Command::Sort { sort, .. } => Cost::plain(sort.weight()).with(Growth::Derived),
            Command::EditBits { edit, .. } => Cost::plain(edit.weight()).with(match edit {
                BitEdit::Set { .. } | BitEdit::Fields(_) => Growth::Value(edit.padded_len()),
                BitEdit::Combine(_) => Growth::Derived,
            }),
            Command::EditString { edit, .. } => edit.cost(),
            Command::EditHash { edit, .. } => edit.cost(),
            Command::EditSet { edit, .. } => edit.cost(),
            Command::EditSortedSet { edit, .. } => edit.cost(),
            Command::EditList { edit, .. } => edit.cost(),
            Command::Delivery(command) => Cost::new(command.weight(), command.grows()),
            Command::Transfer(transfer) => transfer.cost(),
            Command::Xtrim { .. }
            | Command::Del { .. }
            | Command::Rename { .. }
            | Command::Expire { .. }
            | Command::Persist { .. }
            | Command::ExpireDue { .. }
            | Command::SetOwnedSlots { .. }
            | Command::Configure(..)
            | Command::Flush
            | Command::Xcfgset { .. }
            | Command::Retain { .. }
            | Command::ExpireRecords { .. }
            | Command::Move { .. }
            | Command::SwapDatabases(..)
            | Command::FlushAll
            | Command::Receipts(..)
            | Command::RetainBytes { .. } => Cost::plain(0),
        };
        Cost { weight: FIXED_BYTES + cost.weight + strings(self.keys()), ..cost }
    }
}

fn strings<'a>(all: impl IntoIterator<Item = &'a Bytes>) -> usize {
    all.into_iter().map(|string| string.len() + 8).sum()
}

impl KeepUntil {
    fn may_have_passed(self) -> bool {
        matches!(self, Self::Deadline(ExpireWhen::At(_) | ExpireWhen::In(..=0)))
    }
}

impl SetCondition {
    fn weight(&self) -> usize {
        match self {
            Self::Always | Self::IfAbsent | Self::IfPresent => 0,
            Self::IfEqual(text) | Self::IfNotEqual(text) | Self::IfDigest(text) | Self::IfNotDigest(text) => {
                text.len()
            }
        }
    }
}

impl StringEdit {
    /// Whether it may add data, and so is refused on a full disk.
    pub fn grows(&self) -> bool {
        self.cost().grows()
    }

    /// The approximate size of its arguments in bytes.
    pub fn weight(&self) -> usize {
        self.cost().weight
    }

    fn cost(&self) -> Cost {
        match self {
            Self::Append(value) => Cost::storing(value.len()),
            Self::SetRange { offset, value } => Cost::plain(value.len()).with(Growth::Value(*offset)),
            Self::GetDelete => Cost::plain(0).consuming(true),
            Self::DeleteIf(condition) => Cost::plain(condition.weight()),
            Self::GetExpire(until) => Cost::plain(0).consuming(until.may_have_passed()),
            Self::Increment(_) | Self::IncrementFloat(_) | Self::IncrementWithin(_) => {
                Cost::plain(0).needing_memory(true)
            }
        }
    }
}

impl HashEdit {
    fn cost(&self) -> Cost {
        let cost = Cost::new(self.weight(), self.grows());
        match self {
            Self::GetExpire { until, .. } => cost.consuming(until.may_have_passed()),
            Self::GetRemove { .. } => cost.consuming(true),
            // HIMPORT SET sends no field names.
            Self::Replace { .. } => cost.with(Growth::Value(cost.weight as u64)),
            Self::Set { .. }
            | Self::SetNew { .. }
            | Self::Remove { .. }
            | Self::Increment { .. }
            | Self::IncrementFloat { .. }
            | Self::SetExpire { .. }
            | Self::Expire { .. }
            | Self::Persist { .. } => cost,
        }
    }
}

impl SetEdit {
    fn cost(&self) -> Cost {
        let cost = Cost::new(self.weight(), self.grows());
        match self {
            Self::Pop { .. } => cost.consuming(true),
            Self::Store { .. } => cost.with(Growth::Derived),
            Self::Add { .. } | Self::Remove { .. } | Self::Move { .. } | Self::Take { .. } => cost,
        }
    }
}

impl SortedSetEdit {
    fn cost(&self) -> Cost {
        let cost = Cost::new(self.weight(), self.grows());
        match self {
            Self::Pop { .. } | Self::PopFirst { .. } => cost.consuming(true),
            Self::StoreRange(_) | Self::StoreCombined(_) => cost.with(Growth::Derived),
            Self::Add { .. } | Self::Increment { .. } | Self::Remove { .. } | Self::RemoveSpan(..) => cost,
        }
    }
}

impl ListEdit {
    fn cost(&self) -> Cost {
        let cost = Cost::new(self.weight(), self.grows());
        match self {
            Self::Pop { .. } | Self::PopAny { .. } => cost.consuming(true),
            Self::Move { .. } | Self::MoveMany { .. } => cost.needing_memory(true),
            Self::Push { .. }
            | Self::Set { .. }
            | Self::Insert { .. }
            | Self::Remove { .. }
            | Self::Trim { .. } => cost,
        }
    }
}

impl Transfer {
    fn cost(&self) -> Cost {
        match self {
            Self::Stage { fragments, .. } | Self::Load { step: LoadStep::Stage(fragments), .. } => {
                Cost::new(fragments.iter().map(Fragment::bytes).sum(), !fragments.is_empty())
            }
            Self::Load {
                step: LoadStep::Open { .. } | LoadStep::Follow(_) | LoadStep::Merge { .. } | LoadStep::Run(_),
                ..
            }
            | Self::Found
            | Self::Offer { .. }
            | Self::Freeze { .. }
            | Self::Activate { .. }
            | Self::Abort { .. }
            | Self::Thaw { .. }
            | Self::Close { .. }
            | Self::EndLoad { .. }
            | Self::Flush
            | Self::FlushAll => Cost::plain(0),
        }
    }
}
