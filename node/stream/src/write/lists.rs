//! The write commands for lists.

use super::events::EditEvents;
use crate::command::{End, Key, ListEdit};
use crate::machine::{EventClass, Machine, Unit};
use crate::reply::{Refusal, Reply, int};
use crate::values::List;
use alloc::{borrow::Cow, vec::Vec};
use bytes::Bytes;

impl Machine {
    pub(crate) fn edit_list(
        &mut self,
        unit: &mut Unit,
        keys: &[Key],
        edit: &ListEdit,
    ) -> Result<Reply, Refusal> {
        match edit {
            ListEdit::Push { end, elements, only_if_present } => {
                if *only_if_present && self.list(&keys[0])?.is_none() {
                    return Ok(Reply::Int(0));
                }
                let length = self.edit(unit, &keys[0], |list: &mut List| {
                    elements.iter().for_each(|element| list.push(*end, element));
                    list.elements.len()
                })?;
                Ok(int(length))
            }
            ListEdit::Pop { end, count: None } => {
                let taken = self.pop(unit, &keys[0], *end, 1)?;
                Ok(taken.into_iter().flatten().next().map_or(Reply::NilBulk, Reply::Bulk))
            }
            ListEdit::Pop { end, count: Some(count) } => {
                Ok(self.pop(unit, &keys[0], *end, *count)?.map_or(Reply::NilArray, array))
            }
            ListEdit::PopAny { end, count } => {
                for key in keys {
                    let Some(taken) = self.pop(unit, key, *end, count.unwrap_or(1))? else { continue };
                    let taken = match count {
                        Some(_) => array(taken),
                        None => taken.into_iter().next().map_or(Reply::NilBulk, Reply::Bulk),
                    };
                    return Ok(Reply::Array(Vec::from([Reply::Bulk(key.clone()), taken])));
                }
                Ok(Reply::NilArray)
            }
            ListEdit::Move { from, to } => {
                let moved = self.move_elements(unit, keys, (*from, *to), 1, false, true)?;
                Ok(moved.into_iter().flatten().next().map_or(Reply::NilBulk, Reply::Bulk))
            }
            ListEdit::MoveMany { from, to, count, exactly, one_by_one } => {
                let moved = self.move_elements(unit, keys, (*from, *to), *count, *exactly, *one_by_one)?;
                Ok(moved.map_or(Reply::NilArray, array))
            }
            ListEdit::Set { index, element } => {
                let Some(list) = self.list(&keys[0])? else { return Err(Refusal::no_such_key()) };
                let index = list.place(*index).ok_or_else(Refusal::index_out_of_range)?;
                self.edit(unit, &keys[0], |list: &mut List| list.elements.set(index, element))?;
                Ok(Reply::Ok)
            }
            ListEdit::Insert { before, pivot, element } => {
                let Some(list) = self.list(&keys[0])? else { return Ok(Reply::Int(0)) };
                let Some(at) = list.elements.iter_from(0).position(|here| here == pivot) else {
                    return Ok(Reply::Int(-1));
                };
                let at = at as u64 + u64::from(!before);
                self.edit(unit, &keys[0], |list: &mut List| list.elements.insert(at, element))?;
                Ok(int(self.keyspace.len_of::<List>(&keys[0])?.unwrap_or(0)))
            }
            ListEdit::Remove { count, element } => {
                if self.list(&keys[0])?.is_none() {
                    return Ok(Reply::Int(0));
                }
                let most = if *count == 0 { u64::MAX } else { count.unsigned_abs() };
                let remove = |list: &mut List| list.elements.remove(element, most, *count < 0);
                Ok(int(self.edit(unit, &keys[0], remove)?))
            }
            ListEdit::Trim { start, end } => {
                let Some(list) = self.list(&keys[0])? else { return Ok(Reply::Ok) };
                let kept = list.range(*start, *end);
                self.edit(unit, &keys[0], |list: &mut List| {
                    list.elements.shorten(list.elements.len() - kept.end, false);
                    list.elements.shorten(kept.start, true);
                })?;
                Ok(Reply::Ok)
            }
        }
    }

    fn list(&self, key: &Key) -> Result<Option<Cow<'_, List>>, Refusal> {
        self.keyspace.collection(key)
    }

    /// Takes up to `count` elements from an end, the outermost first; `None` without a list.
    fn pop(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        end: End,
        count: u64,
    ) -> Result<Option<Vec<Bytes>>, Refusal> {
        if self.list(key)?.is_none() {
            return Ok(None);
        }
        self.edit(unit, key, |list: &mut List| (0..count).map_while(|_| list.pop(end)).collect()).map(Some)
    }

    /// Moves elements from the first key's list to the second's, and returns them in their order at the destination.
    /// Returns `None` if the source has none or too few.
    fn move_elements(
        &mut self,
        unit: &mut Unit,
        keys: &[Key],
        (from, to): (End, End),
        count: u64,
        exactly: bool,
        one_by_one: bool,
    ) -> Result<Option<Vec<Bytes>>, Refusal> {
        let (source, target) = (&keys[0], &keys[1]);
        let there = self.keyspace.len_of::<List>(source)?.unwrap_or(0);
        if there == 0 || exactly && there < count {
            return Ok(None);
        }
        self.list(target)?;
        let take = |list: &mut List| (0..count).map_while(|_| list.pop(from)).collect::<Vec<_>>();
        // If both keys are the same, use a single edit. Otherwise a list that is briefly empty would lose its
        // deadline.
        let taken = if source == target { None } else { Some(self.edit(unit, source, take)?) };
        let mut moved = self.edit(unit, target, |list: &mut List| {
            // The elements come outermost first, as they were popped. A bulk move keeps their original order.
            let mut moved = taken.unwrap_or_else(|| take(list));
            if !one_by_one && from == to {
                moved.reverse();
            }
            moved.iter().for_each(|element| list.push(to, element));
            moved
        })?;
        if to == End::Left {
            moved.reverse();
        }
        Ok(Some(moved))
    }
}

fn array(elements: Vec<Bytes>) -> Reply {
    Reply::Array(elements.into_iter().map(Reply::Bulk).collect())
}

impl EditEvents for ListEdit {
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
