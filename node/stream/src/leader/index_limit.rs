//! Bounds the memory of all indexes of a node, including the pauses and filters of their groups.
//!
//! Indexes count toward `maxmemory`. Workers can free memory only by finishing indexed entries, so indexes may also use
//! [`INDEX_RESERVE_BYTES`] beyond it. One half of that reserve is the *pool*, which goes to the first group that needs
//! it. The other half is divided into one *share* per group, so that no group can take the memory that another one
//! needs to drain its backlog. While the other data leaves the *headroom* of `maxmemory` free, the leader's admission
//! gets a smaller pool and smaller shares that fit into the headroom, so that it does not cause OOM errors.
//!
//! The leader enforces the bound before it proposes a command. Apply knows nothing of it.

use super::MemoryLimit;
use crate::command::{Command, DeliveryCommand, Element, GroupChange, Placement, Stamp};
use crate::machine::Machine;
use crate::stream::{Flow, KEY_BYTES, ROW_BYTES, Stream};
use weir_types::Database;

/// The memory that the indexes of a node may use in addition to what the other data leaves of `maxmemory`.
const INDEX_RESERVE_BYTES: u64 = 8 << 20;
const POOL_BYTES: u64 = INDEX_RESERVE_BYTES / 2;
/// The part of the pool that admission leaves for commands, such as XGROUP PAUSE.
const POOL_KEPT_BYTES: u64 = 1 << 20;
/// The most that a group takes from the pool in one round.
const POOL_STEP_BYTES: u64 = 256 << 10;
/// The leader stops indexing ahead of the workers when `maxmemory` divided by this number is left, so that producers
/// can still append.
const HEADROOM_DIVISOR: u64 = 8;
/// Unless the other data reaches into the headroom, the pool and the shares are each the headroom divided by this
/// number.
const HEADROOM_PARTS: u64 = 3;

/// The most that one entry adds to one index. Its ordering key is then new, and has the longest possible name.
pub(crate) const ENTRY_BYTES_MAX: u64 = ROW_BYTES + KEY_BYTES + 128;

/// The bound on a node's indexes, as one of its shards sees it.
#[doc(hidden)]
#[derive(Debug, Clone, Copy)]
pub struct IndexLimit {
    pub memory: MemoryLimit,
    /// The memory of the indexes in the node's other shards.
    pub index_bytes_elsewhere: u64,
    /// The number of groups in all shards of the node. It includes those without an index, because it must not grow
    /// while the node is full.
    pub groups: u64,
    /// The most groups of the node that their leaders may be indexing at the same time.
    pub concurrent_groups: u64,
}

/// How much one round of admission may add to an index.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IndexAllowance {
    /// A round admits at least one entry, even if that needs more.
    pub(crate) bytes: u64,
    /// Whether apply may also admit the entries of the open block.
    pub(crate) catches_up: bool,
}

impl IndexAllowance {
    /// The allowance on a node without `maxmemory`.
    pub const UNLIMITED: IndexAllowance = IndexAllowance { bytes: u64::MAX, catches_up: true };
}

/// Why a group's index may not grow now.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IndexShortage {
    /// The group has indexed entries that its workers can take first.
    Limited,
    /// The group can deliver nothing until one of its ordering keys is unblocked, or memory is freed.
    Stalled,
}

/// An estimate of what a command adds to indexes. It errs on the high side.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default)]
pub struct IndexForecast {
    pub bytes: u64,
    /// The number of indexes that a stream may gain. Later appends grow those too.
    pub indexes: u64,
}

impl IndexForecast {
    /// Adds the forecast of a later command.
    pub fn add(&mut self, later: IndexForecast) {
        self.bytes = self.bytes.saturating_add(later.bytes);
        self.indexes = self.indexes.saturating_add(later.indexes);
    }
}

impl IndexLimit {
    fn index_bytes(&self, machine: &Machine) -> u64 {
        self.index_bytes_elsewhere + machine.flow_bytes()
    }

