//! What one connection's client may have cached, and which invalidations it needs.
//!
//! A key is tracked before its read starts, so no later change is missed. An invalidation can overtake the reply to that
//! read, and is then repeated after it.

use super::table::{Change, Mailbox, Position, Table, weight};
use crate::client::Client;
use crate::client::inbox::Invalidation;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use weir_command::request::client::TrackingOptions;
use weir_env::in_place_if_large;

/// NOLOOP remembers this many written keys until the local replica reports their change.
const OWN_WRITES_MAX: usize = 1024;

#[derive(Debug)]
pub(crate) struct Cache {
    /// Without the prefixes.
    pub(crate) options: TrackingOptions,
    pub(crate) redirect_is_broken: bool,
    /// CLIENT CACHING has been sent for the next command.
    pub(crate) opts_next: bool,
    /// The same for the current command or transaction.
    pub(crate) opts_current: bool,
    table: Arc<Table>,
    mailbox: Arc<Mailbox>,
    prefixes: BTreeSet<Bytes>,
    /// Each with a log entry that all its reads are known to reflect.
    keys: BTreeMap<Bytes, Option<Position>>,
    /// The number of the last ticket.
    issued: u64,
    /// The keys of the reads in flight, with the numbers of their tickets, unless they were invalidated since.
    reading: BTreeSet<(Bytes, u64)>,
    /// For NOLOOP: the tickets of the writes in flight, and the finished writes.
    writing: BTreeSet<u64>,
    written: VecDeque<(Position, Bytes)>,
    last_write: Option<Position>,
    /// Changes taken from the mailbox, and `issued` at that time.
    taken: (VecDeque<Change>, u64),
}

/// The keys of a command in flight.
#[derive(Debug, Default)]
pub(crate) struct Ticket {
    number: u64,
    pub(crate) reads: Vec<Bytes>,
    pub(crate) writes: Vec<Bytes>,
    /// Its log entry, once it has ended.
    pub(crate) logged_at: Option<Position>,
}

impl Cache {
    pub(crate) fn new(table: &Arc<Table>, client: &Arc<Client>) -> Cache {
        Cache {
            options: TrackingOptions::default(),
            redirect_is_broken: false,
            opts_next: false,
            opts_current: false,
            table: table.clone(),
            mailbox: table.open(client.clone()),
            prefixes: BTreeSet::new(),
            keys: BTreeMap::new(),
            issued: 0,
            reading: BTreeSet::new(),
            writing: BTreeSet::new(),
            written: VecDeque::new(),
            last_write: None,
            taken: Default::default(),
        }
    }

    pub(crate) fn prefixes(&self) -> &BTreeSet<Bytes> {
        &self.prefixes
    }

    /// Returns false, and adds none, if the table has no room for them.
    pub(crate) fn add_prefixes(&mut self, prefixes: Vec<Bytes>, max: usize) -> bool {
        let fit =
            prefixes.is_empty() || self.table.has_room(prefixes.iter().map(|name| weight(name)).sum(), max);
        for prefix in prefixes.into_iter().filter(|prefix| fit && self.prefixes.insert(prefix.clone())) {
            self.table.add_prefix(self.mailbox.client.id, prefix);
        }
        fit
    }

    /// Tracks the keys of a command that is about to start. Returns the keys that it evicted to stay within `max`.
    pub(crate) fn begin(&mut self, ticket: &mut Ticket, reads_from_leader: bool, max: usize) -> Vec<Bytes> {
        self.issued += 1;
        ticket.number = self.issued;
        // CLIENT CACHING inside a transaction applies to only some of its reads, so all are tracked.
        let opts_inside = std::mem::take(&mut self.opts_next);
        if self.options.opt_in && !self.opts_current && !opts_inside
            || self.options.opt_out && self.opts_current
        {
            ticket.reads.clear();
        }
        if self.options.no_loop && !ticket.writes.is_empty() {
            self.writing.insert(ticket.number);
        }
        let mut evicted = Vec::new();
        for key in &ticket.reads {
            if self.options.broadcast || self.track(key, reads_from_leader, max, &mut evicted) {
                self.reading.insert((key.clone(), ticket.number));
            }
        }
        evicted
    }

