//! Exchanges soft state with each peer, every second and on change: leaders, disk and memory usage, the wall clock,
//! cluster time, the progress of replicas, and health. The reply carries the same for the receiver.

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use weir_cluster::ShardId;
use weir_cluster::clock::{AnnouncedTime, Reading, StampClock};
use weir_cluster::health::{FailureRecord, Report};
use weir_cluster::rpc::Rpc;
use weir_cluster::topology::{
    Leadership, MemoryReport, PlainPorts, ReplicaPorts, ReplicaReport, ReplicaReports, Topology,
};
use weir_env::Env;
use weir_env::time::{Instant, sleep};
use weir_raft::Malformed;
use weir_raft::{NodeId, Peers};
use weir_shard::{ShardHandle, Shards};

const EVERY: Duration = Duration::from_secs(1);
/// The shorter pause after a failed call, so that one lost packet does not make the peer look unreachable for long.
const RETRY: Duration = Duration::from_millis(200);
/// The pause after the peer's connection has closed. Clients reload the topology when a killed node's shards have new
/// leaders, and by then the topology must no longer list that node.
const RETRY_DISCONNECTED: Duration = Duration::from_millis(20);
/// A peer that has not called for this long may be unable to. Its replies then say so, and are fetched at [`RETRY`].
const CALL_OVERDUE: Duration = Duration::from_millis(1300);
/// An announcement is padded to fill a packet, so that it fails on a link that loses only full packets. These are the sizes
/// of an Ethernet frame and of the largest usual jumbo frame.
const PADDED_BYTES: RangeInclusive<usize> = 1500..=9216;
/// Changes closer together than this go out as one announcement.
const GATHER: Duration = Duration::from_millis(5);
/// A reply counts as a measurement of the peer's clock only if its round trip took at most this long.
const ROUND_TRIP_MS_MAX: u64 = 100;
const CALL_TIMEOUT: Duration = Duration::from_millis(700);
/// How long a starting node waits for the clocks of a majority of all nodes, before a shard's majority is enough.
const CLOCK_WAIT: Duration = Duration::from_secs(2);
/// How often the conditions that delay clients are checked: replicas that are catching up, and an unknown cluster
/// clock.
const POLL: Duration = Duration::from_millis(50);

/// Why an exchange of announcements failed.
#[derive(Debug, thiserror::Error)]
enum ExchangeError {
    #[error("bad announcement: {0}")]
    Malformed(#[from] Malformed),
    #[error(transparent)]
    Call(weir_raft::Error),
}

/// The state that a node reports to its peers.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Announcement {
    /// The sender's wall clock, in Unix milliseconds.
    pub wall_ms: u64,
    /// Whether only the reserve of the sender's disk is left.
    pub space_low: bool,
    /// The leader of each shard, as far as the sender knows.
    pub leaders: Vec<(ShardId, Leadership)>,
}

impl Announcement {
    /// Returns this node's current announcement.
    pub fn of(env: &Env, topology: &Topology) -> Self {
        let view = topology.view();
        let space_low = view.space_low(view.me);
        let leaders = view.map.shards.iter().map(|s| (s.id, view.leadership(s.id)));
        let leaders = leaders.filter(|(_, heard)| heard.term > 0).collect();
        Announcement { wall_ms: env.clock.wall_ms(), space_low, leaders }
    }

    /// Encodes the announcement for a peer.
    pub fn encode(&self) -> Bytes {
        match postcard::to_vec(self) {
            Ok(bytes) => bytes.into(),
            Err(e) => unreachable!("plain data always encodes: {e}"),
        }
    }
}

/// An announcement and the parts that later releases have appended. Each release ignores the parts that it does not know.
struct Message {
    announcement: Announcement,
    replicas: Option<ReplicaReports>,
    replica_ports: Option<ReplicaPorts>,
    plain_ports: Option<PlainPorts>,
    usage: Usage,
    time: Option<AnnouncedTime>,
    health: Option<(Report, Vec<FailureRecord>)>,
}

/// How full the sender is.
#[derive(Default, Serialize, Deserialize)]
struct Usage {
    disk_reserve_used: Option<u8>,
    memory: Option<MemoryReport>,
}

