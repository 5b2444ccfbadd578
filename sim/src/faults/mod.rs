//! Faults, as data that a scenario generates and a plan file stores.
//!
//! [`injector`] applies them to a cluster, [`coverage`] counts where they hit, and [`planted`] adds deliberate bugs.

pub(crate) mod coverage;
pub(crate) mod hold;
pub(crate) mod injector;
pub(crate) mod planted;
mod sickness;
pub(crate) mod trigger;

use std::fmt;

use rand::{RngExt, rngs::StdRng};
use serde::{Deserialize, Serialize};

use self::hold::Hold;
use crate::world::{
    Loss,
    disk::{Changes, DiskStep},
    sickness::Sickness,
};

/// One thing that goes wrong. Times are milliseconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Fault {
    /// A process or machine dies and comes back.
    Crash { who: Who, how: Crash, down_ms: u64 },
    /// All machines lose power together; each comes back on its own.
    PowerLossOfAll { down_ms: Vec<u64> },
    /// All processes die together.
    KillAll { down_ms: Vec<u64> },
    /// A node dies, and a file of its is damaged before it comes back. It may have to stay out.
    Damage { who: Who, what: Damage, down_ms: u64 },
    /// A block file of a node is damaged while the node runs. The node has to repair it from the other replicas.
    DamageBlocks { node: usize, what: Damage },
    /// The next sync of a block file fails; the node has to stop, and is started again.
    FailBlockSync { node: usize, down_ms: u64 },
    /// A node dies and comes back with an empty disk. It has to stay out.
    Wipe { who: Who, down_ms: u64 },
    /// The disk is full for a while.
    DiskFull { who: Who, ms: u64 },
    /// After some more syncs one fails; the node has to stop, and is started again.
    FailSync { who: Who, after: u64, down_ms: u64 },
    /// Every disk step takes up to this long.
    SlowDisk { who: Who, delay_ms_max: u64, ms: u64 },
    /// Links are cut for a while.
    Cut { cut: Cut, how: Loss, ms: u64 },
    /// Messages between nodes are late, and arrive in parts.
    Hold(Hold),
    /// Messages take up to this long.
    Delay { delay_ms_max: u64, ms: u64 },
    /// Pauses a node, as SIGSTOP does.
    Pause { who: Who, ms: u64 },
    /// A node's wall clock jumps to this far from the true time.
    ClockJump { who: Who, skew_ms: i64 },
    /// Leadership of a shard is handed to another node.
    Transfer { shard: u32 },
    /// A follower is cut off until it needs a snapshot, and dies while it installs one.
    InterruptedInstall { shard: u32, behind_ms: u64, then_ms: u64, how: Crash, down_ms: u64 },
    /// All connections of clients break.
    CutClients,
    /// From now on WAL syncs take this long, on one node or on all.
    SlowSyncs { only: Option<Who>, sync_ms: u64 },
    /// A node is killed or loses power, and stays down until the data has been read back.
    LoseNode { who: Who, power: bool },
    /// Links around the leader of `shard` fail, and stay down until the data has been read back.
    LoseLinks { shard: u32, mesh: Mesh, how: Loss },
    /// A node half works. Only one node is sick at a time.
    Sick { who: Who, sickness: Sickness, ms: u64 },
    /// The open connections between a node and its clients deliver nothing until the end. New ones work.
    StrandRequests { who: Who, ms: u64 },
    /// The same for its connections to other nodes.
    StrandCalls { who: Who, ms: u64 },
    /// A node gets SIGTERM, and starts again this long after its exit.
    Terminate { who: Who, down_ms: u64 },
    /// A node's monotonic clock jumps forward by this much.
    MonotonicJump { who: Who, ms: u64 },
    /// On all nodes, this share of the server's timeouts often expires early. The seed chooses them.
    ShortTimeouts { seed: u64, percent: u64, ms: u64 },
}

/// A fault, and the time after the start of the workload at which it is injected.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Planned {
    pub(crate) at_ms: u64,
    pub(crate) fault: Fault,
}

/// The links between nodes that remain after [`Fault::LoseLinks`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Mesh {
    /// The leader reaches only this many followers, and `dead` of the others die. Followers reach each other.
    LeaderReaches { followers: usize, dead: usize },
    /// One follower reaches all nodes, and no other link works.
    Star,
}

impl Mesh {
    /// Whether two nodes stay connected. Nodes are ranked from the leader, which has rank 0.
    pub(crate) fn connects(self, a: usize, b: usize) -> bool {
        match self {
            Self::LeaderReaches { followers, .. } => a.min(b) > 0 || a.max(b) <= followers,
            Self::Star => a == 1 || b == 1,
        }
    }
}

