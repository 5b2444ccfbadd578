//! Starts, stops and deletes this node's replicas as the cluster map changes.

use super::starter::Starter;
use super::tasks::{Failure, Stop};
use super::{watch, wiring};
use crate::control::files;
use crate::node::Node;
use crate::planted;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::sync::watch::Receiver;
use weir_cluster::error::data_dir_error;
use weir_cluster::ids::META;
use weir_cluster::level::Feature;
use weir_cluster::local::Replica;
use weir_cluster::map::ClusterMap;
use weir_cluster::{Error, ShardId};
use weir_env::mark;
use weir_env::time::sleep;
use weir_membership::manifest;
use weir_raft::Registry;
use weir_shard::ShardHandle;
use weir_store::GroupId;

/// The pause after `node.json` could not be written.
const RETRY: Duration = Duration::from_secs(1);

pub(super) struct Replicas {
    node: Arc<Node>,
    starter: Arc<Starter>,
    registry: Registry,
    stop: Arc<Stop>,
    /// The running replicas by shard number. Dropping a sender stops the tasks that watch the replica.
    running: BTreeMap<u32, oneshot::Sender<()>>,
    /// The last membership version that was followed completely.
    version: Option<u64>,
}

impl Replicas {
    pub(super) fn new(node: Arc<Node>, starter: Arc<Starter>, registry: Registry, stop: Arc<Stop>) -> Self {
        Replicas { node, starter, registry, stop, running: BTreeMap::new(), version: None }
    }

    pub(super) async fn run(mut self, mut maps: Receiver<Arc<ClusterMap>>) {
        loop {
            let changed = maps.wait_for(|map| Some(map.membership.version) > self.version);
            let Ok(map) = changed.await.map(|map| map.clone()) else { return };
            // A replaced node keeps its data: the operator decides what to do with it.
            if map.is_removed(self.node.number()) || self.is_stopping() {
                return;
            }
            if self.has_lost_files() {
                return;
            }
            match self.follow(&map).await {
                // The files may have gone just now.
                Err(_) if self.is_about_to_lose_files().await => return,
                Err(error) if !self.is_stopping() => {
                    return self.stop.fail(Failure::Replicas(Arc::new(error)));
                }
                _ if self.version < Some(map.membership.version) => sleep(RETRY).await,
                _ => {}
            }
        }
    }

    /// Starts and deletes replicas to match `map`. If the new list of replicas cannot be stored, the previous one stays
    /// in effect.
    pub(super) async fn follow(&mut self, map: &ClusterMap) -> Result<(), Error> {
        let (dir, me) = (self.node.dir.clone(), self.node.number());
        let mut stored = Ok(());
        if map.level().has(Feature::Membership) {
            // A crash may have left files of a deleted replica, which a new one must not find.
            self.delete_unlisted().await?;
            stored = dir.update(|stored| {
                stored.identity.set_level(map.level().max(stored.identity.level()));
                manifest::follow(&mut stored.local, map, me);
            });
        }
        match stored {
            Ok(()) => self.version = Some(map.membership.version),
            Err(error) => tracing::warn!(%error, "cannot store the list of replicas; retrying"),
        }
        let mut local = dir.read(|stored| stored.local.clone());
        if local.version.is_none() {
            manifest::follow(&mut local, map, me);
        }
        let leaving: Vec<u32> =
            self.running.keys().copied().filter(|id| !local.replicas.contains_key(id)).collect();
        for id in leaving {
            self.running.remove(&id);
            self.registry.remove(ShardId(id).group());
            if let Some(shard) = self.node.shards.remove(ShardId(id)) {
                mark!("replica is deleted");
                tracing::info!(shard = id, "deleting a replica that has moved, or whose shard was removed");
                shard.stop().await;
            }
        }
        self.node.metrics.retain_shards(|id| map.shard(id).is_some());
        self.delete_unlisted().await?;
        self.start_missing(map, &local.replicas).await
    }

