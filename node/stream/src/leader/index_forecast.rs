//! Estimates what a command adds to indexes, including the pauses and filters of their groups.

use crate::command::{Command, DeliveryCommand, Element, GroupChange, Placement, RecordCommand, sets_policy};
use crate::machine::Machine;
use crate::stream::{Flow, KEY_BYTES, ROW_BYTES, Stream};
use weir_types::Database;

/// The most that one entry adds to one index. Its ordering key is then new, and has the longest possible name.
pub(crate) const ENTRY_BYTES_MAX: u64 = ROW_BYTES + KEY_BYTES + 128;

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

/// The most that admitting the open block adds to one index.
pub(super) fn open_block_bytes(stream: &Stream) -> u64 {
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
                if matches!(**command, sets_policy!()));
        });
        creates
    }
}

impl Machine {
    /// Estimates what `command` adds to indexes. Writes that are not applied yet may give a stream up to
    /// `indexes_ahead` more indexes.
    ///
    /// Admission and sweeps count as nothing, because the leader sizes them to fit. So does the release of held jobs,
    /// which must never be refused. Quotas bound what it adds.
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
    pub(super) fn owed_key_bytes(&self) -> u64 {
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
        let has_quotas =
            |key: &[u8]| stream(key).map(Stream::bookkeeping).is_some_and(|all| all.quotas == all.policies);
        // Quotas already bound what an append adds.
        let append = |key: &[u8]| {
            let unbounded = if has_quotas(key) { 0 } else { index_count(key) };
            unbounded.saturating_add(indexes_ahead).saturating_mul(ENTRY_BYTES_MAX)
        };
        // Writes that are not applied yet may fill the open block.
        let full_block = u64::from(self.settings.stream_node_max_entries) * ENTRY_BYTES_MAX;
        let catch_up =
            |key: &[u8]| stream(key).map_or(0, open_block_bytes).max(full_block).max(ENTRY_BYTES_MAX);
        let if_indexed = |key: &[u8], more: u64| {
            if index_count(key) > 0 || indexes_ahead > 0 { catch_up(key) + more } else { 0 }
        };
        let new_index = |key: &[u8], group: &[u8], settings_bytes: usize, sets_key_field: bool| {
            let pending =
                stream(key).and_then(|stream| stream.groups.get(group)).map_or(0, |one| one.pending().len());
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
                DeliveryCommand::SetPolicy { key, .. } => (if_indexed(key, 0), 0),
                DeliveryCommand::SetLimits { key, group, .. }
                | DeliveryCommand::SetSelection { key, group, .. }
                | DeliveryCommand::SetOptions { key, group, .. } => new_index(
                    key,
                    group,
                    command.weight(),
                    command.policy_update().limits.key_field.is_some(),
                ),
                DeliveryCommand::Records { key, command: RecordCommand::Submit(job) }
                    if !self.knows_job(database, key, &job.id) =>
                {
                    (append(key), 0)
                }
                DeliveryCommand::Pause { value: Some(_), .. } => (ENTRY_BYTES_MAX, 0),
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
