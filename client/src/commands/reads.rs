//! Commands that read streams.

use super::{awaits, millis};
use crate::client::{Call, Client};
use crate::command::Cmd;
use crate::duration::bounded;
use crate::reply::{FromValue, Streams};
use crate::{Entry, EntryId};
use std::time::Duration;
use weir_resp::Value;

/// A builder for a range query, created by [`Client::xrange`] or [`Client::xrevrange`].
#[must_use = "a call does nothing until it is awaited"]
pub struct XRange {
    client: Client,
    cmd: Cmd,
}

impl XRange {
    /// Returns at most this many entries.
    pub fn count(mut self, entries: u64) -> Self {
        self.cmd.args.push("COUNT").push_int(entries);
        self
    }

    fn into_cmd(self) -> Cmd {
        self.cmd
    }
}

awaits!(XRange => Vec<Entry>);

/// A builder for `XREAD`, created by [`Client::xread`].
#[must_use = "a call does nothing until it is awaited"]
pub struct XRead {
    client: Client,
    streams: Vec<(Vec<u8>, Vec<u8>)>,
    limits: Limits,
}

/// The size limits and blocking time of a read.
#[derive(Debug, Clone, Copy, Default)]
struct Limits {
    count: Option<u64>,
    block: Option<Duration>,
    maxcount: Option<u64>,
    maxsize: Option<u64>,
}

impl XRead {
    /// Adds a stream, reading entries with IDs greater than `after`.
    pub fn after(mut self, key: impl AsRef<[u8]>, after: EntryId) -> Self {
        self.streams.push((key.as_ref().to_vec(), after.to_string().into_bytes()));
        self
    }

    /// Adds a stream, reading only entries that arrive while the call blocks (`$`).
    ///
    /// If the call is retried after a lost reply, it misses entries added between the attempts. To
    /// follow a stream without gaps, use [`XRead::after`] or [`Client::read_many`].
    pub fn new_of(mut self, key: impl AsRef<[u8]>) -> Self {
        self.streams.push((key.as_ref().to_vec(), b"$".to_vec()));
        self
    }

    /// Returns at most this many entries per stream.
    pub fn count(mut self, entries: u64) -> Self {
        self.limits.count = Some(entries);
        self
    }

    /// Returns at most this many entries across all streams.
    pub fn maxcount(mut self, entries: u64) -> Self {
        self.limits.maxcount = Some(entries);
        self
    }

    /// Stops adding entries once the reply reaches this many bytes. The first entry is always included.
    pub fn maxsize(mut self, bytes: u64) -> Self {
        self.limits.maxsize = Some(bytes);
        self
    }

    /// Blocks on the server for up to `time` if there are no new entries.
    ///
    /// The minimum is one millisecond, so zero does not block forever.
    pub fn block(mut self, time: Duration) -> Self {
        self.limits.block = Some(bounded(time).max(Duration::from_millis(1)));
        self
    }

    fn into_cmd(self) -> Cmd {
        let mut cmd = Cmd::read("XREAD");
        self.limits.push(&mut cmd);
        streams(&mut cmd, &self.streams);
        cmd
    }
}

awaits!(XRead => Streams);

/// A builder for `XREADGROUP`, created by [`Client::xreadgroup`].
#[must_use = "a call does nothing until it is awaited"]
pub struct XReadGroup {
    client: Client,
    group: Vec<u8>,
    consumer: Vec<u8>,
    streams: Vec<(Vec<u8>, Vec<u8>)>,
    limits: Limits,
    noack: bool,
}

impl XReadGroup {
    /// Adds a stream, reading entries that were never delivered to the group (`>`).
    pub fn new_of(mut self, key: impl AsRef<[u8]>) -> Self {
        self.streams.push((key.as_ref().to_vec(), b">".to_vec()));
        self
    }

    /// Adds a stream, rereading this consumer's pending entries with IDs greater than `after`.
    pub fn pending_after(mut self, key: impl AsRef<[u8]>, after: EntryId) -> Self {
        self.streams.push((key.as_ref().to_vec(), after.to_string().into_bytes()));
        self
    }

    /// Returns at most this many entries per stream.
    pub fn count(mut self, entries: u64) -> Self {
        self.limits.count = Some(entries);
        self
    }

    /// Returns at most this many entries across all streams.
    pub fn maxcount(mut self, entries: u64) -> Self {
        self.limits.maxcount = Some(entries);
        self
    }

    /// Stops adding entries once the reply reaches this many bytes. The first entry is always included.
    pub fn maxsize(mut self, bytes: u64) -> Self {
        self.limits.maxsize = Some(bytes);
        self
    }

    /// Blocks on the server for up to `time` if there are no new entries.
    ///
    /// The minimum is one millisecond, so zero does not block forever.
    pub fn block(mut self, time: Duration) -> Self {
        self.limits.block = Some(bounded(time).max(Duration::from_millis(1)));
        self
    }

    /// Treats entries as acknowledged on delivery (`NOACK`).
    pub fn noack(mut self) -> Self {
        self.noack = true;
        self
    }

    /// Also claims any consumer's pending entries that have been idle for at least `min_idle`.
    ///
    /// Claimed entries are returned before new ones, longest idle first, and then belong to this consumer.
    ///
    /// This does not replace a [`Worker`](crate::Worker). Entries are claimed only while a consumer
    /// reads, deleted entries stay pending until `XAUTOCLAIM` or `XCLAIM` finds them, and an entry that
    /// always fails is redelivered forever.
    pub fn claim(self, min_idle: Duration) -> XReadGroupClaim {
        XReadGroupClaim { client: self.client.clone(), read: self, min_idle }
    }