impl Message {
    fn encode(env: &Env, topology: &Topology, clock: Option<&StampClock>, packet_bytes: usize) -> Bytes {
        let padded_bytes = packet_bytes.clamp(*PADDED_BYTES.start(), *PADDED_BYTES.end());
        let (view, none) = (topology.view(), ReplicaReports::new());
        let (announcement, replicas) =
            (Announcement::of(env, topology), view.reports(view.me).unwrap_or(&none));
        let ports = (view.replica_ports(view.me).unwrap_or_default(), view.plain_ports(view.me));
        let usage =
            Usage { disk_reserve_used: view.disk_reserve_used(view.me), memory: view.own_memory().cloned() };
        let time = clock.and_then(StampClock::announce);
        let health =
            (topology.own_health_report(), topology.with_failures(|all| all.records(Instant::now())));
        let sealable_bytes = view.own_memory().map_or(0, |report| report.sealable_bytes);
        let encoded = postcard::to_vec(&(announcement, replicas, ports, usage, time, health, sealable_bytes))
            .and_then(|mut bytes| {
                // The padding has a length, so that a later release can append further parts.
                let padding = "\0".repeat(padded_bytes.saturating_sub(bytes.len()));
                postcard::to_extend(&padding, &mut bytes).map(|()| bytes)
            });
        match encoded {
            Ok(bytes) => bytes.into(),
            Err(e) => unreachable!("plain data always encodes: {e}"),
        }
    }

    fn decode(bytes: &[u8]) -> Result<Self, ExchangeError> {
        fn optional<T: DeserializeOwned>(bytes: &[u8]) -> Result<(Option<T>, &[u8]), Malformed> {
            match bytes.is_empty() {
                true => Ok((None, bytes)),
                false => Ok(postcard::take_from_bytes(bytes).map(|(part, rest)| (Some(part), rest))?),
            }
        }
        let (announcement, rest) = postcard::take_from_bytes(bytes).map_err(Malformed::from)?;
        let (replicas, rest) = optional(rest)?;
        let (replica_ports, rest) = optional(rest)?;
        let (plain_ports, rest) = optional(rest)?;
        let (usage, rest) = optional::<Usage>(rest)?;
        let (time, rest) = optional::<Option<AnnouncedTime>>(rest)?;
        let (health, rest) = optional(rest)?;
        let (sealable_bytes, _) = optional(rest)?;
        let (mut usage, time) = (usage.unwrap_or_default(), time.flatten());
        usage.memory.iter_mut().for_each(|report| report.sealable_bytes = sealable_bytes.unwrap_or(0));
        Ok(Message { announcement, replicas, replica_ports, plain_ports, usage, time, health })
    }

    /// Passes the sender's cluster time and the reading of its wall clock to `clock`.
    fn update_clock(&self, clock: &StampClock, sender: NodeId, wall: Reading) {
        if let Some(time) = self.time {
            clock.heard_time(sender, time);
        }
        clock.heard(sender, wall);
    }

    fn apply(self, topology: &Topology, sender: NodeId) {
        if topology.map().is_removed(sender) {
            return;
        }
        topology.set_reports(sender, self.replicas);
        topology.set_replica_ports(sender, self.replica_ports.unwrap_or_default());
        topology.set_plain_ports(sender, self.plain_ports.unwrap_or_default());
        let (report, failures) = self.health.unzip();
        topology.set_health_report(sender, report);
        topology.with_failures(|known| known.merge(&failures.unwrap_or_default(), Instant::now()));
        topology.set_memory(sender, self.usage.memory);
        match self.usage.disk_reserve_used {
            Some(parts) => topology.set_disk_reserve_used(sender, Some(parts)),
            None => topology.set_space_low(sender, self.announcement.space_low),
        }
        for (shard, heard) in self.announcement.leaders {
            topology.observe(shard, heard, sender);
        }
    }
}

/// Updates the topology with the progress of this node's replicas. Returns whether all have caught up.
pub(crate) fn report_replicas(topology: &Topology, shards: &Shards) -> bool {
    let report = |shard: &ShardHandle| {
        (shard.id(), ReplicaReport { applied: shard.applied(), caught_up: shard.group().is_caught_up() })
    };
    let reports: ReplicaReports = shards.all().iter().map(report).collect();
    let (me, caught_up) = (topology.view().me, reports.values().all(|report| report.caught_up));
    topology.set_reports(me, Some(reports));
    caught_up
}

/// Applies a peer's announcement, and returns this node's own as the reply.
///
/// # Errors
/// The payload is not a valid announcement.
pub fn answer(
    env: &Env,
    topology: &Topology,
    clock: Option<&StampClock>,
    from: NodeId,
    payload: &[u8],
) -> Result<Bytes, String> {
    let message = Message::decode(payload).map_err(|error| error.to_string())?;
    if let Some(clock) = clock {
        message.update_clock(clock, from, Reading::AtLeast(message.announcement.wall_ms));
    }
    message.apply(topology, from);
    topology.called_by(from);
    Ok(Message::encode(env, topology, clock, payload.len()))
}

