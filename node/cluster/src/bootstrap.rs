//! Bootstraps a cluster. Nodes with empty directories and the same member list durably agree on a cluster ID and on
//! each other's identities. No Raft group starts before that.
//!
//! In each round, a node asks all others for their identity. It moves through the steps of [`Phase`]:
//!
//! 1. *Joining*: the node waits until every listed node replies with the same list, and none belongs to a cluster.
//! 2. *Prepared*: it has stored the identities of all nodes.
//! 3. *Member*: it has seen that all others stored the same identities, or that one is already a member. This is final.
//!
//! Each step is stored before it is reported to other nodes, so a node that crashes at any point continues where it
//! was. A node that returns with an empty directory under a known name could vote twice, so it is rejected.
//!
//! If any node has `--replace` or `--join`, the first node to become *Prepared* needs `weir init`. The others follow a
//! node that is prepared with the same node IDs, so the permission ends when any of the directories is wiped.

use crate::admission::Location;
use crate::error::Error;
use crate::identity::{DataDir, Founder, Founding, Identity, Phase, list, same_members};
use crate::key::Key;
use crate::level::Feature;
use crate::rpc::Rpc;
use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use weir_config::{Config, Durability, Member};
use weir_env::time::sleep;
use weir_raft::Peers;

/// How long a round waits for each node.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause after a round without progress.
pub const ROUND_PAUSE: Duration = Duration::from_millis(50);

/// The identity and bootstrap settings that a node reports to nodes that have no cluster yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The node's identity and bootstrap phase.
    pub identity: Identity,
    /// The host that is advertised to clients.
    pub advertise: String,
    /// Its `--cluster`.
    pub list: Vec<Member>,
    /// The node's setting for the number of shards in the new cluster.
    pub shards: u32,
    /// The node's setting for the number of replicas per shard in the new cluster.
    pub replicas: u32,
    /// The node's `--durability` setting for the new cluster.
    pub durability: Durability,
    /// The node's `stream-node-max-entries` setting. The new cluster uses the first node's value.
    pub stream_node_max_entries: u32,
    /// The node's `stream-node-max-bytes` setting. The new cluster uses the first node's value.
    pub stream_node_max_bytes: u32,
    /// Its public key. Release 0.1.0 has none.
    #[serde(default)]
    pub key: Option<Key>,
    /// Its addresses and zone as an initial member.
    #[serde(default)]
    pub location: Option<Location>,
    /// Whether it bootstraps only after `weir init`.
    #[serde(default)]
    pub needs_init: bool,
    /// Why it cannot bootstrap at all.
    #[serde(default)]
    pub obstacle: Option<String>,
}

/// Whether the operator has asked to create the cluster in this bootstrap round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Init {
    /// This node has not received `weir init`.
    NotRequested,
    /// `weir init` has reached this node.
    Requested,
}

/// This node's identity while bootstrap may still change it. The peer handler replies from it.
#[derive(Clone)]
pub struct Introduction(Arc<Mutex<Hello>>);

impl Introduction {
    /// Builds the introduction from the stored identity and the node's settings.
    pub fn new(identity: Identity, config: &Config) -> Self {
        Introduction(Arc::new(Mutex::new(Hello {
            identity,
            advertise: config.advertise.clone(),
            list: config.cluster.clone(),
            shards: config.shard_count(),
            replicas: config.replica_count(),
            durability: config.durability,
            stream_node_max_entries: config.stream_node_max_entries,
            stream_node_max_bytes: config.stream_node_max_bytes,
            key: None,
            location: config.me().map(|me| Location {
                host: config.advertise.clone(),
                port: config.effective_advertise_port(),
                peer_host: me.host.clone(),
                peer_port: config.effective_peer_port(),
                zone: config.zone.clone(),
            }),
            needs_init: config.replace || !config.join.is_empty(),
            obstacle: config.check_bootstrap().err().map(|error| error.0),
        })))
    }

    /// Sets the node's public key.
    pub fn with_key(self, key: Key) -> Self {
        self.0.lock().key = Some(key);
        self
    }

    /// Keeps every cluster that lists this node from bootstrapping.
    pub fn forbid_bootstrap(&self, reason: &str) {
        self.0.lock().obstacle = Some(reason.to_owned());
    }