    fn into_cmd(self) -> Cmd {
        self.cmd_claiming(None)
    }

    fn cmd_claiming(self, min_idle: Option<Duration>) -> Cmd {
        let mut cmd = Cmd::write("XREADGROUP").arg("GROUP").arg(self.group).arg(self.consumer);
        self.limits.push(&mut cmd);
        if let Some(min_idle) = min_idle {
            cmd.args.push("CLAIM").push_int(millis(min_idle));
        }
        if self.noack {
            cmd.args.push("NOACK");
        }
        streams(&mut cmd, &self.streams);
        cmd
    }
}

awaits!(XReadGroup => Streams);

/// An `XREADGROUP` with `CLAIM`, created by [`XReadGroup::claim`].
#[must_use = "a call does nothing until it is awaited"]
pub struct XReadGroupClaim {
    client: Client,
    read: XReadGroup,
    min_idle: Duration,
}

impl XReadGroupClaim {
    fn into_cmd(self) -> Cmd {
        self.read.cmd_claiming(Some(self.min_idle))
    }
}

awaits!(XReadGroupClaim => Streams<Claimed>);

/// An entry read with [`XReadGroup::claim`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claimed {
    /// The entry.
    pub entry: Entry,
    /// The time since the previous delivery, in whole milliseconds. Zero for a new entry.
    pub idle: Duration,
    /// The number of previous deliveries. Zero for a new entry.
    pub deliveries: u64,
}

impl FromValue for Claimed {
    fn from_value(value: Value) -> Result<Self, Value> {
        let (id, fields, idle_ms, deliveries) = FromValue::from_value(value)?;
        let entry = Entry::from_value(Value::Array(vec![id, fields]))?;
        // -1 stands for one that was given back: as idle as can be.
        let idle = Duration::from_millis(u64::try_from(i64::from_value(idle_ms)?).unwrap_or(u64::MAX));
        Ok(Claimed { entry, idle, deliveries: u64::from_value(deliveries)? })
    }
}

impl Limits {
    fn push(self, cmd: &mut Cmd) {
        for (word, n) in [("COUNT", self.count), ("MAXCOUNT", self.maxcount), ("MAXSIZE", self.maxsize)] {
            if let Some(n) = n {
                cmd.args.push(word).push_int(n);
            }
        }
        if let Some(block) = self.block {
            cmd.args.push("BLOCK").push_int(millis(block));
            cmd.block = Some(block);
        }
    }
}

fn streams(cmd: &mut Cmd, streams: &[(Vec<u8>, Vec<u8>)]) {
    cmd.args.push("STREAMS");
    streams.iter().for_each(|(key, _)| cmd.add_key(key));
    streams.iter().for_each(|(_, id)| {
        cmd.args.push(id);
    });
}

impl Client {
    /// Returns the number of entries in a stream, or 0 if it does not exist.
    pub fn xlen(&self, key: impl AsRef<[u8]>) -> Call<u64> {
        self.call(Cmd::read("XLEN").key(key))
    }

    /// Returns the entries from `start` to `end`, inclusive, oldest first.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(client: weir_client::Client) -> Result<(), weir_client::Error> {
    /// use weir_client::EntryId;
    /// let first = client.xrange("orders", EntryId::MIN, EntryId::MAX).count(10).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn xrange(&self, key: impl AsRef<[u8]>, start: EntryId, end: EntryId) -> XRange {
        XRange { client: self.clone(), cmd: Cmd::read("XRANGE").key(key).id(start).id(end) }
    }

    /// Returns the entries from `end` down to `start`, inclusive, newest first.
    pub fn xrevrange(&self, key: impl AsRef<[u8]>, end: EntryId, start: EntryId) -> XRange {
        XRange { client: self.clone(), cmd: Cmd::read("XREVRANGE").key(key).id(end).id(start) }
    }

    /// Reads from one or more streams in the same slot, optionally blocking for new entries.
    ///
    /// For streams in different slots, use [`Client::read_many`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(client: weir_client::Client) -> Result<(), weir_client::Error> {
    /// use std::time::Duration;
    /// use weir_client::EntryId;
    /// let mut last = EntryId::MIN;
    /// let read = client.xread().after("orders", last).count(100).block(Duration::from_secs(5)).await?;
    /// for entry in read.into_only() {
    ///     last = entry.id;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Error::CrossSlot`](crate::Error::CrossSlot) if the streams are in different slots.
    pub fn xread(&self) -> XRead {
        XRead { client: self.clone(), streams: Vec::new(), limits: Limits::default() }
    }

    /// Reads entries as a consumer in a group.
    ///
    /// This modifies the group, so it is not retried after a lost reply. Entries in a lost reply stay
    /// pending, and [`XReadGroup::pending_after`] reads them again. A [`Worker`](crate::Worker) does
    /// this automatically.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(client: weir_client::Client) -> Result<(), weir_client::Error> {
    /// let read = client.xreadgroup("billing", "worker-1").new_of("orders").count(10).await?;
    /// for entry in read.into_only() {
    ///     client.xack("orders", "billing", [entry.id]).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`](crate::Error::Server) with code `NOGROUP` if a stream or its group
    /// does not exist. Returns [`Error::Unknown`](crate::Error::Unknown) if the reply was lost.
    pub fn xreadgroup(&self, group: impl AsRef<[u8]>, consumer: impl AsRef<[u8]>) -> XReadGroup {
        XReadGroup {
            client: self.clone(),
            group: group.as_ref().to_vec(),
            consumer: consumer.as_ref().to_vec(),
            streams: Vec::new(),
            limits: Limits::default(),
            noack: false,
        }
    }
}
