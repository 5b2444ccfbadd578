//! Soft state between nodes: each tells all others, every second and on change, which shards it leads, what
//! it has heard about the others, and what its wall clock shows. The answer tells the same about the receiver.

use bytes::Bytes;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use weir_cluster::ShardId;
use weir_cluster::clock::{Reading, StampClock};
use weir_cluster::rpc::Rpc;
use weir_cluster::topology::{Leadership, Topology};
use weir_env::Env;
use weir_env::time::{sleep, timeout};
use weir_raft::{NodeId, Peers};

const EVERY: Duration = Duration::from_secs(1);
/// After a failed call the peer is tried again sooner, so that one lost packet does not count for long.
const RETRY: Duration = Duration::from_millis(200);
/// Changes closer together than this go out as one announcement.
const GATHER: Duration = Duration::from_millis(5);
/// Longest round trip that is taken for a measurement of the peer's clock.
const ROUND_TRIP_MS_MAX: u64 = 100;
const CALL_TIMEOUT: Duration = Duration::from_millis(700);

/// What a node says.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Announcement {
    /// Its wall clock, ms since the Unix epoch.
    pub wall_ms: u64,
    /// Only the reserve of its disk is left.
    pub space_low: bool,
    /// What it believes about leaders, by shard.
    pub leaders: Vec<(ShardId, Leadership)>,
}

impl Announcement {
    /// This node's, now.
    pub fn of(env: &Env, topology: &Topology) -> Self {
        let view = topology.view();
        let space_low = view.space_low(view.me);
        let leaders = view.map.shards.iter().map(|s| (s.id, view.leadership(s.id)));
        let leaders = leaders.filter(|(_, heard)| heard.term > 0).collect();
        Announcement { wall_ms: env.clock.wall_ms(), space_low, leaders }
    }

    /// For the wire.
    pub fn encode(&self) -> Bytes {
        match postcard::to_allocvec(self) {
            Ok(bytes) => bytes.into(),
            Err(e) => unreachable!("plain data always encodes: {e}"),
        }
    }

    fn decode(bytes: &[u8]) -> Result<Self, String> {
        postcard::from_bytes(bytes).map_err(|e| format!("bad announcement: {e}"))
    }

    /// Takes in what `teller` said.
    fn learn(self, topology: &Topology, teller: NodeId) {
        topology.set_space_low(teller, self.space_low);
        for (shard, heard) in self.leaders {
            topology.observe(shard, heard, teller);
        }
    }
}

/// Answers a peer's announcement.
///
/// # Errors
/// The bytes are no announcement.
pub fn answer(
    env: &Env,
    topology: &Topology,
    clock: Option<&StampClock>,
    from: NodeId,
    payload: &[u8],
) -> Result<Bytes, String> {
    let said = Announcement::decode(payload)?;
    topology.heard_from(from);
    if let Some(clock) = clock {
        clock.heard(from, Reading::AtLeast(said.wall_ms));
    }
    said.learn(topology, from);
    Ok(Announcement::of(env, topology).encode())
}

/// Exchanges announcements with all peers.
pub(crate) struct Announcer {
    pub(crate) env: Env,
    pub(crate) peers: Peers,
    pub(crate) topology: Topology,
    pub(crate) clock: Arc<StampClock>,
}

impl Announcer {
    /// Announces until the node stops. Also tells the stamp clock what the peers' clocks show.
    pub(crate) async fn run(self) {
        let mut changed = self.topology.changed();
        let mut failing = BTreeSet::new();
        loop {
            changed.borrow_and_update();
            let all_answered = self.round(&mut failing).await;
            self.clock.everybody_asked();
            let pause = if all_answered { EVERY } else { RETRY };
            if let Ok(Ok(())) = timeout(pause, changed.changed()).await {
                sleep(GATHER).await;
            }
        }
    }

    /// Returns whether all peers replied. `failing` holds the peers whose failure has been logged.
    async fn round(&self, failing: &mut BTreeSet<NodeId>) -> bool {
        let view = self.topology.view();
        let payload = Announcement::of(&self.env, &self.topology).encode();
        let others = view.map.nodes.iter().filter(|n| n.number != view.me);
        let results = join_all(others.clone().map(|peer| self.tell(peer.number, payload.clone()))).await;
        let all_replied = results.iter().all(Result::is_ok);
        for (peer, result) in others.zip(results) {
            match result {
                Ok(()) if failing.remove(&peer.number) => {
                    tracing::info!(peer = ?peer.name, "connection to peer restored")
                }
                Err(error) if !self.topology.view().reachable(peer.number) && failing.insert(peer.number) => {
                    tracing::warn!(peer = ?peer.name, %error, "cannot reach peer");
                }
                _ => {}
            }
        }
        all_replied
    }

    async fn tell(&self, to: NodeId, payload: Bytes) -> Result<(), String> {
        let sent = self.env.clock.mono();
        let answer = self.peers.call(to, Rpc::Announce.number(), payload, CALL_TIMEOUT).await;
        let said = answer
            .map_err(|error| error.to_string())
            .and_then(|bytes| Announcement::decode(&bytes))
            .inspect_err(|_| self.topology.missed(to))?;
        let round_trip_ms = (self.env.clock.mono() - sent).as_millis() as u64;
        // The peer's clock was read somewhere within the round trip: a slow one says little.
        self.clock.heard(
            to,
            match round_trip_ms {
                0..=ROUND_TRIP_MS_MAX => Reading::Measured(said.wall_ms + round_trip_ms / 2),
                _ => Reading::AtLeast(said.wall_ms),
            },
        );
        self.topology.heard_from(to);
        said.learn(&self.topology, to);
        Ok(())
    }
}