    /// Stores `identity`, and only then shows it to peers.
    ///
    /// # Errors
    /// Writing the file failed.
    pub fn store(&self, dir: &DataDir, identity: Identity) -> Result<(), Error> {
        dir.save(&identity)?;
        self.0.lock().identity = identity;
        Ok(())
    }

    /// Returns the reply to [`Rpc::Hello`].
    pub fn answer(&self) -> Bytes {
        match serde_json::to_vec(&*self.0.lock()) {
            Ok(bytes) => bytes.into(),
            Err(e) => unreachable!("plain data always encodes: {e}"),
        }
    }

    /// What peers see at the moment.
    pub fn now(&self) -> Hello {
        self.0.lock().clone()
    }
}

/// Runs rounds on the default peer ports until this node is a member. The server uses `weir_membership::join`, which also finds
/// other ports and serves `weir init`.
///
/// # Errors
/// The lists disagree, this node lost its data, or the disk fails.
pub async fn found(dir: &DataDir, introduction: &Introduction, peers: &Peers) -> Result<Identity, Error> {
    loop {
        let me = introduction.now();
        if me.identity.phase == Phase::Member {
            peers.forget_addrs();
            return Ok(me.identity);
        }
        let others = me.list.iter().filter(|m| m.name != me.identity.name);
        let asked =
            others.map(|m| async move { (m.clone(), ask(peers, &m.peer_addr(), CALL_TIMEOUT).await.ok()) });
        match decide(&me, &join_all(asked).await, Init::NotRequested) {
            Step::Write(identity) => introduction.store(dir, *identity)?,
            Step::Wait(_) | Step::Blocked(_) | Step::NeedsInit => sleep(ROUND_PAUSE).await,
            Step::Refuse(why) => return Err(Error::Refused(why)),
        }
    }
}

/// Asks the node with this peer address who it is.
///
/// # Errors
/// As [`Peers::call_addr`].
pub async fn ask(peers: &Peers, address: &str, timeout: Duration) -> Result<Hello, weir_raft::Error> {
    let reply = peers.call_addr(address, Rpc::Hello.number(), Bytes::new(), timeout).await?;
    serde_json::from_slice(&reply)
        .map_err(|e| weir_raft::Error::Invalid(format!("invalid reply from {address}: {e}")))
}

/// The outcome of a round.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// Store this identity and continue.
    Write(Box<Identity>),
    /// Wait for these nodes.
    Wait(String),
    /// A listed node cannot bootstrap, for this reason.
    Blocked(String),
    /// All nodes are empty and agree. Only `weir init` is missing.
    NeedsInit,
    /// The node must stop, for this reason.
    Refuse(String),
}

/// Decides this node's next step from one round of replies. `answers` has an element for every other listed node.
pub fn decide(me: &Hello, answers: &[(Member, Option<Hello>)], init: Init) -> Step {
    let heard = || answers.iter().filter_map(|(member, hello)| Some((member, hello.as_ref()?)));
    let all = || heard().map(|(_, hello)| hello).chain([me]);
    if let Some(step) = heard().find_map(|(_, hello)| adopt(me, hello)) {
        return step;
    }
    if let Some((member, hello)) = heard().find(|(_, hello)| hello.identity.phase == Phase::Member) {
        return Step::Refuse(not_a_member(me, member, hello));
    }
    if let Some((name, why)) = all().find_map(|hello| Some((&hello.identity.name, hello.obstacle.as_ref()?)))
    {
        return Step::Blocked(format!("{name} cannot bootstrap a cluster: {why}"));
    }
    if let Some(why) = heard().find_map(|(member, hello)| mismatch(me, member, hello)) {
        // A node that looks for an existing cluster may have an outdated list.
        return if me.needs_init { Step::Blocked(why) } else { Step::Refuse(why) };
    }
    let missing: Vec<String> =
        answers.iter().filter(|(_, hello)| hello.is_none()).map(|(member, _)| member.to_string()).collect();
    if !missing.is_empty() {
        return Step::Wait(missing.join(", "));
    }
    let founding = founding_of(me, heard().map(|(_, hello)| hello));
    let ids = |founding: &Founding| founding.nodes.iter().map(|node| node.id.clone()).collect::<Vec<_>>();
    // A node that is prepared with the same node IDs shows that `weir init` was already given. Nodes of
    // release 0.1.0, which have no key, do not count, because they prepare without `weir init`.
    let begun = all().any(|hello| {
        hello.key.is_some() && hello.identity.founding.as_ref().map(ids) == Some(ids(&founding))
    });
    if all().any(|hello| hello.needs_init) && !begun && init == Init::NotRequested {
        return Step::NeedsInit;
    }
    let all_prepared = heard().all(|(_, hello)| {
        hello.identity.phase == Phase::Prepared && hello.identity.founding.as_ref() == Some(&founding)
    });
    let prepared = me.identity.phase == Phase::Prepared && me.identity.founding.as_ref() == Some(&founding);
    match (prepared, all_prepared) {
        (false, _) => write(me, Phase::Prepared, founding),
        (true, true) => write(me, Phase::Member, founding),
        (true, false) => Step::Wait("the other nodes to store the initial membership".to_owned()),
    }
}

