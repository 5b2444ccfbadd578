//! Finds a node's groups by number.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::RwLock;
use weir_store::GroupId;

use crate::Group;

/// The groups of this node; they may register and leave at any time.
#[derive(Clone, Default)]
pub struct Registry(Arc<RwLock<BTreeMap<u32, Group>>>);

impl Registry {
    /// Creates an empty registry.
    pub fn new() -> Self {
        Self::default()
    }

    /// Makes the group reachable by peers.
    pub fn insert(&self, group: Group) {
        self.0.write().insert(group.id().0, group);
    }

    /// Makes the group unreachable by peers.
    pub fn remove(&self, id: GroupId) -> Option<Group> {
        self.0.write().remove(&id.0)
    }

    /// The group, if it has registered.
    pub fn get(&self, id: GroupId) -> Option<Group> {
        self.0.read().get(&id.0).cloned()
    }

    /// All groups, in order of their number.
    pub fn all(&self) -> Vec<Group> {
        self.0.read().values().cloned().collect()
    }
}