    async fn start_missing(
        &mut self,
        map: &ClusterMap,
        listed: &BTreeMap<u32, Replica>,
    ) -> Result<(), Error> {
        let missing = map.shards.iter().filter(|shard| !self.running.contains_key(&shard.id.0));
        let missing: Vec<_> =
            missing.filter_map(|shard| Some((shard.clone(), *listed.get(&shard.id.0)?))).collect();
        let Node { stamp_clock, metrics, .. } = &*self.node;
        // A replica can lead before it is attached to the map. It must not expire keys by an unadjusted wall clock.
        stamp_clock.start_at(map.pairing.clock_start);
        let mut result = Ok(());
        for started in self
            .starter
            .shards(&self.stop, &missing, &map.settings, stamp_clock, metrics, self.node.shards.cache())
            .await
        {
            match started {
                Ok(shard) if self.is_stopping() => shard.group().shutdown().await,
                Ok(shard) => self.serve(map, shard),
                Err(error) => result = result.and(Err(error)),
            }
        }
        result
    }

    fn serve(&mut self, map: &ClusterMap, shard: ShardHandle) {
        let (group, id) = (shard.group().clone(), shard.id().group());
        shard.attach(wiring::shard_services(&self.node, shard.id()));
        let (topology, rate) = (self.node.topology.clone(), self.node.settings.replica_move_rate.clone());
        group.limit_copies(move |to| {
            let map = topology.map();
            let is_new = map.moving(id).is_some() && !map.voters(id).contains(&to);
            if is_new { rate.get().unsigned_abs() } else { 0 }
        });
        // A replica that joins the group later waits for its leader. Initializing that replica would create a rival
        // group.
        let has_first_members = map.moving(id).is_none() && !map.membership.floors.contains_key(&id.0);
        if has_first_members {
            self.starter.initialize(&self.stop, &group, &map.voters(id));
        } else if planted::initializes_rival_group() {
            self.starter.initialize(&self.stop, &group, &[self.node.number()]);
        }
        self.registry.insert(group.clone());
        self.node.shards.insert(shard.clone());
        let (running, deleted) = oneshot::channel();
        self.running.insert(shard.id().0, running);
        let failure = watch::group(self.stop.clone(), group, "a shard");
        let leadership = watch::leadership(self.node.clone(), shard);
        self.stop.run(&self.node.env, "replica", async move {
            tokio::select! {
                biased;
                _ = deleted => {}
                _ = futures_util::future::join(failure, leadership) => {}
            }
        });
    }

    /// Deletes the logs and snapshots that `node.json` does not list.
    async fn delete_unlisted(&self) -> Result<(), Error> {
        let Node { dir, wal, env, .. } = &*self.node;
        let Some(listed) = dir.read(|stored| stored.local.version.map(|_| stored.local.replicas.clone()))
        else {
            return Ok(());
        };
        for log in wal.groups() {
            if log != META && !listed.values().any(|replica| replica.log == log.0) {
                wal.remove_group(log).await?;
            }
        }
        let groups = dir.path().join("groups");
        let delete = || {
            for name in env.disk.read_dir(&groups)? {
                let shard = name.parse().ok().and_then(|group| ShardId::of(GroupId(group)));
                if shard.is_some_and(|shard| !listed.contains_key(&shard.0)) {
                    env.disk.remove_dir_all(&groups.join(name))?;
                }
            }
            env.disk.sync_dir(&groups)
        };
        weir_env::in_place(delete).map_err(|error| data_dir_error(&groups, "cannot be cleaned up", &error))
    }

    /// Such a node keeps the replicas that it has, and takes no new ones. They may be the last copies.
    fn has_lost_files(&self) -> bool {
        !self.node.meta.has_files(self.node.number())
    }

    async fn is_about_to_lose_files(&self) -> bool {
        if !self.is_stopping() {
            sleep(files::NOTICED_WITHIN).await;
        }
        self.has_lost_files()
    }

    fn is_stopping(&self) -> bool {
        *self.stop.closing.borrow() || self.stop.ended.borrow().is_some()
    }
}
