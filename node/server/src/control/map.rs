//! Creates the first cluster map, applies each new version to this node, and caches it on disk.

use bytes::Bytes;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::watch;
use weir_cluster::error::data_dir_error;
use weir_cluster::identity::draw_hex;
use weir_cluster::level::Feature;
use weir_cluster::map::{ClusterMap, MetaCommand, encode_map};
use weir_env::Env;
use weir_raft::{Group, Nonce};

/// Proposes the first cluster map whenever this initial member becomes the meta leader, until a map exists.
pub(crate) async fn create(
    env: Env,
    meta: Group,
    maps: watch::Receiver<Arc<ClusterMap>>,
    mut first: ClusterMap,
) {
    let (mut status, mut proposed_in_term) = (meta.status(), 0);
    while maps.borrow().epoch == 0 {
        let now = status.borrow_and_update().clone();
        if now.ready && proposed_in_term != now.term {
            proposed_in_term = now.term;
            first.shards.iter_mut().for_each(|shard| shard.hex = draw_hex(&*env.rng));
            let command = match first.level().has(Feature::Membership) {
                true => MetaCommand::Create(encode_map(&first)),
                false => MetaCommand::Bootstrap(first.clone()),
            };
            // If this fails, another node leads now and proposes its own.
            let _ = meta.propose(Nonce(env.rng.u64()), Bytes::from(command.encode())).await;
        }
        if status.changed().await.is_err() {
            return;
        }
    }
}

pub(crate) fn map_path(dir: &Path) -> PathBuf {
    dir.join("map")
}

/// Calls `apply` with each new map, and keeps a copy on disk.
pub(crate) async fn follow(
    env: Env,
    mut maps: watch::Receiver<Arc<ClusterMap>>,
    dir: PathBuf,
    mut apply: impl FnMut(&Arc<ClusterMap>),
) {
    let save = save_map(env, maps.clone(), map_path(&dir));
    let follow = async {
        while maps.changed().await.is_ok() {
            let map = maps.borrow_and_update().clone();
            apply(&map);
        }
    };
    tokio::join!(follow, save);
}

/// Writes one version at a time, because all writes use the same temporary file. Skips superseded versions.
async fn save_map(env: Env, mut map: watch::Receiver<Arc<ClusterMap>>, path: PathBuf) {
    loop {
        let now = map.borrow_and_update().clone();
        let (disk, copy) = (env.disk.clone(), path.clone());
        let write = move || {
            if let Err(e) = disk.write_atomic(&copy, &encode_map(&now)) {
                // This is not fatal: the file is only a cache, and the meta group has the map.
                tracing::warn!("{}", data_dir_error(&copy, "cannot be written", &e));
            }
        };
        let _ = env.spawn.compute("map copy", write).await;
        if map.changed().await.is_err() {
            return;
        }
    }
}
