//! Which connections track which keys and prefixes. As in Redis, a name is tracked in all databases.

use crate::client::{Client, Kind};
use crate::feed::Feed;
use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::Notify;
use weir_cluster::ShardId;
use weir_shard::ChangeSink;

/// The approximate memory of one tracked name.
const ENTRY_BYTES: usize = 250;
/// A connection with more unsent changes than this gets one flush instead.
const MAILBOX_WEIGHT_MAX: usize = 16_384;

/// How many entries a name counts as towards `tracking-table-max-keys`.
pub(super) fn weight(name: &[u8]) -> usize {
    1 + name.len() / ENTRY_BYTES
}

/// An entry in a shard's log.
pub(crate) type Position = (ShardId, u64);

/// A change that may invalidate cached keys. It is sent between nodes, so the order of variants is permanent.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Change {
    /// See [`ChangeSink::key_changed`].
    Key {
        key: Bytes,
        at: Position,
        is_attributable: bool,
    },
    Everything,
    /// See [`ChangeSink::any_key_changed`]. Versions before 0.1.3 are sent [`Change::Everything`] instead.
    Flush(Position),
}

/// The changes that one connection has yet to handle.
#[derive(Debug)]
pub(super) struct Mailbox {
    pub(super) client: Arc<Client>,
    /// The queued changes, and the total weight of their keys.
    changes: Mutex<(VecDeque<Change>, usize)>,
}

impl Mailbox {
    fn put(&self, change: &Change) {
        let (changes, total) = &mut *self.changes.lock();
        match change {
            _ if matches!(changes.front(), Some(Change::Everything)) => {}
            Change::Key { key, .. } if *total + weight(key) <= MAILBOX_WEIGHT_MAX => {
                *total += weight(key);
                changes.push_back(change.clone());
            }
            Change::Flush(_) if *total < MAILBOX_WEIGHT_MAX => {
                *total += 1;
                changes.push_back(change.clone());
            }
            _ => *changes = [Change::Everything].into(),
        }
        self.client.wake();
    }

    pub(super) fn take(&self) -> VecDeque<Change> {
        std::mem::take(&mut *self.changes.lock()).0
    }
}

#[derive(Debug, Default)]
pub(crate) struct Table {
    entries: Mutex<Entries>,
    /// The total weight of all entries. Apply reports no changes while it is 0.
    weight: AtomicUsize,
    /// The changes of the local replicas, for nodes that lack one.
    pub(super) feed: Feed<(ShardId, Change)>,
    /// Signalled when a connection turns tracking on.
    pub(super) opened: Notify,
}

#[derive(Debug, Default)]
struct Entries {
    mailboxes: BTreeMap<u64, Arc<Mailbox>>,
    /// Each tracked key with the ID of a client that tracks it.
    keys: BTreeSet<(Bytes, u64)>,
    /// Each tracked prefix with a client ID, grouped by length, so that a key needs one lookup per length.
    prefixes: BTreeMap<usize, BTreeSet<(Bytes, u64)>>,
}

impl Table {
    pub(crate) fn new(run: u64) -> Table {
        Table { feed: Feed::new(run), ..Table::default() }
    }

    /// The numbers of connections, keys and prefixes.
    pub(crate) fn counts(&self) -> [usize; 3] {
        let entries = self.entries.lock();
        [entries.mailboxes.len(), entries.keys.len(), entries.prefixes.values().map(BTreeSet::len).sum()]
    }

    pub(super) fn has_plain_clients(&self) -> bool {
        self.entries.lock().mailboxes.values().any(|mailbox| mailbox.client.kind == Kind::Whole)
    }

    pub(super) fn has_room(&self, more: usize, max: usize) -> bool {
        max == 0 || self.weight.load(Ordering::SeqCst) + more <= max
    }

    pub(super) fn open(&self, client: Arc<Client>) -> Arc<Mailbox> {
        let mailbox = Arc::new(Mailbox { client, changes: Mutex::default() });
        self.entries.lock().mailboxes.insert(mailbox.client.id, mailbox.clone());
        self.opened.notify_one();
        mailbox
    }

    pub(super) fn close(&self, client: u64, prefixes: BTreeSet<Bytes>) {
        let mut entries = self.entries.lock();
        entries.mailboxes.remove(&client);
        for prefix in prefixes {
            self.weight.fetch_sub(weight(&prefix), Ordering::SeqCst);
            entries.prefixes.entry(prefix.len()).or_default().remove(&(prefix, client));
        }
        entries.prefixes.retain(|_, prefixes| !prefixes.is_empty());
    }

    pub(super) fn add_prefix(&self, client: u64, prefix: Bytes) {
        self.weight.fetch_add(weight(&prefix), Ordering::SeqCst);
        self.entries.lock().prefixes.entry(prefix.len()).or_default().insert((prefix, client));
    }

    pub(super) fn add_key(&self, client: u64, key: Bytes) {
        self.weight.fetch_add(weight(&key), Ordering::SeqCst);
        self.entries.lock().keys.insert((key, client));
    }

    pub(super) fn remove_key(&self, client: u64, key: Bytes) {
        self.weight.fetch_sub(weight(&key), Ordering::SeqCst);
        self.entries.lock().keys.remove(&(key, client));
    }

    /// Passes a change to the connections that it concerns. Only the plain port serves shards that are `remote`.
    pub(super) fn distribute(&self, change: &Change, remote: bool) {
        let entries = self.entries.lock();
        let put = |mailbox: &Arc<Mailbox>| {
            if !remote || mailbox.client.kind == Kind::Whole {
                mailbox.put(change);
            }
        };
        let Change::Key { key, .. } = change else { return entries.mailboxes.values().for_each(put) };
        let prefixes = entries.prefixes.range(..=key.len()).map(|(len, names)| (key.slice(..*len), names));
        for (name, names) in prefixes.chain([(key.clone(), &entries.keys)]) {
            let clients = names.range((name.clone(), 0)..=(name, u64::MAX));
            clients.filter_map(|(_, client)| entries.mailboxes.get(client)).for_each(put);
        }
    }
}

/// Connects a local replica to the table.
pub(crate) struct ReplicaSink {
    pub(crate) table: Arc<Table>,
    pub(crate) shard: ShardId,
}

impl ReplicaSink {
    fn report(&self, bytes: usize, change: Change) {
        self.table.distribute(&change, false);
        self.table.feed.push(bytes, || (self.shard, change));
    }
}

impl ChangeSink for ReplicaSink {
    fn is_active(&self) -> bool {
        self.table.weight.load(Ordering::SeqCst) > 0 || self.table.feed.is_recording()
    }

    fn key_changed(&self, index: u64, key: &[u8], is_attributable: bool) {
        let change =
            Change::Key { key: Bytes::copy_from_slice(key), at: (self.shard, index), is_attributable };
        self.report(key.len(), change);
    }

    fn any_key_changed(&self, index: u64) {
        self.report(0, Change::Flush((self.shard, index)));
    }

    fn everything_changed(&self) {
        self.report(0, Change::Everything);
    }
}
