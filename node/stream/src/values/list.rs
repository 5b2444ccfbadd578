//! The list data type.

use super::{Collection, Typed, Value};
use crate::base::struct_bytes;
use crate::command::End;
use crate::containers::{PackedList, Run, Runs};
use alloc::sync::Arc;
use bytes::Bytes;
use core::ops::Range;

/// A value of type list.
#[derive(Clone, Default)]
pub(crate) struct List {
    pub(crate) elements: PackedList,
}

impl List {
    pub(crate) fn push(&mut self, end: End, element: &[u8]) {
        match end {
            End::Left => self.elements.push_front(element),
            End::Right => self.elements.push_back(element),
        }
    }

    pub(crate) fn pop(&mut self, end: End) -> Option<Bytes> {
        match end {
            End::Left => self.elements.pop_front(),
            End::Right => self.elements.pop_back(),
        }
    }
}

/// Positions as commands give them: negative ones count from the tail.
impl List {
    /// The position of an element; `None` beyond the ends.
    pub(crate) fn place(&self, index: i64) -> Option<u64> {
        let index = self.distance(index);
        u64::try_from(index).ok().filter(|index| *index < self.elements.len())
    }

    /// The positions from `start` to `end` inclusive, clamped to the list.
    pub(crate) fn range(&self, start: i64, end: i64) -> Range<u64> {
        let edge = |index: i64| u64::try_from(index).unwrap_or(0).min(self.elements.len());
        let (start, end) = (edge(self.distance(start)), edge(self.distance(end).saturating_add(1)));
        if start < end { start..end } else { 0..0 }
    }

    /// The distance from the head. It is negative for an index before the head.
    fn distance(&self, index: i64) -> i64 {
        if index < 0 { index.saturating_add(self.elements.len() as i64) } else { index }
    }
}

impl Collection for List {
    fn type_name(&self) -> &'static str {
        "list"
    }
    fn kind(&self) -> u8 {
        Self::KIND
    }
    fn len(&self) -> u64 {
        self.elements.len()
    }
    fn memory_bytes(&self) -> u64 {
        struct_bytes::<Self>() + self.elements.memory_bytes()
    }
    fn edits(&self) -> u64 {
        self.elements.edits
    }
    fn run_after(&self, after: Option<&[u8]>) -> Option<(Bytes, Run)> {
        self.elements.run_after(after)
    }
    fn only_run(&mut self) -> Option<&mut Run> {
        self.elements.only_run()
    }
    fn push_run(&mut self, bound: Bytes, run: Run) -> bool {
        self.elements.push_run(bound, run)
    }
}

impl Typed for List {
    const AWAITED: bool = true;
    const KIND: u8 = 4;

    fn of(value: &Value) -> Option<&Self> {
        if let Value::List(list) = value { Some(list) } else { None }
    }
    fn of_mut(value: &mut Value) -> Option<&mut Arc<Self>> {
        if let Value::List(list) = value { Some(list) } else { None }
    }
    fn into_value(self) -> Value {
        Value::List(Arc::new(self))
    }
    fn of_run(run: Run) -> Self {
        List { elements: PackedList::of_run(run) }
    }
    fn into_runs(self, heap: &mut dyn FnMut(Runs)) {
        self.elements.into_runs().into_iter().for_each(heap);
    }
}
