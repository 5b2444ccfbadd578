//! Records every state of the shards' replicas, for [`States`].
//!
//! A round can come from a state that lasts less than a tick, so each replica has a task that its applied index wakes.
//! A node's tasks run in the order of their wake-ups, so that task runs before the replica applies more.
//!
//! It hashes only the keys that have changed, and does not use the digests with which the nodes verify themselves.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hasher},
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::{sync::watch, task::JoinSet, time::sleep};
use weir_cluster::ShardId;
use weir_server::node::Node;
use weir_stream::{
    Database, Key, Machine,
    cold::Unreadable,
    transfer::{Change, Fragment, Initial, Mode, Slice, encode},
};

use crate::{
    cluster::Cluster,
    invariants::{
        Evidence, evidence,
        standby_shows_source_states::{State, States},
    },
    world::disk::medium::lock,
};

/// A new replica takes longer than this to get slots and to start a feed.
const NEW_REPLICAS_EVERY: Duration = Duration::from_millis(10);
/// A string of this size is sent in pages.
const LARGE_STRING_BYTES: usize = 2048;

/// What the recorders of all nodes have found.
#[derive(Default)]
pub(crate) struct Recording {
    pub(crate) states: States,
    pub(crate) violation: Option<Evidence>,
    /// The kinds of state that a standby has served.
    pub(crate) copied: BTreeSet<&'static str>,
}

/// Adds the states of one cluster's replicas to the recording.
#[derive(Clone)]
pub(in crate::cluster) struct Recorder {
    side: usize,
    recording: Arc<Mutex<Recording>>,
}

/// The last state of a replica, and a hash of each of its keys.
#[derive(Default)]
struct Replica {
    keys: Slice,
    digests: BTreeMap<(Database, Key), u64>,
}

impl Cluster {
    /// Call it before the first step.
    pub(crate) fn record_states(&self) -> Arc<Mutex<Recording>> {
        let recording = Arc::<Mutex<Recording>>::default();
        for side in [0, 1] {
            for machine in &self.machines[self.side(side)] {
                machine.recorder.replace(Some(Recorder { side, recording: recording.clone() }));
            }
        }
        recording
    }
}

impl Recorder {
    /// Records the node's replicas until the result is dropped.
    pub(in crate::cluster) fn start(self, node: &Arc<Node>) -> JoinSet<()> {
        let mut task = JoinSet::new();
        task.spawn(self.record_all(node.clone()));
        task
    }

    async fn record_all(self, node: Arc<Node>) {
        let (mut known, mut tasks) = (BTreeSet::new(), JoinSet::new());
        loop {
            for shard in node.shards.all().into_iter().filter(|shard| known.insert(shard.id())) {
                tasks.spawn(self.clone().record(
                    node.clone(),
                    shard.id(),
                    shard.group().applied().subscribe(),
                ));
            }
            sleep(NEW_REPLICAS_EVERY).await;
        }
    }

    /// It keeps no handle of the replica, which the node may want to delete.
    async fn record(self, node: Arc<Node>, id: ShardId, mut applied: watch::Receiver<u64>) {
        let mut replica = Replica::default();
        applied.mark_changed();
        while applied.changed().await.is_ok()
            && let Some(shard) = node.shards.get(id)
        {
            let (machine, mut recording) = (shard.machine(Machine::clone), lock(&self.recording));
            let checked = match replica.advance(shard.applied(), &machine, &mut recording.copied) {
                Ok(state) => recording.states.saw(self.side, id.0, state),
                Err(error) => Err(evidence!("shard {} of cluster {} {error}", id.0, self.side)),
            };
            recording.violation = recording.violation.take().or_else(|| checked.err());
        }
    }
}

impl Replica {
    fn advance(
        &mut self,
        applied: u64,
        machine: &Machine,
        copied: &mut BTreeSet<&'static str>,
    ) -> Result<State, Unreadable> {
        let older = std::mem::replace(&mut self.keys, machine.served());
        for changed in self.keys.changes_since(&older, usize::MAX).next().transpose()?.unwrap_or_default() {
            let name = (changed.database(), changed.key);
            let Some(key) = machine.in_database(name.0).slice_of_key(&name.1) else {
                self.digests.remove(&name);
                continue;
            };
            let fragments = key.chunks(usize::MAX).next().transpose()?.unwrap_or_default();
            let changes: Vec<Change> = fragments.into_iter().flat_map(|fragment| fragment.changes).collect();
            if machine.role().mode == Mode::Following {
                copied.extend(changes.iter().filter_map(kind_of));
            }
            let digest = digest_of(&name.1, changes);
            self.digests.insert(name, digest);
        }
        let mut digests = BTreeMap::new();
        for ((database, key), digest) in &self.digests {
            let sum: &mut u64 = digests.entry(database.slot_of(key)).or_default();
            *sum = sum.wrapping_add(*digest);
        }
        Ok(State {
            applied,
            role: machine.role(),
            owned: machine.owned_slots(),
            stamp_ms: machine.last_stamp_ms(),
            version: machine.last_version(),
            arrivals: machine.arrivals().to_vec(),
            digests,
        })
    }
}

/// A sum of hashes, so that the order of the parts does not matter.
fn digest_of(key: &Key, changes: Vec<Change>) -> u64 {
    let hash = |part| {
        let mut hasher = DefaultHasher::new();
        hasher.write(&encode(&[Fragment { key: key.clone(), changes: vec![part] }]));
        hasher.finish()
    };
    changes.into_iter().flat_map(parts_of).map(hash).fold(0, u64::wrapping_add)
}

fn kind_of(change: &Change) -> Option<&'static str> {
    Some(match change {
        Change::Create(_, Initial::String(string)) if string.len() >= LARGE_STRING_BYTES => "large strings",
        Change::Create(_, Initial::List) => "lists",
        Change::Fields(fields) if fields.iter().any(|field| field.deadline_ms.is_some()) => "field TTLs",
        Change::Members(_) => "sets",
        Change::Scores(_) => "sorted sets",
        Change::Remember { .. } => "IDMP records",
        Change::Pending { .. } => "pending entries",
        Change::Database(_) => "numbered databases",
        Change::Policy { .. } => "policies",
        Change::Timers(_) => "timers",
        Change::Series(_) => "series",
        Change::Flow { .. } => "ordering keys",
        Change::Jobs { .. } => "receipts",
        Change::Records(rows) if rows.iter().any(|row| row.number > 0) => "job records",
        Change::DetailBlock(_) => "stored job details",
        Change::Finished(_) => "finished ranges",
        _ => return None,
    })
}

/// Splits a change into parts that can be compared. The order in which a sorted set is sent depends on its history.
pub(super) fn parts_of(change: Change) -> Vec<Change> {
    match change {
        Change::Scores(scores) => scores.into_iter().map(|score| Change::Scores(vec![score])).collect(),
        other => vec![other],
    }
}
