//! Commands that list, acknowledge, release and claim pending entries.

use super::add::{Refs, Removal};
use super::{awaits, counted_ids, ids, millis};
use crate::client::{Call, Client};
use crate::command::Cmd;
use crate::reply::FromValue;
use crate::{Entry, EntryId};
use bytes::Bytes;
use std::time::Duration;
use weir_resp::Value;

/// A summary of a group's pending entries, returned by [`Client::xpending`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PendingSummary {
    /// The number of pending entries in the group.
    pub count: u64,
    /// The lowest and highest pending ID, or `None` if nothing is pending.
    pub range: Option<(EntryId, EntryId)>,
    /// The name and pending count of each consumer that has pending entries.
    pub consumers: Vec<(Bytes, u64)>,
}

impl FromValue for PendingSummary {
    fn from_value(value: Value) -> Result<Self, Value> {
        let (count, first, last, consumers) = FromValue::from_value(value)?;
        Ok(PendingSummary { count, range: Option::zip(first, last), consumers })
    }
}

/// An entry that was delivered but not yet acknowledged, returned by [`Client::xpending_entries`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingEntry {
    /// The ID of the entry.
    pub id: EntryId,
    /// The consumer that owns the entry. Empty if it was released with [`Client::xnack`].
    pub consumer: Bytes,
    /// The time since the last delivery, in whole milliseconds. A released entry reports `u64::MAX`
    /// milliseconds.
    pub idle: Duration,
    /// The number of times the entry was delivered.
    pub deliveries: u64,
}

impl FromValue for PendingEntry {
    fn from_value(value: Value) -> Result<Self, Value> {
        let (id, consumer, idle_ms, deliveries): (_, _, i64, _) = FromValue::from_value(value)?;
        // -1 stands for one that was given back: as idle as can be.
        let idle = Duration::from_millis(u64::try_from(idle_ms).unwrap_or(u64::MAX));
        Ok(PendingEntry { id, consumer, idle, deliveries })
    }
}

/// A builder for the extended form of `XPENDING`, created by [`Client::xpending_entries`].
#[must_use = "a call does nothing until it is awaited"]
pub struct XPending {
    client: Client,
    key: Vec<u8>,
    group: Vec<u8>,
    idle: Option<Duration>,
    range: (EntryId, EntryId),
    count: u64,
    consumer: Option<Vec<u8>>,
}

impl XPending {
    /// Returns only entries that have been idle for at least `min`.
    pub fn idle(mut self, min: Duration) -> Self {
        self.idle = Some(min);
        self
    }

    /// Returns only entries with IDs from `start` to `end`, inclusive.
    pub fn range(mut self, start: EntryId, end: EntryId) -> Self {
        self.range = (start, end);
        self
    }

    /// Returns only entries owned by `consumer`.
    pub fn consumer(mut self, consumer: impl AsRef<[u8]>) -> Self {
        self.consumer = Some(consumer.as_ref().to_vec());
        self
    }

    fn into_cmd(self) -> Cmd {
        let mut cmd = Cmd::read("XPENDING").key(self.key).arg(self.group);
        if let Some(idle) = self.idle {
            cmd = cmd.arg("IDLE").int(millis(idle));
        }
        cmd = cmd.id(self.range.0).id(self.range.1).int(self.count);
        match self.consumer {
            Some(consumer) => cmd.arg(consumer),
            None => cmd,
        }
    }
}

awaits!(XPending => Vec<PendingEntry>);

/// A builder for `XCLAIM`, created by [`Client::xclaim`].
#[must_use = "a call does nothing until it is awaited"]
pub struct XClaim {
    client: Client,
    cmd: Cmd,
}

impl XClaim {
    /// Sets the idle time of the claimed entries instead of resetting it to zero.
    pub fn idle(mut self, idle: Duration) -> Self {
        self.cmd.args.push("IDLE").push_int(millis(idle));
        self
    }

    /// Sets the delivery count of the claimed entries.
    pub fn retry_count(mut self, deliveries: u64) -> Self {
        self.cmd.args.push("RETRYCOUNT").push_int(deliveries);
        self
    }

    /// Also claims entries that are in the stream but not pending.
    pub fn force(mut self) -> Self {
        self.cmd.args.push("FORCE");
        self
    }

    /// Returns only the IDs, and does not increment the delivery count.
    pub fn just_id(mut self) -> XClaimIds {
        self.cmd.args.push("JUSTID");
        XClaimIds { client: self.client, cmd: self.cmd }
    }

    fn into_cmd(self) -> Cmd {
        self.cmd
    }
}

awaits!(XClaim => Vec<Entry>);

/// An `XCLAIM` with `JUSTID`, created by [`XClaim::just_id`].
#[must_use = "a call does nothing until it is awaited"]
pub struct XClaimIds {
    client: Client,
    cmd: Cmd,
}

impl XClaimIds {
    fn into_cmd(self) -> Cmd {
        self.cmd
    }
}

awaits!(XClaimIds => Vec<EntryId>);

/// The result of [`Client::xautoclaim`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AutoClaimed {
    /// The `start` for the next call, or [`EntryId::MIN`] if the scan is complete.
    pub next: EntryId,
    /// The claimed entries.
    pub entries: Vec<Entry>,
    /// The IDs that were removed from the pending list because their entries are no longer in the stream.
    pub gone: Vec<EntryId>,
}

