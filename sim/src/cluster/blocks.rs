//! Observes the replicas' block files.

use std::hash::{DefaultHasher, Hasher};

use weir_checker::check::Violation;
use weir_stream::Snapshot;

use super::Cluster;
use crate::invariants::{
    Evidence,
    block_files_are_intact::{NAME, check, check_repaired},
    equal_state_at_equal_index::{self, States},
};

/// The hash of a snapshot's bytes. `None` if a block is unreadable.
pub(super) fn hash_of(mut snapshot: Snapshot) -> Option<u64> {
    let (mut hasher, mut chunk, mut more) = (DefaultHasher::new(), Vec::new(), true);
    while more {
        chunk.clear();
        more = snapshot.next_chunk(64 << 10, &mut chunk);
        hasher.write(&chunk);
    }
    snapshot.check().ok().map(|()| hasher.finish())
}

impl Cluster {
    pub(super) fn watch_block_files(&self) -> Result<(), Evidence> {
        for index in 0..self.machines.len() {
            let Some(node) = self.node(index) else { continue };
            let (name, injected) = (&self.world.nodes[index].name, self.machines[index].blocks_damaged.get());
            for replica in node.shards.all() {
                check(name, replica.id().0, replica.block_stats().damaged_total, injected)?;
            }
        }
        Ok(())
    }

    /// Whether a running node has found a damaged block file, and has not repaired it yet.
    pub(crate) fn has_damaged_files(&self) -> bool {
        let mut replicas = self.running().flat_map(|node| node.shards.all());
        self.machines.iter().any(|machine| machine.blocks_damaged.get())
            && replicas.any(|replica| replica.block_stats().damaged_files > 0)
    }

    /// The number of block files on all running nodes.
    pub(crate) fn block_files(&self) -> u64 {
        self.running().flat_map(|node| node.shards.all()).map(|replica| replica.block_stats().files).sum()
    }

    /// Reads every cold block, and compares the replicas that have the same applied index. The inner error reports
    /// damage that may still be repaired, and the outer error a violation that is final.
    pub(crate) fn audit_block_files(&self) -> Result<Result<(), Violation>, Violation> {
        let mut replicas = Vec::new();
        for index in 0..self.machines.len() {
            let all = self.node(index).map(|node| node.shards.all()).unwrap_or_default();
            replicas.extend(all.into_iter().map(|replica| (&self.world.nodes[index].name, replica)));
        }
        if replicas.iter().all(|(_, replica)| replica.block_stats().files == 0) {
            return Ok(Ok(()));
        }
        let (mut states, mut totals) = (States::default(), [0; 4]);
        for (name, replica) in replicas {
            let (shard, hash) = (replica.id().0, hash_of(replica.machine(|machine| machine.snapshot())));
            self.watch_block_files().map_err(|text| self.violation(NAME, text))?;
            let stats = replica.block_stats();
            if let Err(text) = check_repaired(name, shard, stats.damaged_files, hash.is_some()) {
                return Ok(Err(self.violation(NAME, text)));
            }
            states
                .saw(shard, replica.applied(), hash.unwrap_or_default(), name)
                .map_err(|text| self.violation(equal_state_at_equal_index::NAME, text))?;
            let counts = [stats.files, stats.file_bytes, stats.compacted_bytes, stats.recovered_blocks];
            totals.iter_mut().zip(counts).for_each(|(total, count)| *total += count);
        }
        let [files, bytes, compacted, recovered] = totals;
        let since =
            format!("{compacted} bytes compacted and {recovered} blocks recovered since the last starts");
        self.world
            .trace
            .line("world", format_args!("{files} block files of {bytes} bytes are intact, {since}"));
        Ok(Ok(()))
    }
}
