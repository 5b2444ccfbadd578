//! Holds this node's checkpoints and hashes them, one at a time.

use parking_lot::Mutex;
use siphasher::sip::SipHasher13;
use std::collections::BTreeMap;
use std::hash::Hasher as _;
use weir_cluster::ShardId;
use weir_env::Env;
use weir_env::time::{Duration, Instant, sleep, timeout};
use weir_shard::{Checkpoint, ShardHandle};

/// How long a replica may take to apply a marker.
const MARKER_TIMEOUT: Duration = Duration::from_secs(10);
/// A checkpoint is dropped if its leader does not ask for the checksum within this time.
const CHECKPOINT_LIFETIME: Duration = Duration::from_secs(30);
const SLICE_BYTES: usize = 1 << 20;
/// The pause after a slice, as a multiple of its duration: hashing uses at most a quarter of one core.
const PAUSE_FACTOR: u32 = 3;

pub(super) struct Hasher {
    env: Env,
    prepared: Mutex<BTreeMap<ShardId, (Checkpoint, Instant)>>,
    turn: tokio::sync::Mutex<()>,
}

impl Hasher {
    pub(super) fn new(env: Env) -> Self {
        Hasher { env, prepared: Mutex::default(), turn: tokio::sync::Mutex::default() }
    }

    /// Takes a checkpoint and returns its index.
    pub(super) fn prepare(&self, shard: &ShardHandle) -> Option<u64> {
        Some(self.keep(shard.id(), shard.checkpoint()?))
    }

    /// Moves the checkpoint to the first marker after `index`, and returns the marker's index.
    pub(super) async fn find_marker(&self, shard: ShardId, index: u64) -> Option<u64> {
        Some(self.keep(shard, self.take(shard, index + 1).await?))
    }

    /// The checksum of the state at exactly `index`, if the checkpoint gets there. A `fingerprint` covers stream
    /// blocks by their hashes, and so does not read them from disk.
    pub(super) async fn checksum(&self, shard: ShardId, index: u64, fingerprint: bool) -> Option<u64> {
        let checkpoint = self.take(shard, index).await.filter(|checkpoint| checkpoint.index() == index)?;
        let _turn = self.turn.lock().await;
        let mut snapshot =
            if fingerprint { checkpoint.snapshot().fingerprint() } else { checkpoint.snapshot() };
        let mut hasher = SipHasher13::new();
        loop {
            let began = Instant::now();
            let slice = move || {
                let (mut bytes, mut more) = (Vec::new(), true);
                while more && bytes.len() < SLICE_BYTES {
                    more = snapshot.next_chunk(SLICE_BYTES - bytes.len(), &mut bytes);
                }
                hasher.write(&bytes);
                snapshot.check().ok().map(|()| (more.then_some(snapshot), hasher))
            };
            (snapshot, hasher) = match self.env.spawn.compute("checksum", slice).await.ok()?? {
                (Some(snapshot), hasher) => (snapshot, hasher),
                (None, hasher) => return Some(hasher.finish()),
            };
            sleep(began.elapsed() * PAUSE_FACTOR).await;
        }
    }

    /// Drops the checkpoints of abandoned comparisons.
    pub(super) fn expire(&self) {
        self.prepared.lock().retain(|_, (_, since)| since.elapsed() < CHECKPOINT_LIFETIME);
    }

    fn keep(&self, shard: ShardId, checkpoint: Checkpoint) -> u64 {
        let index = checkpoint.index();
        self.prepared.lock().insert(shard, (checkpoint, Instant::now()));
        index
    }

    /// Removes the shard's checkpoint and advances it to `index` or beyond.
    async fn take(&self, shard: ShardId, index: u64) -> Option<Checkpoint> {
        let (mut checkpoint, _) = self.prepared.lock().remove(&shard)?;
        while checkpoint.index() < index {
            if !timeout!(MARKER_TIMEOUT, checkpoint.advance()).await.ok()? {
                return None;
            }
        }
        Some(checkpoint)
    }
}
