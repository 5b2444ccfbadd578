//! Reads the data directory of a stopped node.

use crate::recover::replay::has_intact_blocks;
use crate::recover::swap::wal_dir;
use std::any::Any;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use weir_cluster::error::data_dir_error;
use weir_cluster::identity::{DataDir, Phase, Stored};
use weir_cluster::ids::META;
use weir_cluster::local::Fence;
use weir_cluster::map::{ClusterMap, MetaMachine, decode_map};
use weir_cluster::{Error, ShardId};
use weir_env::Env;
use weir_raft::StateMachine;
use weir_raft::offline::Replica;
use weir_store::{GroupId, LogPosition, Owner, SnapshotStore, WalReader};

/// The usable contents of one directory.
pub(crate) struct Source {
    /// The path, for messages.
    pub(crate) dir: String,
    pub(crate) stored: Stored,
    /// The end of the meta log, and the map after all of its entries.
    pub(crate) logged_map: Option<(LogPosition, ClusterMap)>,
    /// A committed map. It may be ahead of the log, because nodes also get maps by gossip.
    pub(crate) cached_map: Option<ClusterMap>,
    pub(crate) shards: BTreeMap<ShardId, ShardCopy>,
    pub(crate) warnings: Vec<String>,
}

pub(crate) struct ShardCopy {
    pub(crate) replica: Replica,
    /// Whether it is the intact replica of a voter.
    pub(crate) complete: bool,
    /// Whether its block files hold all of its stream entries.
    pub(crate) has_intact_blocks: bool,
}

/// Locks the directory of a member and reads its identity.
pub(crate) fn claim(env: &Env, dir: &Path) -> Result<(Box<dyn Any + Send>, Stored), Error> {
    let no_member = || {
        Error::Refused(format!(
            "{} is not the data directory of a cluster member: check --dir",
            dir.display()
        ))
    };
    // Check that the directory exists first, because claiming would create it.
    let names = env.disk.read_dir(dir).map_err(|error| match error.kind() {
        std::io::ErrorKind::NotFound => no_member(),
        _ => data_dir_error(dir, "cannot be read", &error),
    })?;
    if !names.iter().any(|name| name == "node.json") {
        return Err(no_member());
    }
    let claimed = DataDir::claim(env, dir)?;
    let stored = claimed.load().map_err(|error| match error {
        Error::Damaged(_) => Error::Refused(format!(
            "{} has a damaged node.json, so its data cannot be identified: use the directories of other nodes",
            dir.display()
        )),
        other => other,
    })?;
    let stored = stored.filter(|stored| stored.identity.phase == Phase::Member);
    Ok((Box::new(claimed), stored.ok_or_else(no_member)?))
}

impl Source {
    /// Reads a directory. Damage is recorded as a warning. Other errors are returned, because the data may be
    /// intact.
    pub(crate) async fn read(env: &Env, dir: &Path, stored: Stored) -> Result<Source, Error> {
        let Stored { identity, local } = stored.clone();
        let cached_map = env.disk.read(&dir.join("map")).ok().and_then(|bytes| decode_map(&bytes).ok());
        let mut source = Source {
            dir: dir.display().to_string(),
            stored,
            logged_map: None,
            cached_map: cached_map.filter(|map| map.cluster_id == identity.cluster_id()),
            shards: BTreeMap::new(),
            warnings: Vec::new(),
        };
        if let Some(fence) = &local.fenced {
            let reason = match fence {
                Fence::Removed => "its node was removed or replaced".to_owned(),
                Fence::RolledBack(evidence) => format!("it went back in time ({evidence})"),
            };
            source
                .warnings
                .push(format!("{} is fenced because {reason}: its data is out of date", source.dir));
        }
        let cluster = identity.cluster_id().to_owned();
        let owner = Owner { name: identity.name.clone(), node: identity.id.clone(), cluster };
        let wal =
            source.unless_damaged(WalReader::open(env, &wal_dir(&*env.disk, dir), &owner))?.map(Arc::new);
        let open = |group: GroupId, log: GroupId| {
            let snapshots = SnapshotStore::inspect(env, &dir.join("groups").join(group.to_string()));
            Replica::open(snapshots, wal.clone().map(|wal| (wal, log)))
        };
        if let Some(meta) = source.unless_damaged(open(META, META).await)? {
            source.logged_map = meta.last.zip(replay_map(&meta, dir).await?);
        }
        // Until the node has stored a list of its replicas, it may have any of the first shards.
        let founded = identity.founding.as_ref().filter(|_| local.version.is_none());
        let unlisted = (0..founded.map_or(0, |founding| founding.shards)).map(ShardId);
        let listed = local.replicas.iter().map(|(shard, replica)| {
            (ShardId(*shard), GroupId(replica.log), replica.floor.map(LogPosition::from))
        });
        let held: Vec<_> = listed.chain(unlisted.map(|shard| (shard, shard.group(), None))).collect();
        for (shard, log, floor) in held {
            let Some(replica) = source.unless_damaged(open(shard.group(), log).await)? else { continue };
            // Entry 0 is only the initial membership.
            if replica.last.is_some_and(|last| last.index > 0) {
                // A learner whose log is still below its floor may have replayed an old membership in which
                // this node was a voter, so it does not count as a voter.
                let voter = replica.voters.contains(&identity.number()) && replica.last >= floor;
                let has_intact_blocks = has_intact_blocks(shard, &replica).await?;
                if !has_intact_blocks {
                    source.warnings.push(format!(
                        "{} has damaged block files of shard {}: that copy is used only if there is no other",
                        source.dir, shard.0
                    ));
                }
                let complete = voter && wal.is_some() && local.fenced.is_none() && has_intact_blocks;
                source.shards.insert(shard, ShardCopy { replica, complete, has_intact_blocks });
            }
        }
        Ok(source)
    }

    /// The maps in this directory, the one from the log first.
    pub(crate) fn maps(&self) -> impl Iterator<Item = &ClusterMap> {
        self.logged_map.iter().map(|(_, map)| map).chain(&self.cached_map)
    }

    fn unless_damaged<T>(&mut self, result: Result<T, weir_store::Error>) -> Result<Option<T>, Error> {
        use weir_store::Error::{Corrupt, Missing, SnapshotMissing};
        // Use a new message, because the errors' own messages advise running `weir recover`, which is already
        // running.
        let (path, what) = match result {
            Ok(value) => return Ok(Some(value)),
            Err(Corrupt { file, what, .. }) => (file, what),
            Err(Missing { dir }) => (dir, "the WAL is missing".to_owned()),
            Err(SnapshotMissing { dir, .. }) => (dir, "the snapshot is missing".to_owned()),
            Err(other) => return Err(other.into()),
        };
        self.warnings.push(format!("{} is damaged and cannot be used: {what}", path.display()));
        Ok(None)
    }
}

async fn replay_map(meta: &Replica, dir: &Path) -> Result<Option<ClusterMap>, Error> {
    let (sender, map) = tokio::sync::watch::channel(Arc::default());
    let (snapshot, tail) = meta.contents().await?;
    let mut machine = MetaMachine::new(sender);
    if let Some((snapshot, at)) = snapshot.zip(meta.last) {
        let mut sink = machine.begin_restore();
        let restored = sink.chunk(&snapshot).and_then(|()| machine.finish_restore(sink, at));
        restored.map_err(|error| Error::Refused(format!("{}: {error}", dir.display())))?;
    }
    machine.apply(tail);
    let map = ClusterMap::clone(&map.borrow());
    Ok((map.epoch > 0).then_some(map))
}