fn write(me: &Hello, phase: Phase, founding: Founding) -> Step {
    let mut identity = Identity { phase, ..me.identity.clone() };
    if phase == Phase::Member {
        identity.set_level(founding.level);
    }
    identity.founding = Some(founding);
    Step::Write(Box::new(identity))
}

/// Completes the bootstrap if `other` is a member of a cluster that was created with this node.
pub fn adopt(me: &Hello, other: &Hello) -> Option<Step> {
    let founding = other.identity.founding.as_ref().filter(|_| other.identity.phase == Phase::Member)?;
    founding.nodes.iter().find(|node| node.id == me.identity.id)?;
    if me.durability != founding.durability {
        let durability = founding.durability.name();
        return Some(Step::Refuse(format!(
            "the cluster was bootstrapped with --durability {durability}: use that value"
        )));
    }
    Some(write(me, Phase::Member, founding.clone()))
}

fn not_a_member(me: &Hello, member: &Member, hello: &Hello) -> String {
    let name = &me.identity.name;
    if hello.identity.founding.as_ref().is_some_and(|founding| founding.number_of(name).is_some()) {
        return format!(
            "{name} lost its data and cannot rejoin as {name}: the cluster at {member} has a different node ID for \
             that name. Check --dir and that its volume is mounted. If the data is gone, start with --replace to \
             rebuild this node from the others; do not restore an older copy"
        );
    }
    format!(
        "{name} is not a member of the cluster at {member}: check --cluster and --dir. If it lost its data, start \
         with --replace to rejoin. To add it as a new node, start with --join {}:{}",
        member.host, member.port
    )
}

fn mismatch(me: &Hello, member: &Member, hello: &Hello) -> Option<String> {
    let other = &hello.identity.name;
    if *other != member.name {
        let Member { host, port, .. } = member;
        return Some(format!(
            "--cluster lists {host}:{port} as {}, but that address belongs to {other}: check \
             --cluster and --name on both nodes",
            member.name
        ));
    }
    if !same_members(&me.list, &hello.list) {
        let (ours, theirs) = (list(&me.list), list(&hello.list));
        return Some(format!(
            "{} and {other} were started with different --cluster lists: {ours} here, {theirs} there; \
             use the same list on every node",
            me.identity.name
        ));
    }
    let differs = |what: &str, ours: &dyn std::fmt::Display, theirs: &dyn std::fmt::Display| {
        format!(
            "{} and {other} were started with different --{what}: {ours} here, {theirs} there; use \
             the same value on every node",
            me.identity.name
        )
    };
    if me.durability != hello.durability {
        return Some(differs("durability", &me.durability.name(), &hello.durability.name()));
    }
    if me.shards != hello.shards {
        return Some(differs("shards", &me.shards, &hello.shards));
    }
    if me.replicas != hello.replicas {
        return Some(differs("replicas", &me.replicas, &hello.replicas));
    }
    None
}

