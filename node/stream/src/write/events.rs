//! Keyspace notifications: what became of a key, in the words and the order of Redis.
//!
//! Strings, streams and what goes for keys of any type tell it where they do it. A change of a collection is told by
//! [`Machine::telling`]: a key whose version rose got the events that its command names here.

use crate::machine::Machine;
use crate::unit::Unit;
use crate::write::expire::deadline;
use crate::{
    Combine, End, HashEdit, KeepUntil, Key, ListEdit, Refusal, Reply, ScoreEnd, SetEdit, SetOperation, Sort,
    SortedSetEdit, Span,
};
use alloc::vec::Vec;

/// Something that became of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// What it is about.
    pub class: EventClass,
    /// As Redis calls it.
    pub name: &'static str,
    /// The key.
    pub key: Key,
    /// The key's database.
    pub database: crate::Database,
}

/// What an event is about: clients choose by it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventClass {
    /// Keys of any type.
    Generic,
    /// Strings.
    String,
    /// Lists.
    List,
    /// Sets.
    Set,
    /// Hashes.
    Hash,
    /// Sorted sets.
    SortedSet,
    /// Keys that ended by themselves.
    Expired,
    /// Streams.
    Stream,
    /// Keys that were created.
    New,
    /// Keys whose whole value was replaced.
    Overwritten,
    /// Keys whose value was replaced by one of another type.
    TypeChanged,
}

/// A change of collections, as events tell it.
pub(crate) trait Told {
    const CLASS: EventClass;

    /// What became of the command's key at this place, if it changed.
    fn events(&self, place: usize, now_ms: u64) -> &'static [&'static str];

    /// Whether a key that goes by this is only told to be gone: it was to be replaced.
    fn replaces(&self) -> bool {
        false
    }

    /// Whether elements of the first key go to the last one. They arrive before they leave, also where both are the same.
    fn moves(&self) -> bool {
        false
    }

    /// The exception to [`Told::moves`]: within one key, elements leave before they arrive.
    fn rotates(&self) -> bool {
        false
    }

    /// Whether it is reported for an existing key even if nothing changed.
    fn is_always_reported(&self) -> bool {
        false
    }
}

impl Told for HashEdit {
    const CLASS: EventClass = EventClass::Hash;

    fn events(&self, _place: usize, now_ms: u64) -> &'static [&'static str] {
        let is_past = |when| deadline(when, now_ms).is_ok_and(|at| at <= now_ms);
        match self {
            HashEdit::Set { .. } | HashEdit::SetNew { .. } | HashEdit::Replace { .. } => &["hset"],
            HashEdit::Remove { .. } | HashEdit::GetRemove { .. } => &["hdel"],
            HashEdit::Increment { .. } => &["hincrby"],
            HashEdit::IncrementFloat { .. } => &["hincrbyfloat"],
            HashEdit::SetExpire { until: Some(KeepUntil::Deadline(when)), .. } => match is_past(*when) {
                true => &["hset", "hdel"],
                false => &["hset", "hexpire"],
            },
            HashEdit::SetExpire { .. } => &["hset"],
            HashEdit::GetExpire { until: KeepUntil::Forever, .. } | HashEdit::Persist { .. } => &["hpersist"],
            HashEdit::GetExpire { until: KeepUntil::Deadline(when), .. } | HashEdit::Expire { when, .. } => {
                if is_past(*when) {
                    &["hdel"]
                } else {
                    &["hexpire"]
                }
            }
        }
    }
}

impl Told for SetEdit {
    const CLASS: EventClass = EventClass::Set;

    fn events(&self, place: usize, _now_ms: u64) -> &'static [&'static str] {
        match self {
            SetEdit::Add { .. } => &["sadd"],
            SetEdit::Remove { .. } => &["srem"],
            SetEdit::Pop { .. } | SetEdit::Take { .. } => &["spop"],
            SetEdit::Move { .. } if place == 0 => &["srem"],
            SetEdit::Move { .. } => &["sadd"],
            SetEdit::Store { how: Combine::Intersect } => &["sinterstore"],
            SetEdit::Store { how: Combine::Unite } => &["sunionstore"],
            SetEdit::Store { how: Combine::Subtract } => &["sdiffstore"],
        }
    }

    fn replaces(&self) -> bool {
        matches!(self, SetEdit::Store { .. })
    }
}