/// Exchanges announcements with all peers.
pub(crate) struct Announcer {
    pub(crate) env: Env,
    pub(crate) peers: Peers,
    pub(crate) topology: Topology,
    pub(crate) shards: Shards,
    pub(crate) clock: Arc<StampClock>,
}

impl Announcer {
    /// Exchanges announcements until the node stops. Also passes the peers' clock readings to the cluster clock.
    pub(crate) async fn run(self) {
        futures_util::join!(self.follow_members(), self.watch_catch_up(), self.await_clock());
    }

    /// Runs one loop per peer, so that a silent peer delays no other.
    async fn follow_members(&self) {
        let mut changed = self.topology.changed();
        let unasked = Mutex::new(BTreeSet::new());
        let (mut peers, mut loops) = (BTreeSet::new(), FuturesUnordered::new());
        loop {
            changed.borrow_and_update();
            let view = self.topology.view();
            let others = view.map.nodes.iter().map(|node| node.number).filter(|node| *node != view.me);
            let votes = |node: &NodeId| view.map.groups().any(|group| view.map.holds(*node, group));
            self.clock.set_peers(others.clone().filter(votes).collect());
            for peer in others.filter(|peer| peers.insert(*peer)) {
                unasked.lock().insert(peer);
                loops.push(self.announce_to(peer, &unasked));
            }
            tokio::select! {
                biased;
                Some(removed) = loops.next() => {
                    peers.remove(&removed);
                    unasked.lock().remove(&removed);
                }
                _ = changed.changed() => {}
            }
        }
    }

    /// Exchanges announcements with `peer`, and returns `peer` once it has left the map. `unasked` holds the peers
    /// whose first call has not finished.
    async fn announce_to(&self, peer: NodeId, unasked: &Mutex<BTreeSet<NodeId>>) -> NodeId {
        let mut changed = self.topology.changed();
        let (mut logged, mut disconnected) = (false, false);
        while let Some(name) = self.topology.map().node(peer).map(|node| node.name.clone()) {
            changed.borrow_and_update();
            let result = self.exchange(peer).await;
            match &result {
                Ok(()) if logged => {
                    logged = false;
                    tracing::info!(peer = ?name, "connection to peer restored");
                }
                Err(error) if !logged && !self.topology.view().reachable(peer) => {
                    logged = true;
                    tracing::warn!(peer = ?name, %error, "cannot reach peer");
                }
                _ => {}
            }
            unasked.lock().remove(&peer);
            if unasked.lock().is_empty() {
                self.clock.everybody_asked();
            }
            let pause = match result {
                Ok(()) if self.is_overdue(peer) => RETRY,
                Ok(()) => EVERY,
                Err(_) if disconnected => RETRY_DISCONNECTED,
                Err(ExchangeError::Call(weir_raft::Error::Timeout { .. })) => Duration::ZERO,
                Err(_) => RETRY,
            };
            disconnected = false;
            tokio::select! {
                biased;
                () = self.peers.disconnected(peer), if result.is_ok() => disconnected = true,
                Ok(()) = changed.changed() => sleep(GATHER).await,
                () = sleep(pause) => {}
            }
        }
        peer
    }

    fn is_overdue(&self, peer: NodeId) -> bool {
        let limit = CALL_OVERDUE + self.peers.round_trip(peer) * 2;
        self.topology.called_at(peer).is_some_and(|at| at.elapsed() > limit)
    }

    /// Announces at once when this node's replicas have caught up.
    async fn watch_catch_up(&self) {
        let mut before = false;
        loop {
            let caught_up = report_replicas(&self.topology, &self.shards);
            if std::mem::replace(&mut before, caught_up) != caught_up {
                self.topology.touch();
            }
            sleep(if caught_up { EVERY } else { POLL }).await;
        }
    }

    /// Lets a shard that has a majority serve even if most of the cluster's nodes are down.
    async fn await_clock(&self) {
        sleep(CLOCK_WAIT).await;
        while !self.clock.is_known() {
            let view = self.topology.view();
            for shard in self.shards.all().iter().filter(|shard| shard.leads()) {
                // A quorum of a joint configuration need not be a majority of all its voters.
                let (group, voters) = (shard.id().group(), shard.group().status().borrow().voters.clone());
                for voters in [voters, view.map.voters(group), view.map.goal(group)] {
                    self.clock.accept_majority_of(&voters, view.me);
                }
            }
            sleep(POLL).await;
        }
    }

