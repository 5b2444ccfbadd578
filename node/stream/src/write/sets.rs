//! The write commands for sets.

use super::events::EditEvents;
use crate::base::Draw;
use crate::command::{Combine, Key, SetEdit};
use crate::machine::{EventClass, Machine, Unit};
use crate::reply::{Refusal, Reply, int};
use crate::values::{Collection, SetValue};
use alloc::vec::Vec;
use bytes::Bytes;

impl Machine {
    pub(crate) fn edit_set(
        &mut self,
        unit: &mut Unit,
        keys: &[Key],
        edit: &SetEdit,
    ) -> Result<Reply, Refusal> {
        let key = &keys[0];
        match edit {
            SetEdit::Add { members } => {
                let new = self.edit(unit, key, |set: &mut SetValue| {
                    members.iter().filter(|member| set.insert(member)).count()
                })?;
                Ok(int(new as u64))
            }
            SetEdit::Remove { members } | SetEdit::Take { members } => {
                let gone = self.edit(unit, key, |set: &mut SetValue| {
                    members.iter().filter(|member| set.members.remove(member)).count()
                })?;
                Ok(int(gone as u64))
            }
            SetEdit::Pop { count } => {
                let popped = self.pop_members(unit, key, count.unwrap_or(1))?;
                let mut popped = popped.into_iter().map(Reply::Bulk);
                Ok(match count {
                    Some(_) => Reply::Set(popped.collect()),
                    None => popped.next().unwrap_or(Reply::NilBulk),
                })
            }
            SetEdit::Move { member } => self.move_member(unit, key, &keys[1], member),
            SetEdit::Store { how } => {
                let mut set = SetValue::default();
                self.combined(&keys[1..], *how, |members| {
                    members.for_each(|member| {
                        set.insert(member);
                    });
                })?;
                let count = set.len();
                self.store(unit, key, set);
                Ok(int(count))
            }
        }
    }

    fn pop_members(&mut self, unit: &mut Unit, key: &Key, count: u64) -> Result<Vec<Bytes>, Refusal> {
        let Some(set) = self.keyspace.collection::<SetValue>(key)? else { return Ok(Vec::new()) };
        let drawn = Draw::new(unit.now_ms, self.keyspace.version()).some_below(count, set.len());
        let popped: Vec<Bytes> =
            set.members.at(drawn).map(|(member, _)| Bytes::copy_from_slice(member)).collect();
        if popped.len() as u64 == set.len() {
            self.remove_key(unit, key);
        } else {
            self.edit(unit, key, |set: &mut SetValue| {
                popped.iter().for_each(|member| {
                    set.members.remove(member);
                });
            })?;
        }
        Ok(popped)
    }

    fn move_member(
        &mut self,
        unit: &mut Unit,
        from: &Key,
        to: &Key,
        member: &Bytes,
    ) -> Result<Reply, Refusal> {
        let Some(set) = self.keyspace.collection::<SetValue>(from)? else { return Ok(Reply::Int(0)) };
        self.keyspace.collection::<SetValue>(to)?;
        if !set.members.contains(member) {
            return Ok(Reply::Int(0));
        }
        if from != to {
            self.edit(unit, from, |set: &mut SetValue| set.members.remove(member))?;
            self.edit(unit, to, |set: &mut SetValue| set.insert(member))?;
        }
        Ok(Reply::Int(1))
    }
}

impl EditEvents for SetEdit {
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
