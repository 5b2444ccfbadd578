//! Deferred entries that return to the index at once. They are placed anew, so a key that had no others loses its turn.

use super::flow::Flow;
use super::{Id, Model, Name, Policy};
use std::collections::BTreeMap;

impl Flow {
    /// The entries that an eviction to `depth` defers.
    pub(crate) fn ends_of_long_lanes(&self, depth: usize) -> Vec<Id> {
        let mut lanes = BTreeMap::<_, Vec<Id>>::new();
        for id in &self.queued {
            let key = &self.key_of[id];
            lanes.entry((key, (!self.is_ordered(key)).then(|| self.level_of[id]))).or_default().push(*id);
        }
        let long = lanes.into_values().filter(|lane| lane.len() > depth + depth / 2 + 16);
        long.flat_map(|lane| lane.into_iter().skip(depth)).collect()
    }
}

impl Model {
    /// Expedites a queued entry, if it may go first. Returns its ordering key and its priority in any case.
    pub(crate) fn expedite(&mut self, name: Name, id: Id) -> (Option<String>, u8) {
        let group = self.groups.get_mut(name).unwrap();
        let (flow, key) = (&group.flow, group.flow.key_of[&id].clone());
        let placed = (key.clone(), flow.level_of[&id]);
        let is_free = key.is_none()
            || flow.of(&key, &flow.queued)[0] == id
                && group.has_room(&key)
                && !flow.is_paused(&key)
                && !flow.is_throttled(&key);
        let has_room =
            |policy: &Policy| policy.max_pending == 0 || (group.pending.len() as u64) < policy.max_pending;
        if is_free && group.policy.as_ref().is_some_and(has_room) {
            group.flow.queued.retain(|other| *other != id);
            group.release(id, 0, "nack", 0);
        }
        placed
    }

    pub(crate) fn defer(&mut self, name: Name, ids: &[Id]) {
        let group = self.groups.get_mut(name).unwrap();
        group.flow.queued.retain(|id| !ids.contains(id));
        group.index(&self.entries, self.now);
        group.flow.queued.extend(ids);
        group.index(&self.entries, self.now);
    }
}