    async fn exchange(&self, to: NodeId) -> Result<(), ExchangeError> {
        report_replicas(&self.topology, &self.shards);
        let packet_bytes = self.peers.segment_bytes(to);
        let payload = Message::encode(&self.env, &self.topology, Some(&*self.clock), packet_bytes);
        let sent = self.env.clock.mono();
        let answer = self.peers.call(to, Rpc::Announce.number(), payload, CALL_TIMEOUT).await;
        let message = answer
            .map_err(ExchangeError::Call)
            .and_then(|bytes| Message::decode(&bytes))
            .inspect_err(|_| self.topology.missed(to))?;
        let round_trip = self.env.clock.mono() - sent;
        let round_trip_ms = round_trip.as_millis() as u64;
        // The peer read its clock at some point during the round trip, so a slow round trip gives only a lower bound.
        message.update_clock(
            &self.clock,
            to,
            match round_trip_ms {
                0..=ROUND_TRIP_MS_MAX => Reading::Measured(message.announcement.wall_ms + round_trip_ms / 2),
                _ => Reading::AtLeast(message.announcement.wall_ms),
            },
        );
        self.clock.heard_reply(to, message.time, sent);
        message.apply(&self.topology, to);
        self.topology.replied_after(to, round_trip);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn announcements_with_and_without_replicas_are_compatible() {
        let (env, sender, receiver) = (Env::system(), Topology::new(1), Topology::new(2));
        let reports = ReplicaReports::from([(ShardId(3), ReplicaReport { applied: 900, caught_up: true })]);
        sender.set_reports(1, Some(reports.clone()));
        sender.set_disk_reserve_used(1, Some(3));
        let bytes = Message::encode(&env, &sender, None, 0);
        answer(&env, &receiver, None, 1, &bytes).unwrap();
        assert_eq!(receiver.view().reports(1), Some(&reports));
        assert_eq!(receiver.view().disk_reserve_used(1), Some(3));

        // Decoded and encoded as release 0.1.0 does.
        let released: Announcement = postcard::from_bytes(&bytes).unwrap();
        assert!(released.space_low);
        answer(&env, &receiver, None, 1, &released.encode()).unwrap();
        assert_eq!(receiver.view().reports(1), None);
        assert_eq!(receiver.view().disk_reserve_used(1), Some(u8::MAX));
        assert!(answer(&env, &receiver, None, 1, &bytes[..released.encode().len() + 1]).is_err());
    }

    #[test]
    fn an_announcement_and_its_reply_each_fill_a_packet() {
        let (env, topology) = (Env::system(), Topology::new(1));
        for (packet_bytes, expected) in [(0, 1500), (1448, 1500), (8948, 8948), (65_483, 9216)] {
            let call = Message::encode(&env, &topology, None, packet_bytes);
            let reply = answer(&env, &Topology::new(2), None, 1, &call).unwrap();
            for message in [call, reply] {
                assert!((expected..expected + 8).contains(&message.len()), "{} bytes", message.len());
            }
        }
    }

    #[test]
    fn one_announcement_gives_a_starting_node_the_cluster_time() {
        let env = Env::system();
        let [running, starting] = [0, 1].map(|peers| StampClock::new(env.clock.clone(), 500, peers));
        let ahead_ms = env.clock.wall_ms() + 3_600_000;
        running.saw(ahead_ms);
        let bytes = Message::encode(&env, &Topology::new(1), Some(&running), 0);
        answer(&env, &Topology::new(2), Some(&starting), 1, &bytes).unwrap();
        assert!(starting.is_known() && starting.stamp_ms() >= ahead_ms);
    }

    #[test]
    fn replica_ports_are_announced_from_format_level_4_on() {
        let (env, sender, receiver) = (Env::system(), Topology::new(1), Topology::new(2));
        let set_level = |topology: &Topology, level| {
            let mut map = weir_cluster::map::ClusterMap::default();
            map.membership.level = weir_cluster::level::Level(level);
            topology.set_map(map.into());
        };
        let received = || {
            answer(&env, &receiver, None, 1, &Message::encode(&env, &sender, None, 0)).unwrap();
            receiver.view().replica_ports(1)
        };
        let ports = ReplicaPorts { plaintext: 7101, tls: 7201 };
        sender.set_replica_ports(1, ports);
        set_level(&receiver, 4);
        set_level(&sender, 3);
        assert_eq!(received(), None);
        set_level(&sender, 4);
        assert_eq!(received(), Some(ports));
        // After a restart without them.
        sender.set_replica_ports(1, ReplicaPorts::default());
        assert_eq!(received(), None);
    }
}
