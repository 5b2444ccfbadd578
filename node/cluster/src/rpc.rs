//! The calls between nodes, apart from Raft.

macro_rules! calls {
    ($($(#[$doc:meta])+ $name:ident = $number:literal,)+) => {
        /// A peer call. The numbers are part of the wire format and never change.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[repr(u16)]
        pub enum Rpc {
            $($(#[$doc])+ $name = $number,)+
        }

        impl Rpc {
            /// Returns `None` for a call that this version does not know.
            pub fn from_number(number: u16) -> Option<Rpc> {
                match number {
                    $($number => Some(Rpc::$name),)+
                    _ => None,
                }
            }
        }
    };
}

calls! {
    /// Returns a node's identity and settings during bootstrap. Open to non-members with a credential.
    Hello = 1,
    /// Exchanges leadership, disk state and clock readings.
    Announce = 2,
    /// Asks the meta leader to propose a change of the cluster map.
    ChangeMap = 3,
    /// Returns once the peer has the map of an epoch (a little-endian `u64`).
    HasMap = 4,
    /// Executes commands at a shard's leader.
    Forward = 5,
    /// Delivers Pub/Sub messages.
    Publish = 6,
    /// Adds or replaces a node. Open to non-members with a credential.
    Join = 7,
    /// Coordinates membership changes and upgrades.
    Membership = 8,
    /// Exchanges addresses and newer cluster maps, without a quorum.
    Gossip = 9,
    /// Returns a node's part of `weir status`.
    Report = 10,
    /// Exchanges the evidence that detects a rolled-back data directory.
    Witness = 11,
    /// Compares the checksums of replicas.
    Checksum = 12,
    /// Returns the sizes of the slots that a node leads, and its room for more.
    Usage = 13,
    /// Makes and reads the clones of an export, and computes the digests of keys.
    Export = 14,
    /// Publishes the archive's progress, and probes its destination.
    Archive = 15,
    /// Executes a node's part of a command on the plain port that covers all nodes.
    Broadcast = 16,
    /// As [`Rpc::Publish`], and returns the number of receivers of each message.
    PublishCounted = 17,
    /// As [`Rpc::Forward`], from a node that is above its `maxmemory`.
    ForwardOutOfMemory = 18,
    /// Ranks and sums the streams of the shards that a node leads.
    Streams = 19,
    /// Returns stream blocks to a replica whose own copy is damaged.
    Blocks = 20,
    /// Waits for changes in the numbers of a node's subscribers.
    Subscriptions = 21,
    /// Waits for keys of a shard to change, for client-side caching.
    Changes = 22,
    /// Serves a feed for a standby cluster, or reports how far a standby's shards are.
    Standby = 23,
    /// Returns which of the given forwarded clients are blocked at the node's shards.
    Blocked = 24,
    /// Asks a node that has forwarded commands whether it still waits for their replies.
    Presence = 25,
    /// Fences a forwarded call whose reply was lost, and returns its outcome.
    Inquiry = 26,
}

impl Rpc {
    /// Whether a peer's error says that it does not know the call. All versions use the same prefix.
    pub fn is_unknown_call(reason: &str) -> bool {
        reason.starts_with("unknown call ")
    }

    /// The number on the wire.
    pub const fn number(self) -> u16 {
        self as u16
    }
}
