//! Writes the data directory of the new cluster.

use crate::recover::ownership;
use crate::recover::plan::Plan;
use crate::recover::swap::Swap;
use weir_cluster::Error;
use weir_cluster::error::data_dir_error;
use weir_cluster::identity::{DIR_FORMAT, DataDir, Founding, Identity, Phase, Stored, draw_hex};
use weir_cluster::ids::META;
use weir_cluster::key::Key;
use weir_cluster::level::Level;
use weir_cluster::local::{Contact, Local};
use weir_cluster::map::membership::{Floor, Membership, NodeState};
use weir_cluster::map::pairing::Pairing;
use weir_cluster::map::{ClusterMap, NodeEntry, encode_map};
use weir_env::Env;
use weir_raft::NodeId;
use weir_raft::offline::SoleVoter;
use weir_store::{GroupId, LogPosition, Owner, SnapshotStore, Wal, WalOptions};

/// The survivor's number in the new cluster.
const ME: NodeId = 1;
/// The position of the snapshot that starts the new meta group.
const META_START: LogPosition = LogPosition { term: 1, index: 1 };
/// The segment size of the new WAL. It is small because the old WAL and its spare files still use disk space.
const SEGMENT_BYTES: u64 = 8 << 20;

/// Writes all files to the staging directories; durable on return.
pub(crate) async fn write(
    env: &Env,
    swap: &Swap,
    plan: Plan,
    copied: &(dyn Fn(u64) + Sync),
) -> Result<(), Error> {
    let mut secret_key = Key([0; 32]);
    env.rng.fill(&mut secret_key.0);
    let mut node = NodeEntry { number: ME, id: draw_hex(&*env.rng), ..plan.node.clone() };
    node.details.state = NodeState::Active;
    node.details.key = Some(Key(weir_auth::public_key(&secret_key.0)));
    let map = new_map(&plan, node);

    DataDir::claim(env, &swap.staging())?.create(new_identity(&plan, &map, secret_key))?;
    let cache = swap.staging().join("map");
    env.disk
        .write_atomic(&cache, &encode_map(&map))
        .map_err(|e| data_dir_error(&cache, "cannot be written", &e))?;
    write_groups(env, swap, &plan, &map, copied).await.map_err(|error| match error.is_full() {
        true => Error::Disk(format!(
            "the disk is full: recovery keeps the old files, and needs more than {} MiB for the new ones. Nothing \
             was changed; enlarge the volume, or copy the directory to a larger one and recover it there",
            plan.shards.values().map(|replica| replica.bytes).sum::<u64>().div_ceil(1 << 20)
        )),
        false => error.into(),
    })
}

async fn write_groups(
    env: &Env,
    swap: &Swap,
    plan: &Plan,
    map: &ClusterMap,
    copied: &(dyn Fn(u64) + Sync),
) -> Result<(), weir_store::Error> {
    let node = &map.nodes[0];
    let options = WalOptions {
        segment_bytes: SEGMENT_BYTES,
        cache_bytes: 0,
        prefill: false,
        reserve_bytes: 0,
        owner: Owner { name: node.name.clone(), node: node.id.clone(), cluster: map.cluster_id.clone() },
        ..WalOptions::default()
    };
    let wal = &Wal::open(env, &swap.wal_staging(), options).await?;
    let voter = |group: GroupId| async move {
        let dir = swap.staging().join("groups").join(group.to_string());
        SnapshotStore::open(env, &dir).await.map(|snapshots| SoleVoter {
            me: ME,
            address: node.peer_addr(),
            log: wal.group(group),
            snapshots,
            snapshot_id: env.rng.u64(),
        })
    };
    let written = async {
        for (shard, replica) in &plan.shards {
            let voter = voter(shard.group()).await?;
            match plan.states.get(shard).zip(replica.last) {
                Some((state, last)) => {
                    let files = voter.copy_blocks(replica, copied)?;
                    voter.create(last, ownership::encode(state), files).await?;
                    copied(replica.bytes - replica.block_bytes());
                }
                None => voter.copy(replica, copied).await?,
            }
        }
        voter(META).await?.create(META_START, [encode_map(map).into()], Vec::new()).await
    };
    // A clean close also keeps the first start from suspecting a power loss.
    written.await.and(wal.close().await)
}

/// The old map with `node` as its only member. A lost shard gets no floor, so the node initializes it.
fn new_map(plan: &Plan, node: NodeEntry) -> ClusterMap {
    let ends = plan.shards.iter().filter_map(|(shard, replica)| Some((shard.group(), replica.last?)));
    let floor = |(group, at): (GroupId, LogPosition)| (group.0, Floor { term: at.term, index: at.index });
    let mut map = ClusterMap {
        epoch: plan.map.epoch + 1,
        cluster_id: plan.cluster_id.clone(),
        nodes: vec![node],
        tls_ports: plan.map.tls_ports.get(&plan.node.number).map(|port| (ME, *port)).into_iter().collect(),
        membership: Membership {
            level: Level::NEWEST,
            last_number: ME,
            replication: 1,
            meta_voters: vec![ME],
            floors: ends.chain([(META, META_START)]).map(floor).collect(),
            ..Membership::default()
        },
        // The recovered cluster is in no pair, and its shards reset their standby roles too. Only the clock
        // start is kept.
        pairing: Pairing { clock_start: plan.clock_start, ..Pairing::default() }.into(),
        ..plan.map.clone()
    };
    map.shards.iter_mut().for_each(|shard| shard.replicas = vec![ME]);
    map
}

fn new_identity(plan: &Plan, map: &ClusterMap, secret_key: Key) -> Stored {
    let mut identity = Identity {
        format: DIR_FORMAT,
        name: map.nodes[0].name.clone(),
        id: map.nodes[0].id.clone(),
        cluster_id_drawn: map.cluster_id.clone(),
        phase: Phase::Member,
        founding: Some(Founding {
            cluster_id: map.cluster_id.clone(),
            level: map.level(),
            nodes: Vec::new(),
            shards: map.shards.len() as u32,
            replicas: 1,
            durability: map.settings.durability,
            stream_node_max_entries: map.settings.stream_node_max_entries,
            stream_node_max_bytes: map.settings.stream_node_max_bytes,
        }),
        assigned: Some(ME),
        origin: plan.origin.clone(),
    };
    identity.set_level(map.level());
    let local = Local { secret_key: Some(secret_key), contacts: Contact::all(map), ..Local::default() };
    Stored { identity, local }
}
