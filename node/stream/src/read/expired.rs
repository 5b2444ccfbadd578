//! Hides expired keys from the reads of a read-only shard, which may not delete them.

use crate::command::Query;
use crate::machine::Machine;
use crate::values::{Collection, Hash};

impl Machine {
    /// A clone without the keys of `query`, and their hash fields, that have expired by `now_ms`. `None` if the shard
    /// takes writes, or there are none. Commands that name no keys skip expired ones themselves.
    pub(super) fn without_expired(&self, now_ms: u64, query: &Query) -> Option<Machine> {
        // EXEC compares the versions of WATCH with the stored ones.
        if !self.is_read_only() || matches!(query.inner(), Query::Versions { .. }) {
            return None;
        }
        let (database, mut clone) = (self.database_of(query), None);
        let keys = self.keyspace.database(database)?;
        for (key, item) in query.keys().filter_map(|key| Some((key, keys.get(key)?))) {
            let has_expired_fields =
                item.stream().is_none() && item.next_end_ms().is_some_and(|end| end <= now_ms);
            if item.is_due(now_ms) || has_expired_fields {
                let state: &mut Machine = clone.get_or_insert_with(|| self.clone());
                state.keyspace.change(database, |keys| match item.is_due(now_ms) {
                    true => drop(keys.remove(key)),
                    false => drop(keys.change_collection(key, |hash: &mut Hash| hash.remove_due(now_ms))),
                });
            }
        }
        clone
    }
}