/// The target of a fault. A leader is looked up when the fault is injected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Who {
    Leader(u32),
    Follower(u32),
    Node(usize),
}

/// The way a process dies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Crash {
    /// Between two steps.
    Kill,
    /// In the middle of its disk work, after some more changes.
    KillAtChange(u64),
    /// The same, but after some more of the [rare ones](crate::world::disk::Changes::Rare).
    KillAtRareChange(u64),
    /// With the machine's power, between two steps.
    Power,
    /// With the machine's power, in the middle of its disk work.
    PowerAtChange(u64),
    /// The same, but after some more of the [rare ones](crate::world::disk::Changes::Rare).
    PowerAtRareChange(u64),
    /// With the machine's power, in a [long write](crate::world::disk::Changes::LongWrite) to the WAL.
    PowerInLongWrite,
    /// At a step of a checkpoint or a compaction, or [some changes](crate::world::disk::Changes::From) after it.
    AtStep { step: DiskStep, after: u64, power: bool },
}

/// What happens to a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Damage {
    FlippedBit,
    CutShort,
}

/// Which links.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Cut {
    /// A node from everybody.
    Isolated(Who),
    /// A node from the other nodes; clients still reach it.
    FromNodes(Who),
    /// What a node sends to other nodes is lost.
    Mute(Who),
    /// What other nodes send to a node is lost.
    Deaf(Who),
    /// Two nodes from each other; both still see the third.
    Bridge(usize, usize),
    /// A node from the clients.
    FromClients(Who),
}

impl Fault {
    /// Time until it is over, apart from a node that stays out. 0 for faults that last.
    pub(crate) fn lasts_ms(&self) -> u64 {
        match self {
            Self::Crash { how, down_ms, .. } => how.waits_ms() + down_ms,
            Self::Damage { down_ms, .. } | Self::Wipe { down_ms, .. } | Self::Terminate { down_ms, .. } => {
                *down_ms
            }
            Self::FailSync { down_ms, .. } | Self::FailBlockSync { down_ms, .. } => *down_ms + 500,
            Self::PowerLossOfAll { down_ms } | Self::KillAll { down_ms } => {
                down_ms.iter().copied().max().unwrap_or(0)
            }
            Self::DiskFull { ms, .. }
            | Self::SlowDisk { ms, .. }
            | Self::Cut { ms, .. }
            | Self::Hold(Hold { ms, .. })
            | Self::Delay { ms, .. }
            | Self::Sick { ms, .. }
            | Self::StrandRequests { ms, .. }
            | Self::StrandCalls { ms, .. }
            | Self::ShortTimeouts { ms, .. }
            | Self::Pause { ms, .. } => *ms,
            Self::InterruptedInstall { behind_ms, then_ms, how, down_ms, .. } => {
                behind_ms + then_ms + how.waits_ms() + down_ms
            }
            Self::ClockJump { .. }
            | Self::MonotonicJump { .. }
            | Self::Transfer { .. }
            | Self::CutClients
            | Self::DamageBlocks { .. }
            | Self::SlowSyncs { .. }
            | Self::LoseNode { .. }
            | Self::LoseLinks { .. } => 0,
        }
    }

    /// Its row in the table of coverage.
    pub(crate) fn name(&self) -> String {
        match self {
            Self::Crash { who, how, .. } => format!("{} {}", how.name(), who.role()),
            Self::PowerLossOfAll { .. } => "power loss of all".to_owned(),
            Self::KillAll { .. } => "kill all".to_owned(),
            Self::Damage { what: Damage::FlippedBit, .. } => "flipped bit".to_owned(),
            Self::Damage { what: Damage::CutShort, .. } => "file cut short".to_owned(),
            Self::DamageBlocks { .. } => "damaged block file".to_owned(),
            Self::Wipe { .. } => "wiped disk".to_owned(),
            Self::DiskFull { .. } => "disk full".to_owned(),
            Self::FailSync { .. } | Self::FailBlockSync { .. } => "failed sync".to_owned(),
            Self::SlowDisk { .. } => "slow disk".to_owned(),
            Self::Cut { cut, how, .. } => format!("{} ({})", cut.name(), how.name()),
            Self::Hold(Hold { pause: None, .. }) => "hold".to_owned(),
            Self::Hold(_) => "hold and pause".to_owned(),
            Self::Delay { .. } => "delay".to_owned(),
            Self::Pause { who, .. } => format!("pause {}", who.role()),
            Self::ClockJump { skew_ms, .. } if *skew_ms < 0 => "clock back".to_owned(),
            Self::ClockJump { .. } => "clock forward".to_owned(),
            Self::MonotonicJump { .. } => "monotonic clock forward".to_owned(),
            Self::ShortTimeouts { .. } => "short timeouts".to_owned(),
            Self::Transfer { .. } => "transfer".to_owned(),
            Self::InterruptedInstall { .. } => "install cut".to_owned(),
            Self::CutClients => "clients cut".to_owned(),
            Self::SlowSyncs { .. } => "slow syncs".to_owned(),
            Self::LoseNode { .. } => "lost node".to_owned(),
            Self::LoseLinks { .. } => "lost links".to_owned(),
            Self::Sick { sickness, .. } => format!("sick: {}", sickness.name()),
            Self::StrandRequests { .. } => "stranded requests".to_owned(),
            Self::StrandCalls { .. } => "stranded calls".to_owned(),
            Self::Terminate { who, .. } => format!("terminate {}", who.role()),
        }
    }
}