    fn track(&mut self, key: &Bytes, reads_from_leader: bool, max: usize, evicted: &mut Vec<Bytes>) -> bool {
        if let Some(reflected) = self.keys.get_mut(key) {
            reflected.take_if(|_| !reads_from_leader);
            return true;
        }
        while !self.table.has_room(weight(key), max) {
            // Always taking the first would never evict most keys.
            let victim =
                self.keys.range(key.clone()..).chain(&self.keys).next().map(|(victim, _)| victim.clone());
            let Some(victim) = victim else { return false };
            self.forget(&victim);
            evicted.push(victim);
        }
        // The argument is a slice of the whole input buffer.
        let key = Bytes::copy_from_slice(key);
        self.table.add_key(self.mailbox.client.id, key.clone());
        self.keys.insert(key, self.last_write.filter(|_| reads_from_leader));
        true
    }

    /// Returns the keys that must be invalidated right after the command's reply.
    pub(crate) fn end(&mut self, mut ticket: Ticket) -> Vec<Bytes> {
        self.writing.remove(&ticket.number);
        self.last_write = ticket.logged_at.or(self.last_write);
        if !self.options.no_loop {
            // A follower applies the write later, and the client must be able to read it now.
            ticket.writes.retain(|key| self.keys.contains_key(key));
            ticket.writes.iter().for_each(|key| self.forget(key));
            ticket.reads.append(&mut ticket.writes);
        } else if let Some(at) = ticket.logged_at {
            let short = ticket.writes.iter().filter(|key| weight(key) <= 4).take(OWN_WRITES_MAX);
            self.written.extend(short.map(|key| (at, Bytes::copy_from_slice(key))));
            self.written.drain(..self.written.len().saturating_sub(OWN_WRITES_MAX));
        }
        ticket.reads.sort();
        ticket.reads.dedup();
        ticket.reads.retain(|key| !self.reading.remove(&(key.clone(), ticket.number)));
        ticket.reads
    }

    /// The next message for the client.
    pub(crate) fn next_invalidation(&mut self) -> Option<Invalidation> {
        loop {
            if self.taken.0.is_empty() {
                self.taken = (self.mailbox.take(), self.issued);
            }
            // The changes may be those of a write whose log entry is not known yet.
            if self.writing.first().is_some_and(|number| *number <= self.taken.1) {
                return None;
            }
            let Change::Key { key, at, is_attributable } = self.taken.0.pop_front()? else {
                self.forget_all();
                return Some(Invalidation::Everything);
            };
            let is_news = match self.keys.get(&key) {
                Some(reflected) => reflected.is_none_or(|(shard, index)| shard != at.0 || index < at.1),
                None => self.options.broadcast,
            };
            let is_own = is_attributable && self.written.iter().any(|own| own.0 == at && own.1 == key);
            if is_news && !is_own {
                self.forget(&key);
                return Some(Invalidation::Key(key));
            }
        }
    }

    fn forget(&mut self, key: &Bytes) {
        self.reading.extract_if((key.clone(), 0)..=(key.clone(), u64::MAX), |_| true).for_each(drop);
        if self.keys.remove(key).is_some() {
            self.table.remove_key(self.mailbox.client.id, key.clone());
        }
    }

    fn forget_all(&mut self) {
        self.reading.clear();
        // After a power loss with deferred syncing, a log can go back below this position.
        self.last_write = None;
        let keys = std::mem::take(&mut self.keys);
        in_place_if_large(keys.len() * 256, || {
            keys.into_keys().for_each(|key| self.table.remove_key(self.mailbox.client.id, key));
        });
    }
}

impl Drop for Cache {
    fn drop(&mut self) {
        self.forget_all();
        self.table.close(self.mailbox.client.id, std::mem::take(&mut self.prefixes));
        self.mailbox.client.update(|state| state.tracking = None);
    }
}
