//! What one connection's client may have cached, and which invalidations it needs.
//!
//! A key is tracked before its read starts, so no later change is missed. The local replica may report a change long after
//! the leader has served a read that saw it. Each reply therefore comes with a log position that it reflects, and only
//! later changes invalidate it. A change that arrives while the read is in flight is compared once the reply is there.

use super::table::{Change, Mailbox, Position, Table, weight};
use crate::client::Client;
use crate::client::inbox::Invalidation;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;
use weir_cluster::ShardId;
use weir_command::request::client::TrackingOptions;
use weir_env::in_place_if_large;

/// NOLOOP remembers this many written keys until the local replica reports their change.
const OWN_WRITES_MAX: usize = 1024;

#[derive(Debug)]
pub(crate) struct Cache {
    /// The options of CLIENT TRACKING, without the prefixes.
    pub(crate) options: TrackingOptions,
    pub(crate) redirect_is_broken: bool,
    /// CLIENT CACHING has been sent for the next command.
    pub(crate) opts_next: bool,
    /// CLIENT CACHING applies to the current command or transaction.
    pub(crate) opts_current: bool,
    table: Arc<Table>,
    mailbox: Arc<Mailbox>,
    prefixes: BTreeSet<Bytes>,
    /// The tracked keys, each with the oldest state that the client may have cached. That is `None` while all reads of
    /// the key are in flight.
    keys: BTreeMap<Bytes, Option<Point>>,
    /// The number of the last ticket.
    issued: u64,
    /// The reads in flight by key and ticket, each with the latest change since it began. A read that has been removed from
    /// here is invalidated after its reply.
    reading: BTreeMap<(Bytes, u64), Option<Point>>,
    /// Each shard's latest flush that was not sent, because only reads in flight could depend on it.
    withheld_flushes: BTreeMap<ShardId, u64>,
    /// The log position that the latest reply reflects.
    last_reply: Point,
    /// For NOLOOP: the tickets of the writes in flight, and the finished writes.
    writing: BTreeSet<u64>,
    written: VecDeque<(Position, Bytes)>,
    /// The connection's latest finished write, which its later reads at the leader reflect.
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
    /// The command's log entry. It is set when the command has finished.
    pub(crate) logged_at: Option<Position>,
    /// A log entry that the reply is known to reflect. It is set when the command has finished.
    pub(crate) reflected_at: Option<Position>,
    /// Whether only the leader can serve the command.
    pub(crate) runs_at_leader: bool,
}

/// When a read or a change happened.
#[derive(Debug, Clone, Copy)]
enum Point {
    At(Position),
    /// Unknown, or in several shards: a name is tracked in all databases, and slots move.
    Unknown,
}

impl Point {
    fn of(position: Option<Position>) -> Point {
        position.map_or(Point::Unknown, Point::At)
    }

    /// Whether a read at this point has certainly seen `change`.
    fn reflects(self, change: Point) -> bool {
        matches!((self, change), (Point::At(read), Point::At(change)) if read.0 == change.0 && read.1 >= change.1)
    }

    /// Whether a read at this point may have returned data that `flush` changed.
    fn is_outdated_by_flush(self, flush: Position) -> bool {
        !matches!(self, Point::At((shard, index)) if shard != flush.0 || index >= flush.1)
    }