impl Told for SortedSetEdit {
    const CLASS: EventClass = EventClass::SortedSet;

    fn events(&self, _place: usize, _now_ms: u64) -> &'static [&'static str] {
        match self {
            SortedSetEdit::Add { .. } => &["zadd"],
            SortedSetEdit::Increment { .. } => &["zincr"],
            SortedSetEdit::Remove { .. } => &["zrem"],
            SortedSetEdit::RemoveSpan(Span::Ranks(..)) => &["zremrangebyrank"],
            SortedSetEdit::RemoveSpan(Span::Scores(..)) => &["zremrangebyscore"],
            SortedSetEdit::RemoveSpan(Span::Members(..)) => &["zremrangebylex"],
            SortedSetEdit::Pop { end, .. } | SortedSetEdit::PopFirst { end, .. } => match end {
                ScoreEnd::Min => &["zpopmin"],
                ScoreEnd::Max => &["zpopmax"],
            },
            SortedSetEdit::StoreRange(_) => &["zrangestore"],
            SortedSetEdit::StoreCombined(combination) => match combination.operation {
                SetOperation::Union => &["zunionstore"],
                SetOperation::Intersection => &["zinterstore"],
                SetOperation::Difference => &["zdiffstore"],
            },
        }
    }

    fn replaces(&self) -> bool {
        matches!(self, SortedSetEdit::StoreRange(_) | SortedSetEdit::StoreCombined(_))
    }
}

impl Told for ListEdit {
    const CLASS: EventClass = EventClass::List;

    fn events(&self, place: usize, _now_ms: u64) -> &'static [&'static str] {
        let pushed = |end| if end == End::Left { &["lpush"] } else { &["rpush"] };
        let popped = |end| if end == End::Left { &["lpop"] } else { &["rpop"] };
        match *self {
            ListEdit::Push { end, .. } => pushed(end),
            ListEdit::Pop { end, .. } | ListEdit::PopAny { end, .. } => popped(end),
            ListEdit::Move { from, .. } | ListEdit::MoveMany { from, .. } if place == 0 => popped(from),
            ListEdit::Move { to, .. } | ListEdit::MoveMany { to, .. } => pushed(to),
            ListEdit::Set { .. } => &["lset"],
            ListEdit::Insert { .. } => &["linsert"],
            ListEdit::Remove { .. } => &["lrem"],
            ListEdit::Trim { .. } => &["ltrim"],
        }
    }

    fn moves(&self) -> bool {
        matches!(self, ListEdit::Move { .. } | ListEdit::MoveMany { .. })
    }

    fn rotates(&self) -> bool {
        matches!(self, ListEdit::MoveMany { .. })
    }

    fn is_always_reported(&self) -> bool {
        matches!(self, ListEdit::Trim { .. })
    }
}

impl Told for Sort {
    const CLASS: EventClass = EventClass::List;

    fn events(&self, _place: usize, _now_ms: u64) -> &'static [&'static str] {
        &["sortstore"]
    }

    fn replaces(&self) -> bool {
        true
    }
}

impl Machine {
    /// Applies an edit of collections and tells what became of its keys, if anybody wants to know.
    pub(crate) fn telling<E: Told>(
        &mut self,
        unit: &mut Unit,
        keys: &[Key],
        edit: &E,
        apply: impl FnOnce(&mut Machine, &mut Unit) -> Result<Reply, Refusal>,
    ) -> Result<Reply, Refusal> {
        if !unit.want_events {
            return apply(self, unit);
        }
        let versions: Vec<u64> = keys.iter().map(|key| self.keyspace.version_of(key)).collect();
        let answer = apply(self, unit);
        let backwards = edit.moves() && !(edit.rotates() && keys.first() == keys.last());
        for at in 0..keys.len() {
            let place = if backwards { keys.len() - 1 - at } else { at };
            let (key, now) = (&keys[place], self.keyspace.version_of(&keys[place]));
            let was_told = !edit.moves() && keys[..place].contains(key);
            let reported = now != versions[place] || now != 0 && answer.is_ok() && edit.is_always_reported();
            if !reported || was_told {
                continue;
            }
            if now != 0 || !edit.replaces() {
                edit.events(place, unit.now_ms).iter().for_each(|name| unit.event(E::CLASS, name, key));
            }
            if now == 0 {
                unit.event(EventClass::Generic, "del", key);
            }
        }
        answer
    }
}