    /// The bytes that indexes may still take from `maxmemory` and from the pool. The pool is available however far the
    /// other data exceeds `maxmemory`.
    pub fn room(&self, machine: &Machine) -> u64 {
        let index_bytes = self.index_bytes(machine);
        let other_bytes = self.memory.used_bytes(machine).saturating_sub(index_bytes);
        self.memory
            .bytes_max
            .saturating_sub(other_bytes)
            .saturating_add(POOL_BYTES)
            .saturating_sub(index_bytes)
    }

    /// Whether dead letters may be appended. They may while only the indexes put the node above `maxmemory`, because
    /// an exhausted entry blocks its ordering key, and so keeps its index from shrinking.
    pub fn allows_dead_letters(&self, machine: &Machine) -> bool {
        let excess = self.memory.used_bytes(machine).saturating_sub(self.memory.bytes_max);
        excess <= self.index_bytes(machine).min(INDEX_RESERVE_BYTES)
    }

    /// The bytes that admission may still take from the pool, and the size of all shares together.
    fn reserve(&self, machine: &Machine) -> (u64, u64) {
        let (pool, shares) =
            (self.room(machine).saturating_sub(POOL_KEPT_BYTES), INDEX_RESERVE_BYTES - POOL_BYTES);
        let (used, headroom) = (self.memory.used_bytes(machine), self.memory.bytes_max / HEADROOM_DIVISOR);
        let headroom_start = self.memory.bytes_max - headroom;
        if used.saturating_sub(self.index_bytes(machine)) >= headroom_start {
            return (pool, shares);
        }
        let part = headroom / HEADROOM_PARTS;
        (pool.min((headroom_start + part).saturating_sub(used)), shares.min(part))
    }

    /// How much the leader may add to the index of a group now.
    ///
    /// # Errors
    /// The group has to wait for memory.
    pub fn allowance(
        &self,
        machine: &Machine,
        (database, key, group): (Database, &[u8], &[u8]),
    ) -> Result<IndexAllowance, IndexShortage> {
        let stream = machine.keyspace.database(database).and_then(|keys| keys.get(key)?.stream());
        let Some((stream, flow)) =
            stream.and_then(|stream| Some((stream, stream.groups.get(group)?.index()?)))
        else {
            return Ok(IndexAllowance { bytes: 0, catches_up: false });
        };
        // The group delivers nothing, and so frees nothing, until these entries have their keys. Their memory was
        // checked when the policy was set.
        if flow.has_started_without_key() {
            return Ok(IndexAllowance { bytes: u64::MAX, catches_up: false });
        }
        // The rounds in flight are not visible yet, so each one takes only a part of the free memory.
        let part_of = |bytes: u64| bytes / 2 / self.concurrent_groups.max(1);
        let headroom = self.memory.bytes_max / HEADROOM_DIVISOR;
        let free = part_of(self.memory.room(machine).unwrap_or(0).saturating_sub(headroom));

        let (pool, shares) = self.reserve(machine);
        let share = (shares / self.groups.max(1)).max(1);
        let unused_share = share.saturating_sub(flow.working_bytes());
        let is_share_low = unused_share < share.div_ceil(2);
        let pool = part_of(pool).min(POOL_STEP_BYTES);
        let reserved = match flow.has_ready_keys() {
            // Wait until a round is worth its log entry.
            true if is_share_low => 0,
            // A group that has never delivered may have no workers, so it first has to use its own share.
            false if is_share_low || flow.state.turn > 0 => unused_share.max(whole_entries(pool)),
            _ => unused_share,
        };
        match reserved.max(whole_entries(free)) {
            0 if flow.has_ready_keys() => Err(IndexShortage::Limited),
            0 => Err(IndexShortage::Stalled),
            bytes => Ok(IndexAllowance { bytes, catches_up: free >= open_block_bytes(stream) }),
        }
    }