impl Who {
    fn role(self) -> &'static str {
        match self {
            Self::Leader(_) => "leader",
            Self::Follower(_) => "follower",
            Self::Node(_) => "node",
        }
    }

    /// A leader mostly, or a follower, or any node.
    pub(crate) fn draw(rng: &mut StdRng, nodes: usize, shards: u32) -> Self {
        match rng.random_range(0..10u32) {
            0..6 => Self::Leader(rng.random_range(0..shards)),
            6..9 => Self::Follower(rng.random_range(0..shards)),
            _ => Self::Node(rng.random_range(0..nodes)),
        }
    }
}

impl Crash {
    pub(crate) fn draw(rng: &mut StdRng) -> Self {
        match (rng.random_range(0..6u32), Changes::draw(rng, 16)) {
            (0, _) => Self::Kill,
            (1, _) => Self::Power,
            (2 | 3, (Changes::All, changes)) => Self::KillAtChange(changes),
            (2 | 3, (_, changes)) => Self::KillAtRareChange(changes),
            (_, (Changes::All, changes)) => Self::PowerAtChange(changes),
            (_, (_, changes)) => Self::PowerAtRareChange(changes),
        }
    }

    /// Whether it dies between two steps, and not when its disk comes to something.
    pub(crate) fn is_at_once(self) -> bool {
        matches!(self, Self::Kill | Self::Power)
    }

    /// How long a node may take to reach the disk operation at which it crashes. This is in addition to its downtime.
    pub(crate) fn waits_ms(self) -> u64 {
        match self {
            Self::KillAtRareChange(_) | Self::PowerAtRareChange(_) => 2000,
            Self::AtStep { .. } => 1500,
            Self::PowerInLongWrite => 800,
            _ => 0,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Kill | Self::KillAtChange(_) | Self::KillAtRareChange(_) => "kill",
            Self::AtStep { power: false, .. } => "kill",
            Self::Power
            | Self::PowerAtChange(_)
            | Self::PowerAtRareChange(_)
            | Self::PowerInLongWrite
            | Self::AtStep { .. } => "power off",
        }
    }
}

impl Cut {
    fn name(self) -> &'static str {
        match self {
            Self::Isolated(_) => "isolated",
            Self::FromNodes(_) => "cut from nodes",
            Self::Mute(_) => "mute",
            Self::Deaf(_) => "deaf",
            Self::Bridge(..) => "bridge",
            Self::FromClients(_) => "cut from clients",
        }
    }

    /// The node that it is aimed at; of a bridge, the first.
    pub(crate) fn target(self) -> Who {
        match self {
            Self::Bridge(first, _) => Who::Node(first),
            Self::Isolated(who) | Self::FromNodes(who) | Self::FromClients(who) => who,
            Self::Mute(who) | Self::Deaf(who) => who,
        }
    }

    /// Any cut; those of one direction only where messages are lost.
    pub(crate) fn draw(rng: &mut StdRng, how: Loss, nodes: usize, shards: u32) -> Self {
        let who = Who::draw(rng, nodes, shards);
        let first = rng.random_range(0..nodes);
        let second = (first + rng.random_range(1..nodes)) % nodes;
        match (rng.random_range(0..6u32), how) {
            (0, _) => Self::Isolated(who),
            (1, _) => Self::Bridge(first, second),
            (2, _) => Self::FromClients(who),
            (3, Loss::Lost) => Self::Mute(who),
            (4, Loss::Lost) => Self::Deaf(who),
            _ => Self::FromNodes(who),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}
