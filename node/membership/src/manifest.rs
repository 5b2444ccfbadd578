//! Decides which replicas a data directory holds.
//!
//! The list is stored before a replica is created or deleted, with the membership version that it follows. A leader
//! adds a learner only after the node has stored that version, so an older map can never delete a replica that counts.

use weir_cluster::local::{Contact, Local, Replica};
use weir_cluster::map::ClusterMap;
use weir_raft::NodeId;

/// WAL groups from here on belong to replicas that arrived after the node's first start.
const LATER_LOGS: u32 = 1 << 20;

/// Updates the replicas and contacts in `local` to match `map`. Ignores a map that is not newer.
pub fn follow(local: &mut Local, map: &ClusterMap, me: NodeId) {
    let version = map.membership.version;
    if local.version >= Some(version) {
        return;
    }
    let mut before = std::mem::take(&mut local.replicas);
    for shard in map.shards.iter().map(|shard| shard.id).filter(|shard| map.holds(me, shard.group())) {
        let replica = before.remove(&shard.0).unwrap_or_else(|| {
            let mut log = shard.group().0;
            if local.version.is_some() {
                log = LATER_LOGS + local.logs_created;
                local.logs_created += 1;
            }
            Replica { log, floor: map.membership.floors.get(&shard.group().0).copied() }
        });
        local.replicas.insert(shard.0, replica);
    }
    (local.version, local.contacts) = (Some(version), Contact::all(map));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{cluster, settle};
    use weir_store::GroupId;

    #[test]
    fn a_returning_shard_gets_a_new_log_and_a_floor_and_survives_an_older_map() {
        let (mut map, mut local) = (cluster(&["", ""], 1, 1), Local::default());
        follow(&mut local, &map, 1);
        assert_eq!(local.replicas[&0], Replica { log: 1, floor: None });

        settle(&mut map, &[(GroupId(1), vec![2])].into());
        let gone = map.clone();
        follow(&mut local, &gone, 1);
        assert!(local.replicas.is_empty());

        settle(&mut map, &[(GroupId(1), vec![1])].into());
        follow(&mut local, &map, 1);
        follow(&mut local, &gone, 1);
        assert_eq!(local.replicas[&0], Replica { log: LATER_LOGS, floor: Some(map.membership.floors[&1]) });
    }
}