    /// Whether `command` must be refused, because one of its writes would grow the indexes and leave no
    /// [room](IndexLimit::room), or would leave too little for the ordering keys of a group's pending entries.
    ///
    /// Near the limit, the check runs the writes on a clone, and so may take long.
    pub fn is_exceeded_by(&self, command: &Command, machine: &Machine) -> bool {
        let bytes = machine.index_forecast(command, 0).bytes;
        if bytes == 0 || bytes < self.room(machine) {
            return false;
        }
        let mut machine = machine.clone();
        command.writes().into_iter().any(|(database, write)| {
            let write = write.clone().in_database(database);
            let (may_grow, before) = (machine.index_forecast(&write, 0).bytes > 0, machine.flow_bytes());
            let owed_before = write.may_create_index().then(|| machine.owed_key_bytes());
            machine.apply(Stamp { now_ms: machine.last_stamp_ms() }, &write, false);
            let room = self.room(&machine);
            may_grow && machine.flow_bytes() > before && room == 0
                || owed_before.is_some_and(|owed| machine.owed_key_bytes() > owed.max(room))
        })
    }

    /// As [`IndexLimit::is_exceeded_by`], for a command that takes several log entries. It leaves a margin for what
    /// the indexes gain between them, so that no later part has to be refused.
    pub fn is_exceeded_by_parts(&self, command: &Command, machine: &Machine) -> bool {
        let mut limit = *self;
        limit.index_bytes_elsewhere += POOL_KEPT_BYTES;
        limit.memory.bytes_elsewhere += POOL_KEPT_BYTES;
        limit.is_exceeded_by(command, machine)
    }
}

/// Rounds down to the memory of a whole number of entries.
fn whole_entries(bytes: u64) -> u64 {
    bytes - bytes % ENTRY_BYTES_MAX
}

/// The most that admitting the open block adds to one index.
fn open_block_bytes(stream: &Stream) -> u64 {
    stream.entries.open.as_ref().map_or(0, |open| u64::from(open.live)) * ENTRY_BYTES_MAX
}

impl Placement {
    /// The most that admitting the entry adds to an index.
    pub(crate) fn index_bytes(&self) -> u64 {
        ROW_BYTES + self.key.as_ref().map_or(0, |name| KEY_BYTES + name.len() as u64)
    }
}

impl Command {
    /// Whether the command may give a group an index. No other command grows indexes in a shard that has none.
    #[doc(hidden)]
    pub fn may_create_index(&self) -> bool {
        let mut creates = false;
        self.walk(&mut |element, _| {
            creates |= matches!(element, Element::Command(Command::Delivery(command))
                if matches!(**command, DeliveryCommand::SetLimits { .. } | DeliveryCommand::SetSelection { .. }));
        });
        creates
    }
}

impl Machine {
    /// Estimates what `command` adds to indexes. Writes that are not applied yet may give a stream up to
    /// `indexes_ahead` more indexes.
    ///
    /// Admission and sweeps count as nothing, because the leader sizes them to fit.
    #[doc(hidden)]
    pub fn index_forecast(&self, command: &Command, indexes_ahead: u64) -> IndexForecast {
        let mut forecast = IndexForecast::default();
        if indexes_ahead == 0 && self.flow_bytes() == 0 && !command.may_create_index() {
            return forecast;
        }
        command.walk(&mut |element, context| {
            if let Element::Command(write) = element {
                let indexes_ahead = indexes_ahead.saturating_add(forecast.indexes);
                forecast.add(self.own_index_forecast(context.database, write, indexes_ahead));
            }
        });
        forecast
    }

