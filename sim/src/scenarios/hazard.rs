//! What the parts of a plan must know about each other.

/// Something that one part of a plan does, and that another may be unable to judge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Hazard {
    /// A client adds data or load. Every workload does.
    Traffic,
    /// A fault comes at a planned time. Every kind of fault does.
    TimedFault,
    /// An operator changes the cluster. Every operation does.
    Operator,
    /// A fault comes at a step of an operation, which may overlap with another.
    StepFault,
    /// A fault begins before the previous one has ended.
    Overlap,
    /// A process ends, and its connections with it.
    Crash,
    /// A node stops replying to clients, although its peers hear from it.
    SilentToClients,
    /// A node never returns.
    LostNode,
    /// Requests wait for longer than the workloads' deduplication windows and leases.
    LongOutage,
    /// The clock of one node is wrong.
    WrongClock,
    /// Cluster time departs from the true time.
    WrongClocks,
    /// Cluster time moves forward by more than the deduplication window.
    TimeLeap,
    /// A client needs the true time from the start.
    TrueTime,
    /// Writes get `OOM`.
    FullDisk,
    /// Memory is so short that only a little more data fits.
    LittleMemory,
    /// Queues are so short that requests get `BUSY`.
    ShortQueues,
    /// Even small commands run in several parts.
    SplitCommands,
    /// Some of the nodes' limits are far below their defaults.
    SmallLimits,
    /// Writes are acknowledged before they are synced.
    DeferredSyncs,
    /// Nodes join or leave.
    Membership,
    /// Slots change their shard.
    Migration,
    /// The cluster starts below the newest format level.
    OlderLevel,
    /// The cluster starts at format level 1, which lacks many commands.
    FirstLevel,
}

/// A set of hazards.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Hazards(u32);

impl Hazards {
    pub(super) const fn of(mut hazards: &[Hazard]) -> Self {
        let mut bits = 0;
        while let [first, rest @ ..] = hazards {
            (bits, hazards) = (bits | 1 << *first as u32, rest);
        }
        Self(bits)
    }

    pub(super) const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(super) const fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    pub(super) fn meets(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}