/// Computes the initial cluster. The result is the same on every node that has the same identities.
fn founding_of<'a>(me: &'a Hello, others: impl Iterator<Item = &'a Hello>) -> Founding {
    let mut all: Vec<&Hello> = others.chain([me]).collect();
    // Sort by length first, so that n2 comes before n10.
    all.sort_by_key(|hello| (hello.identity.name.len(), hello.identity.name.clone()));
    let level = all.iter().map(|hello| hello.identity.level()).min().unwrap_or_default();
    let nodes = all
        .iter()
        .filter_map(|hello| {
            let member = me.list.iter().find(|m| m.name == hello.identity.name)?;
            let (id, advertise) = (hello.identity.id.clone(), hello.advertise.clone());
            let key = hello.key.filter(|_| level.has(Feature::PeerAuthentication));
            let location = hello.location.clone().filter(|_| level.has(Feature::Membership));
            Some(Founder { id, advertise, member: member.clone(), key, location })
        })
        .collect();
    let first = all.first().copied().unwrap_or(me);
    Founding {
        cluster_id: first.identity.cluster_id_drawn.clone(),
        level,
        nodes,
        shards: me.shards,
        replicas: me.replicas,
        durability: me.durability,
        stream_node_max_entries: first.stream_node_max_entries,
        stream_node_max_bytes: first.stream_node_max_bytes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: [&str; 3] = ["n1", "n2", "n3"];

    fn hello(name: &str) -> Hello {
        let identity = Identity {
            assigned: None,
            origin: None,
            format: 3,
            name: name.to_owned(),
            id: format!("id-of-{name}"),
            cluster_id_drawn: format!("cluster-of-{name}"),
            phase: Phase::Joining,
            founding: None,
        };
        let list = NAMES.iter().zip(7001..).map(|(name, port)| Member {
            name: (*name).into(),
            host: "h".into(),
            port,
        });
        Hello {
            identity,
            advertise: "h".into(),
            list: list.collect(),
            shards: 3,
            replicas: 3,
            durability: Durability::Always,
            stream_node_max_entries: 100,
            stream_node_max_bytes: 4096,
            key: Some(Key([1; 32])),
            location: None,
            needs_init: false,
            obstacle: None,
        }
    }

    /// The stored state of all nodes. The test runs their rounds one by one.
    struct World(Vec<Hello>);

    impl World {
        fn new() -> Self {
            World(NAMES.iter().map(|name| hello(name)).collect())
        }
        /// One round of `node`, which reaches only `reached`.
        fn round(&mut self, node: usize, reached: &[usize]) -> Option<Step> {
            self.round_with(node, reached, Init::NotRequested)
        }
        fn round_with(&mut self, node: usize, reached: &[usize], init: Init) -> Option<Step> {
            let me = self.0[node].clone();
            if me.identity.phase == Phase::Member {
                return None;
            }
            let answers: Vec<_> = (0..self.0.len())
                .filter(|other| *other != node)
                .map(|other| {
                    (me.list[other].clone(), reached.contains(&other).then(|| self.0[other].clone()))
                })
                .collect();
            let step = decide(&me, &answers, init);
            if let Step::Write(identity) = &step {
                self.0[node].identity = Identity::clone(identity);
            }
            Some(step)
        }
        fn wipe(&mut self, node: usize) {
            self.0[node].identity = Identity { id: "wiped".into(), ..hello(NAMES[node]).identity };
        }
        fn phases(&self) -> Vec<Phase> {
            self.0.iter().map(|h| h.identity.phase).collect()
        }
    }

    #[test]
    fn all_nodes_bootstrap_the_same_cluster() {
        let mut world = World::new();
        for _ in 0..4 {
            for node in 0..3 {
                world.round(node, &[0, 1, 2]);
            }
        }
        assert_eq!(world.phases(), [Phase::Member; 3]);
        let foundings: Vec<_> = world.0.iter().map(|h| h.identity.founding.clone().unwrap()).collect();
        assert!(foundings.windows(2).all(|w| w[0] == w[1]));
        assert_eq!(foundings[0].cluster_id, "cluster-of-n1");
        assert_eq!(world.0.iter().map(|h| h.identity.number()).collect::<Vec<_>>(), [1, 2, 3]);
    }

    #[test]
    fn no_node_advances_before_every_node_has_replied() {
        let mut world = World::new();
        for _ in 0..5 {
            assert_eq!(world.round(0, &[1]), Some(Step::Wait("n3=h:7003".into())));
            world.round(1, &[0]);
        }
        assert_eq!(world.phases(), [Phase::Joining; 3]);
    }

    #[test]
    fn a_node_that_missed_the_last_round_joins_the_bootstrapped_cluster() {
        let mut world = World::new();
        for node in [0, 1, 2, 0] {
            world.round(node, &[0, 1, 2]);
        }
        assert_eq!(world.phases(), [Phase::Member, Phase::Prepared, Phase::Prepared]);
        world.round(2, &[0]);
        assert_eq!(world.phases()[2], Phase::Member);
    }

    #[test]
    fn a_wiped_node_is_refused_by_the_cluster_that_knew_it() {
        let mut world = World::new();
        for node in [0, 1, 2, 0, 1, 2] {
            world.round(node, &[0, 1, 2]);
        }
        world.wipe(1);
        let Some(Step::Refuse(why)) = world.round(1, &[2]) else { panic!("must be refused") };
        assert!(why.starts_with("n2 lost its data and cannot rejoin as n2: "), "{why}");
    }

    #[test]
    fn one_init_covers_all_nodes_until_one_is_wiped() {
        let (mut world, all) = (World::new(), [0, 1, 2]);
        world.0[1].needs_init = true;
        assert!(all.iter().all(|node| world.round(*node, &all) == Some(Step::NeedsInit)));
        world.round_with(0, &all, Init::Requested);
        world.round(1, &all);
        assert_eq!(world.phases(), [Phase::Prepared, Phase::Prepared, Phase::Joining]);
        world.wipe(2);
        assert!(all.iter().all(|node| world.round(*node, &all) == Some(Step::NeedsInit)));
        world.round_with(2, &all, Init::Requested);
        for node in [0, 1, 2, 0, 1] {
            world.round(node, &all);
        }
        assert_eq!(world.phases(), [Phase::Member; 3]);
    }

    #[test]
    fn init_needs_every_node_present_and_empty() {
        let mut world = World::new();
        assert!(matches!(world.round_with(0, &[1], Init::Requested), Some(Step::Wait(_))));
        world.0[2].obstacle = Some("it holds data".into());
        assert!(matches!(world.round_with(0, &[1, 2], Init::Requested), Some(Step::Blocked(_))));
    }

    /// Rounds are not atomic: some replies may be older than a wipe or another node's step.
    #[test]
    fn wipes_at_any_point_never_leave_members_of_two_clusters() {
        for seed in 0u64..3000 {
            let mut world = World::new();
            let mut half_asked: [Option<Vec<Option<Hello>>>; 3] = [None, None, None];
            let mut state = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
            let mut draw = |n: u64| {
                state ^= state << 13;
                state ^= state >> 7;
                state ^= state << 17;
                state % n
            };
            for step in 0..60 {
                let node = draw(3) as usize;
                let me = world.0[node].clone();
                if draw(15) == 0 {
                    world.0[node].identity =
                        Identity { id: format!("wiped at {step}"), ..hello(NAMES[node]).identity };
                    half_asked[node] = None;
                } else if me.identity.phase == Phase::Member {
                } else if let Some(mut answers) = half_asked[node].take() {
                    for (other, answer) in answers.iter_mut().enumerate() {
                        *answer = answer.take().or_else(|| Some(world.0[other].clone()));
                    }
                    let answers =
                        me.list.iter().cloned().zip(answers).filter(|(m, _)| m.name != me.identity.name);
                    if let Step::Write(identity) =
                        decide(&me, &answers.collect::<Vec<_>>(), Init::NotRequested)
                    {
                        world.0[node].identity = *identity;
                    }
                } else {
                    half_asked[node] =
                        Some(world.0.iter().map(|h| (draw(2) == 0).then(|| h.clone())).collect());
                }
                let members = world.0.iter().filter(|h| h.identity.phase == Phase::Member);
                let mut clusters: Vec<_> = members.filter_map(|h| h.identity.founding.as_ref()).collect();
                clusters.dedup();
                assert!(clusters.len() <= 1, "seed {seed} step {step}");
            }
        }
    }

    #[test]
    fn mistakes_in_the_lists_are_named_on_both_sides() {
        let (me, mut other) = (hello("n1"), hello("n2"));
        other.list[2].port = 9;
        let Step::Refuse(why) = decide(&me, &[(me.list[1].clone(), Some(other))], Init::NotRequested) else {
            panic!()
        };
        assert!(why.starts_with("n1 and n2 were started with different --cluster lists: n1=h:7001"), "{why}");
        let Step::Refuse(why) = decide(&me, &[(me.list[1].clone(), Some(hello("n3")))], Init::NotRequested)
        else {
            panic!()
        };
        assert!(why.starts_with("--cluster lists h:7002 as n2, but that address belongs to n3"), "{why}");
        let mut other = hello("n2");
        other.durability = Durability::Os;
        let Step::Refuse(why) = decide(&me, &[(me.list[1].clone(), Some(other))], Init::NotRequested) else {
            panic!()
        };
        assert!(why.contains("different --durability: always here, os there"), "{why}");
    }
}