    /// The most that the ordering keys of already delivered entries will add to the shard's indexes. The leader reads
    /// those keys whatever memory is left.
    fn owed_key_bytes(&self) -> u64 {
        let flows = self.groups_to_admit().filter_map(|(database, key, group)| {
            self.keyspace.database(database)?.get(key)?.stream()?.groups.get(group)?.index()
        });
        let entries: u64 = flows.filter(|flow| flow.is_keyed()).map(Flow::started_without_key).sum();
        entries * (ENTRY_BYTES_MAX - ROW_BYTES)
    }

    /// The forecast for one write, without the commands that it wraps.
    fn own_index_forecast(&self, database: Database, write: &Command, indexes_ahead: u64) -> IndexForecast {
        let stream = |key: &[u8]| self.keyspace.database(database)?.get(key)?.stream();
        let index_count = |key: &[u8]| stream(key).map_or(0, Stream::index_count);
        let append =
            |key: &[u8]| index_count(key).saturating_add(indexes_ahead).saturating_mul(ENTRY_BYTES_MAX);
        // Writes that are not applied yet may fill the open block.
        let full_block = u64::from(self.settings.stream_node_max_entries) * ENTRY_BYTES_MAX;
        let catch_up =
            |key: &[u8]| stream(key).map_or(0, open_block_bytes).max(full_block).max(ENTRY_BYTES_MAX);
        let if_indexed = |key: &[u8], more: u64| if append(key) > 0 { catch_up(key) + more } else { 0 };
        let new_index = |key: &[u8], group: &[u8], settings_bytes: usize, sets_key_field: bool| {
            let pending =
                stream(key).and_then(|stream| stream.groups.get(group)).map_or(0, |one| one.pending.len());
            let pending_bytes = match sets_key_field && pending > 0 {
                true => pending * ENTRY_BYTES_MAX + self.owed_key_bytes(),
                false => pending * ROW_BYTES,
            };
            ((size_of::<Flow>() + settings_bytes) as u64 + pending_bytes + catch_up(key), 1)
        };
        let (bytes, indexes) = match write {
            Command::Xadd(add) => (append(&add.key), 0),
            // Scattered IDs may take more memory than those of a backlog.
            Command::Xnack(nack) if nack.force => {
                (if_indexed(&nack.key, nack.ids.len() as u64 * 2 * ROW_BYTES), 0)
            }
            Command::Xgroup { key, change: GroupChange::SetId { .. }, .. } => (if_indexed(key, 0), 0),
            Command::Copy { from, .. } | Command::CopyTo { from, .. } => {
                (stream(from).map_or(0, Stream::flow_bytes), index_count(from))
            }
            Command::Rename { from, .. } | Command::Move { key: from, .. } => (0, index_count(from)),
            Command::SwapDatabases(..) => (0, self.stats().groups),
            Command::Delivery(command) => match &**command {
                DeliveryCommand::SetLimits { key, group, limits, .. }
                | DeliveryCommand::SetSelection { key, group, limits, .. } => {
                    new_index(key, group, command.weight(), limits.key_field.is_some())
                }
                DeliveryCommand::SetPolicy { key, .. } => (if_indexed(key, 0), 0),
                DeliveryCommand::Pause { value: Some(_), .. } | DeliveryCommand::Replay { .. } => {
                    (ENTRY_BYTES_MAX, 0)
                }
                DeliveryCommand::DeadLetter { target, letters, .. } => {
                    (append(target).saturating_mul(letters.len() as u64), 0)
                }
                _ => (0, 0),
            },
            _ => (0, 0),
        };
        IndexForecast { bytes, indexes }
    }

    /// How many entries can be appended to a stream before its indexes may have grown by `bytes`. It is at least 1.
    pub(crate) fn appends_within(&self, database: Database, key: &[u8], bytes: u64) -> usize {
        let stream = self.keyspace.database(database).and_then(|keys| keys.get(key)?.stream());
        let appends = bytes.checked_div(stream.map_or(0, Stream::index_count) * ENTRY_BYTES_MAX);
        appends.and_then(|appends| usize::try_from(appends).ok()).unwrap_or(usize::MAX).max(1)
    }
}
