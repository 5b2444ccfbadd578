//! The set data type. Members are stored in byte order.

use super::{Collection, Typed, Value};
use crate::base::struct_bytes;
use crate::containers::{PackedMap, Run, Runs};
use alloc::sync::Arc;
use bytes::Bytes;

/// A value of type set.
#[derive(Clone, Default)]
pub(crate) struct SetValue {
    pub(crate) members: PackedMap,
}

impl SetValue {
    /// Adds a member, and returns whether it is new.
    pub(crate) fn insert(&mut self, member: &[u8]) -> bool {
        !self.members.contains(member) && self.members.insert(member, &[])
    }
}

impl Collection for SetValue {
    fn type_name(&self) -> &'static str {
        "set"
    }
    fn kind(&self) -> u8 {
        Self::KIND
    }
    fn len(&self) -> u64 {
        self.members.len()
    }
    fn memory_bytes(&self) -> u64 {
        struct_bytes::<Self>() + self.members.memory_bytes()
    }
    fn edits(&self) -> u64 {
        self.members.edits
    }
    fn run_after(&self, after: Option<&[u8]>) -> Option<(Bytes, Run)> {
        self.members.run_after(after)
    }
    fn only_run(&mut self) -> Option<&mut Run> {
        self.members.only_run()
    }
    fn push_run(&mut self, bound: Bytes, run: Run) -> bool {
        self.members.push_run(bound, run)
    }
}

impl Typed for SetValue {
    const AWAITED: bool = false;
    const KIND: u8 = 2;

    fn of(value: &Value) -> Option<&Self> {
        if let Value::Set(set) = value { Some(set) } else { None }
    }
    fn of_mut(value: &mut Value) -> Option<&mut Arc<Self>> {
        if let Value::Set(set) = value { Some(set) } else { None }
    }
    fn into_value(self) -> Value {
        Value::Set(Arc::new(self))
    }
    fn of_run(run: Run) -> Self {
        SetValue { members: PackedMap::of_run(run) }
    }
    fn into_runs(self, heap: &mut dyn FnMut(Runs)) {
        self.members.into_runs().into_iter().for_each(heap);
    }
}