    /// Combines two points of one shard, with the index that `pick` chooses.
    fn merge(self, other: Option<Point>, pick: fn(u64, u64) -> u64) -> Point {
        match (self, other) {
            (_, None) => self,
            (Point::At(one), Some(Point::At(other))) if one.0 == other.0 => {
                Point::At((one.0, pick(one.1, other.1)))
            }
            _ => Point::Unknown,
        }
    }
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
            reading: BTreeMap::new(),
            withheld_flushes: BTreeMap::new(),
            last_reply: Point::Unknown,
            writing: BTreeSet::new(),
            written: VecDeque::new(),
            last_write: None,
            taken: Default::default(),
        }
    }

    pub(crate) fn prefixes(&self) -> &BTreeSet<Bytes> {
        &self.prefixes
    }

    /// Adds prefixes for BCAST mode. Returns `false`, and adds none, if the table has no room for them.
    pub(crate) fn add_prefixes(&mut self, prefixes: Vec<Bytes>, max: usize) -> bool {
        let fit =
            prefixes.is_empty() || self.table.has_room(prefixes.iter().map(|name| weight(name)).sum(), max);
        for prefix in prefixes.into_iter().filter(|prefix| fit && self.prefixes.insert(prefix.clone())) {
            self.table.add_prefix(self.mailbox.client.id, prefix);
        }
        fit
    }

    /// Tracks the keys of a command that is about to start. Returns the keys that it evicted to stay within `max`.
    pub(crate) fn begin(&mut self, ticket: &mut Ticket, max: usize) -> Vec<Bytes> {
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
            if self.options.broadcast || self.track(key, max, &mut evicted) {
                self.reading.insert((key.clone(), ticket.number), None);
            }
        }
        evicted
    }

    fn track(&mut self, key: &Bytes, max: usize, evicted: &mut Vec<Bytes>) -> bool {
        if self.keys.contains_key(key) {
            return true;
        }
        while !self.table.has_room(weight(key), max) {
            // The victim is the next key after the new one. Always evicting the first key would spare most keys
            // forever.
            let victim =
                self.keys.range(key.clone()..).chain(&self.keys).next().map(|(victim, _)| victim.clone());
            let Some(victim) = victim else { return false };
            self.forget(&victim);
            evicted.push(victim);
        }
        // The key is copied, because the argument is a slice of the whole input buffer.
        let key = Bytes::copy_from_slice(key);
        self.table.add_key(self.mailbox.client.id, key.clone());
        self.keys.insert(key, None);
        true
    }

    /// Returns the keys that must be invalidated right after the command's reply.
    pub(crate) fn end(&mut self, mut ticket: Ticket) -> Vec<Bytes> {
        self.writing.remove(&ticket.number);
        // `reflected_at` can be older than the connection's last write, because a pipelined read starts before the
        // write ahead of it has finished.
        let own_write = self.last_write.filter(|_| ticket.runs_at_leader);
        self.last_reply = Point::of(match (ticket.reflected_at, own_write) {
            (Some(named), Some(own)) if named.0 == own.0 => Some((own.0, named.1.max(own.1))),
            (named, _) => named,
        });
        self.last_write = ticket.logged_at.or(self.last_write);
        let mut stale = Vec::new();
        if !self.options.no_loop {
            // A follower applies the write later, and the client must be able to read it now.
            for key in ticket.writes {
                if self.keys.contains_key(&key) && self.note_change(&key, Point::of(ticket.logged_at)) {
                    stale.push(key);
                }
            }
        } else if let Some(at) = ticket.logged_at {
            let short = ticket.writes.iter().filter(|key| weight(key) <= 4).take(OWN_WRITES_MAX);
            self.written.extend(short.map(|key| (at, Bytes::copy_from_slice(key))));
            self.written.drain(..self.written.len().saturating_sub(OWN_WRITES_MAX));
        }
        ticket.reads.sort();
        ticket.reads.dedup();
        for key in ticket.reads {
            if !self.end_read(&key, ticket.number, self.last_reply) {
                stale.push(key);
            }
        }
        if self.reading.is_empty() {
            self.withheld_flushes.clear();
        }
        stale.sort();
        stale.dedup();
        stale
    }

    /// Returns whether the client may keep the reply.
    fn end_read(&mut self, key: &Bytes, number: u64, read: Point) -> bool {
        let changed = self.reading.remove(&(key.clone(), number));
        let is_valid = changed.is_some_and(|changed| changed.is_none_or(|change| read.reflects(change)))
            && !self
                .withheld_flushes
                .iter()
                .any(|(shard, index)| read.is_outdated_by_flush((*shard, *index)));
        if let Some(cached) = self.keys.get_mut(key) {
            *cached = is_valid.then(|| read.merge(*cached, u64::min));
        }
        self.release_if_unused(key);
        is_valid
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
            match self.taken.0.pop_front()? {
                Change::Key { key, at, is_attributable } => {
                    let is_own =
                        is_attributable && self.written.iter().any(|own| own.0 == at && own.1 == key);
                    if !is_own && (self.note_change(&key, Point::At(at)) || self.options.broadcast) {
                        return Some(Invalidation::Key(key));
                    }
                }
                Change::Flush(at) if self.survives_flush(at) => {
                    if !self.reading.is_empty() {
                        let latest = self.withheld_flushes.entry(at.0).or_default();
                        *latest = at.1.max(*latest);
                    }
                }
                Change::Flush(_) | Change::Everything => {
                    self.forget_all();
                    return Some(Invalidation::Everything);
                }
            }
        }
    }

    /// Whether the client needs no invalidation for `flush`.
    ///
    /// As in Redis, a client without tracked keys gets one too, unless it has already seen the result of the flush. The
    /// message could then arrive during its next read, and the client would not cache that reply.
    fn survives_flush(&self, flush: Position) -> bool {
        if self.keys.is_empty() {
            return !self.options.broadcast && self.last_reply.reflects(Point::At(flush));
        }
        !self.keys.values().flatten().any(|read| read.is_outdated_by_flush(flush))
    }

    /// Notes a change for the reads in flight. Returns whether it invalidates a reply that has been sent.
    fn note_change(&mut self, key: &Bytes, change: Point) -> bool {
        for (_, changed) in self.reading.range_mut(reads_of(key)) {
            *changed = Some(change.merge(*changed, u64::max));
        }
        let outdated =
            self.keys.get_mut(key).and_then(|cached| cached.take_if(|read| !read.reflects(change)));
        self.release_if_unused(key);
        outdated.is_some()
    }

    fn release_if_unused(&mut self, key: &Bytes) {
        if matches!(self.keys.get(key), Some(None)) && self.reading.range(reads_of(key)).next().is_none() {
            self.forget(key);
        }
    }

    fn forget(&mut self, key: &Bytes) {
        self.reading.extract_if(reads_of(key), |_, _| true).for_each(drop);
        if self.keys.remove(key).is_some() {
            self.table.remove_key(self.mailbox.client.id, key.clone());
        }
    }

    fn forget_all(&mut self) {
        self.reading.clear();
        self.withheld_flushes.clear();
        let keys = std::mem::take(&mut self.keys);
        in_place_if_large(keys.len() * 256, || {
            keys.into_keys().for_each(|key| self.table.remove_key(self.mailbox.client.id, key));
        });
    }
}

fn reads_of(key: &Bytes) -> RangeInclusive<(Bytes, u64)> {
    (key.clone(), 0)..=(key.clone(), u64::MAX)
}

impl Drop for Cache {
    fn drop(&mut self) {
        self.forget_all();
        self.table.close(self.mailbox.client.id, std::mem::take(&mut self.prefixes));
        self.mailbox.client.update(|state| state.tracking = None);
    }
}
