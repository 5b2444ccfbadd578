/// How durable a write is when it is reported as complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// The write is synced, and survives a power loss.
    Always,
    /// The write is in the page cache, and is synced once per second. It survives a crash of the process. A power loss
    /// loses at most about the last second of writes.
    EverySec,
    /// The write is in the page cache, and the operating system decides when to flush it. It survives a crash of the
    /// process.
    Os,
}

/// The node that owns a WAL. Only the owner may open it. An empty ID matches any other.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Owner {
    /// The node's name, for messages.
    pub name: String,
    /// The node's identity.
    pub node: String,
    /// The cluster's id; empty before the node belongs to one.
    pub cluster: String,
}

impl std::fmt::Display for Owner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let short = |id: &str| id.chars().take(8).collect::<String>();
        write!(f, "{} ({}", self.name, short(&self.node))?;
        match self.cluster.is_empty() {
            true => f.write_str(")"),
            false => write!(f, " of cluster {})", short(&self.cluster)),
        }
    }
}

/// The configuration of a [`crate::Wal`].
#[derive(Debug, Clone)]
pub struct WalOptions {
    /// Size of a segment file, in bytes; at most about a 64th of the available space. A single larger batch gets a larger file.
    pub segment_bytes: u64,
    /// How durable a write must be before it completes.
    pub durability: Durability,
    /// The size of the cache of recent entries, in bytes, shared by all groups. Entries that are not written yet stay
    /// in memory even beyond this limit.
    pub cache_bytes: usize,
    /// The most bytes in one batch. A single larger append gets a batch of its own.
    pub batch_bytes_max: usize,
    /// How many segment files are allocated in advance, so that a full disk is noticed before a write needs the space.
    /// When no more can be allocated, the last one is reserved for votes, truncations and the next start.
    pub spare_segments: usize,
    /// [`crate::Wal::space_low`] turns true when less than this many bytes would remain for the log after compaction.
    /// Without any [`crate::GroupSpace`], it is compared with the free space.
    pub reserve_bytes: u64,
    /// Whether the writer fills the space ahead of it with zeros. A sync is much cheaper in space that has been
    /// written before than in space that was only allocated. This applies only in durability mode `always`.
    pub prefill: bool,
    /// Whether the directory must hold a log already ([`crate::Error::Missing`] otherwise).
    pub must_exist: bool,
    /// The node that opens the WAL.
    pub owner: Owner,
}

impl Default for WalOptions {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            durability: Durability::Always,
            cache_bytes: 64 << 20,
            batch_bytes_max: 4 << 20,
            spare_segments: 2,
            reserve_bytes: 256 << 20,
            prefill: true,
            must_exist: false,
            owner: Owner::default(),
        }
    }
}
