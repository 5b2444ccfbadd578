//! Deferred entries that return to the index at once. They are placed anew, so a key that had no others loses its turn.

use super::flow::Flow;
use super::{Id, Model, Name};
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
    pub(crate) fn defer(&mut self, name: Name, ids: &[Id]) {
        let group = self.groups.get_mut(name).unwrap();
        group.flow.queued.retain(|id| !ids.contains(id));
        group.index(&self.entries, self.now);
        group.flow.queued.extend(ids);
        group.index(&self.entries, self.now);
    }
}