impl FromValue for AutoClaimed {
    fn from_value(value: Value) -> Result<Self, Value> {
        match value {
            Value::Array(parts) if parts.len() == 2 || parts.len() == 3 => {
                let mut parts = parts.into_iter();
                let mut next = || parts.next().unwrap_or(Value::Null);
                Ok(AutoClaimed {
                    next: EntryId::from_value(next())?,
                    entries: Vec::from_value(next())?,
                    gone: Vec::from_value(next())?,
                })
            }
            other => Err(other),
        }
    }
}

/// A builder for `XAUTOCLAIM`, created by [`Client::xautoclaim`].
#[must_use = "a call does nothing until it is awaited"]
pub struct XAutoClaim {
    client: Client,
    cmd: Cmd,
}

impl XAutoClaim {
    /// Claims at most this many entries. The server's default is 100.
    pub fn count(mut self, entries: u64) -> Self {
        self.cmd.args.push("COUNT").push_int(entries);
        self
    }

    fn into_cmd(self) -> Cmd {
        self.cmd
    }
}

awaits!(XAutoClaim => AutoClaimed);

/// The reason for releasing an entry with [`Client::xnack`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Nack {
    /// The consumer did not try to process the entry. The delivery is not counted.
    Silent,
    /// Processing failed. The delivery is counted.
    Fail,
    /// No consumer can process the entry. Its delivery count is set to the maximum.
    Fatal,
}

impl Client {
    /// Acknowledges entries and deletes them from the stream, subject to `refs`. Returns the result for each.
    ///
    /// # Errors
    ///
    /// See [`Client::xack`].
    pub fn xackdel(
        &self,
        key: impl AsRef<[u8]>,
        group: impl AsRef<[u8]>,
        refs: Refs,
        entries: impl IntoIterator<Item = EntryId>,
    ) -> Call<Vec<Removal>> {
        self.call(counted_ids(Cmd::write("XACKDEL").key(key).arg(group).arg(refs.word()), entries))
    }

    /// Releases pending entries so that any consumer can claim them immediately. Returns the number released.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`](crate::Error::Server) with code `NOGROUP` if the group does not exist.
    /// Returns [`Error::Unknown`](crate::Error::Unknown) if the reply was lost.
    pub fn xnack(
        &self,
        key: impl AsRef<[u8]>,
        group: impl AsRef<[u8]>,
        why: Nack,
        entries: impl IntoIterator<Item = EntryId>,
    ) -> Call<u64> {
        let word = match why {
            Nack::Silent => "SILENT",
            Nack::Fail => "FAIL",
            Nack::Fatal => "FATAL",
        };
        self.call(counted_ids(Cmd::write("XNACK").key(key).arg(group).arg(word), entries))
    }

    /// Acknowledges entries and returns the number that were pending.
    ///
    /// Once the call succeeds, the acknowledgement is final.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unknown`](crate::Error::Unknown) if the reply was lost. It is safe to retry.
    pub fn xack(
        &self,
        key: impl AsRef<[u8]>,
        group: impl AsRef<[u8]>,
        entries: impl IntoIterator<Item = EntryId>,
    ) -> Call<u64> {
        self.call(ids(Cmd::write("XACK").key(key).arg(group), entries))
    }

    /// Returns the number of pending entries in a group, in total and per consumer.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`](crate::Error::Server) with code `NOGROUP` if the group does not exist.
    pub fn xpending(&self, key: impl AsRef<[u8]>, group: impl AsRef<[u8]>) -> Call<PendingSummary> {
        self.call(Cmd::read("XPENDING").key(key).arg(group))
    }

    /// Lists up to `count` pending entries of a group, in ID order.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`](crate::Error::Server) with code `NOGROUP` if the group does not exist.
    pub fn xpending_entries(&self, key: impl AsRef<[u8]>, group: impl AsRef<[u8]>, count: u64) -> XPending {
        XPending {
            client: self.clone(),
            key: key.as_ref().to_vec(),
            group: group.as_ref().to_vec(),
            idle: None,
            range: (EntryId::MIN, EntryId::MAX),
            count,
            consumer: None,
        }
    }

    /// Transfers pending entries to `consumer` and returns those that were transferred.
    ///
    /// Only entries that have been idle for at least `min_idle` are claimed.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`](crate::Error::Server) with code `NOGROUP` if the group does not exist.
    /// Returns [`Error::Unknown`](crate::Error::Unknown) if the reply was lost.
    pub fn xclaim(
        &self,
        key: impl AsRef<[u8]>,
        group: impl AsRef<[u8]>,
        consumer: impl AsRef<[u8]>,
        min_idle: Duration,
        entries: impl IntoIterator<Item = EntryId>,
    ) -> XClaim {
        let cmd = Cmd::write("XCLAIM").key(key).arg(group).arg(consumer).int(millis(min_idle));
        XClaim { client: self.clone(), cmd: ids(cmd, entries) }
    }

    /// Scans the pending list from `start` and transfers entries that have been idle for at least
    /// `min_idle` to `consumer`.
    ///
    /// # Errors
    ///
    /// See [`Client::xclaim`].
    pub fn xautoclaim(
        &self,
        key: impl AsRef<[u8]>,
        group: impl AsRef<[u8]>,
        consumer: impl AsRef<[u8]>,
        min_idle: Duration,
        start: EntryId,
    ) -> XAutoClaim {
        let cmd = Cmd::write("XAUTOCLAIM").key(key).arg(group).arg(consumer).int(millis(min_idle)).id(start);
        XAutoClaim { client: self.clone(), cmd }
    }
}
