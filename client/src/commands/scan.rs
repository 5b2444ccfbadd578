//! `SCAN` over all shards.
//!
//! A node scans only the slots that it leads at that moment, and does not say which those were. Each page is
//! therefore followed by `CLUSTER SLOTS`. A slot is complete once one node has led it from its first page to its last.
//! The slot map also names a node for a shard that has no working leader, so reads of keys confirm it.

use crate::call::{Verdict, rejected, verdict};
use crate::client::Client;
use crate::command::Cmd;
use crate::connection::OpenError;
use crate::error::Error;
use crate::reply::FromValue;
use crate::slot::{SLOTS, key_slot};
use crate::topology::{Topology, is_standalone};
use bytes::Bytes;
use futures_util::Stream;
use futures_util::future::try_join_all;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use weir_env::time::{Instant, sleep, timeout_at};
use weir_resp::Value;

/// An iteration over keys, created by [`Client::scan`].
#[must_use = "a scan does nothing until its keys are read"]
pub struct Scan {
    client: Client,
    pattern: Option<Vec<u8>>,
    key_type: Option<String>,
    count: u64,
    /// The slots that have not been scanned completely.
    remaining: BTreeSet<u16>,
    position: Position,
    keys: VecDeque<Bytes>,
}

enum Position {
    /// Looking for the leader of the first remaining slot, at this node if one is suggested.
    Seeking(Option<Arc<str>>),
    /// Scanning a node that has led `slots` since the first page.
    Node { addr: Arc<str>, cursor: u64, slots: Vec<u16> },
    /// Scanning a server that has all keys.
    Standalone { cursor: u64 },
}

impl Scan {
    /// Returns only keys that match a glob pattern (`MATCH`).
    pub fn pattern(mut self, pattern: impl AsRef<[u8]>) -> Self {
        self.pattern = Some(pattern.as_ref().to_vec());
        self
    }

    /// Returns only keys of a type, such as `stream` (`TYPE`).
    pub fn key_type(mut self, name: impl Into<String>) -> Self {
        self.key_type = Some(name.into());
        self
    }

    /// Sets about how many keys the server examines per request (`COUNT`). The default is 1,000.
    pub fn page_size(mut self, keys: u64) -> Self {
        self.count = keys.max(1);
        self
    }

    /// Returns the next key, or `None` at the end.
    ///
    /// After an error or a dropped future, the scan continues with the next call and skips no key.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unavailable`] if a shard has no reachable leader within
    /// [`Options::timeout`](crate::Options::timeout).
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        while self.keys.is_empty() && !self.remaining.is_empty() {
            self.read_page().await?;
        }
        Ok(self.keys.pop_front())
    }

    /// Reads all remaining keys, and returns them sorted and without duplicates.
    ///
    /// # Errors
    ///
    /// See [`Scan::next`].
    pub async fn all(mut self) -> Result<Vec<Bytes>, Error> {
        let mut keys = BTreeSet::new();
        while let Some(key) = self.next().await? {
            keys.insert(key);
        }
        Ok(keys.into_iter().collect())
    }

    /// Converts the scan into a stream, which ends after the first error.
    pub fn into_stream(self) -> impl Stream<Item = Result<Bytes, Error>> + Send + Unpin {
        let next = async |mut scan: Scan| Ok(scan.next().await?.map(|key| (key, scan)));
        Box::pin(futures_util::stream::try_unfold(self, next))
    }

    fn cmd(&self, cursor: u64) -> Cmd {
        let mut cmd = Cmd::read("SCAN").int(cursor).arg("COUNT").int(self.count);
        if let Some(pattern) = &self.pattern {
            cmd = cmd.arg("MATCH").arg(pattern);
        }
        if let Some(name) = &self.key_type {
            cmd = cmd.arg("TYPE").arg(name);
        }
        cmd
    }

    /// Reads one page, looking for a leader first if necessary.
    async fn read_page(&mut self) -> Result<(), Error> {
        let inner = self.client.inner.clone();
        let started = Instant::now();
        let deadline = started + inner.options.timeout;
        let (mut failures, mut avoid) = (0, None);
        while let Some(&slot) = self.remaining.first() {
            let (addr, step) = match &self.position {
                Position::Standalone { cursor } => {
                    let (cursor, keys): (u64, Vec<Bytes>) = self.client.call(self.cmd(*cursor)).await?;
                    self.keys.extend(keys);
                    self.position = Position::Standalone { cursor };
                    if cursor == 0 {
                        self.remaining.clear();
                    }
                    return Ok(());
                }
                Position::Seeking(suggested) => {
                    let addr = suggested.clone().unwrap_or_else(|| inner.choose(Some(slot), avoid.as_ref()));
                    (addr.clone(), self.seek(addr, slot, deadline).await)
                }
                Position::Node { addr, cursor, .. } => {
                    let (addr, cursor) = (addr.clone(), *cursor);
                    match self.scan_node(&addr, cursor, deadline).await {
                        Ok(()) => return Ok(()),
                        failed => (addr, failed),
                    }
                }
            };
            let last = match step {
                Ok(()) => continue,
                Err(OpenError::Never(error)) => return Err(error),
                Err(OpenError::Later(why)) => format!("{addr}: {why}"),
            };
            // A Redis cursor does not survive a restart, so the node's slots start over.
            if !matches!(&self.position, Position::Seeking(Some(next)) if *next != addr) {
                self.position = Position::Seeking(None);
            }
            inner.ask_for_map();
            (failures, avoid) = (failures + 1, Some(addr));
            let pause = inner.backoff(failures);
            if Instant::now() + pause >= deadline {
                return Err(Error::Unavailable { waited: started.elapsed(), last });
            }
            inner.options.observer.retried("SCAN", &last, pause);
            sleep(pause).await;
        }
        Ok(())
    }

    /// Starts on the node at `addr` if it leads `slot`.
    async fn seek(&mut self, addr: Arc<str>, slot: u16, deadline: Instant) -> Result<(), OpenError> {
        let reply = self.request(&addr, &Cmd::read("CLUSTER SLOTS"), deadline).await?;
        if is_standalone(&reply) {
            self.position = Position::Standalone { cursor: 0 };
            return Ok(());
        }
        let map = slot_map(reply, &addr)?;
        if !map.leads(&addr, slot) {
            self.position = Position::Seeking(map.owner(slot));
            return Err(OpenError::Later(format!("not the leader of slot {slot}")));
        }
        let slots: Vec<u16> = self.remaining.iter().copied().filter(|slot| map.leads(&addr, *slot)).collect();
        self.confirm(&addr, &map, &slots, deadline).await?;
        self.position = Position::Node { addr, cursor: 0, slots };
        Ok(())
    }

    async fn scan_node(&mut self, addr: &Arc<str>, from: u64, deadline: Instant) -> Result<(), OpenError> {
        let page = accepted(self.request(addr, &self.cmd(from), deadline).await?)?;
        let (next, keys) = <(u64, Vec<Bytes>)>::from_value(page)
            .map_err(|got| OpenError::Never(Error::unexpected("SCAN", &got)))?;
        let map = slot_map(self.request(addr, &Cmd::read("CLUSTER SLOTS"), deadline).await?, addr)?;
        if let Position::Node { slots, .. } = &mut self.position {
            slots.retain(|slot| map.leads(addr, *slot));
        }
        if let Position::Node { slots, .. } = &self.position {
            self.confirm(addr, &map, slots, deadline).await?;
        }
        let Position::Node { cursor, slots, .. } = &mut self.position else { return Ok(()) };
        self.keys.extend(keys.into_iter().filter(|key| slots.binary_search(&key_slot(key)).is_ok()));
        *cursor = next;
        if next == 0 || slots.is_empty() {
            for slot in slots {
                self.remaining.remove(slot);
            }
            self.position = Position::Seeking(None);
        }
        Ok(())
    }

    /// Fails unless the node serves a read in each range of `map` that contains one of `slots`.
    async fn confirm(
        &self,
        addr: &Arc<str>,
        map: &Topology,
        slots: &[u16],
        deadline: Instant,
    ) -> Result<(), OpenError> {
        let probes = slots.chunk_by(|a, b| map.range_of(*a) == map.range_of(*b)).map(|range| async {
            let probe = Cmd::read("EXISTS").key(key_in(range[0]));
            match accepted(self.request(addr, &probe, deadline).await?) {
                Err(OpenError::Later(why)) => Err(OpenError::Later(why)),
                // A user who may not read the key has to rely on the slot map.
                Ok(_) | Err(OpenError::Never(_)) => Ok(()),
            }
        });
        try_join_all(probes.collect::<Vec<_>>()).await.map(drop)
    }

    /// Sends a command to one node, once.
    async fn request(&self, addr: &Arc<str>, cmd: &Cmd, deadline: Instant) -> Result<Value, OpenError> {
        let inner = &self.client.inner;
        let until = deadline.min(Instant::now() + inner.options.attempt_timeout);
        let connection = timeout_at(until, inner.nodes.shared(addr)).await;
        let connection =
            connection.map_err(|_| OpenError::Later("timed out waiting for a connection".into()))??;
        match connection.call(cmd.unit().frame, 1, None, until).await {
            Ok(mut values) => Ok(values.pop().unwrap_or(Value::Null)),
            Err(broken) => {
                inner.nodes.set_aside(&connection).await;
                Err(OpenError::Later(broken.to_string()))
            }
        }
    }
}

/// Returns a key that hashes to `slot`.
fn key_in(slot: u16) -> [u8; 2] {
    // CRC-16 is a bijection on two bytes, so every slot has such a key.
    (0..=u16::MAX).map(u16::to_be_bytes).find(|key| key_slot(key) == slot).unwrap_or_default()
}

/// Turns an error reply into a transient or permanent failure.
fn accepted(reply: Value) -> Result<Value, OpenError> {
    let Some(error) = reply.error().map(|text| rejected(text)) else { return Ok(reply) };
    match verdict(&[reply]) {
        Verdict::Final => Err(OpenError::Never(error)),
        _ => Err(OpenError::Later(error.to_string())),
    }
}

fn slot_map(reply: Value, addr: &str) -> Result<Topology, OpenError> {
    let reply = accepted(reply)?;
    Topology::parse(&reply, addr).ok_or_else(|| OpenError::Never(Error::unexpected("CLUSTER SLOTS", &reply)))
}

impl std::fmt::Debug for Scan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Scan").field("remaining_slots", &self.remaining.len()).finish_non_exhaustive()
    }
}

impl Client {
    /// Iterates over the keys of all shards, in no particular order.
    ///
    /// A key that exists during the whole scan is returned at least once. If a leader changes or a slot moves in the
    /// meantime, the affected slots are scanned again, so their keys may be repeated.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(client: weir_client::Client) -> Result<(), weir_client::Error> {
    /// let mut streams = client.scan().pattern("orders:*").key_type("stream");
    /// while let Some(key) = streams.next().await? {
    ///     println!("{key:?}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn scan(&self) -> Scan {
        let sharded = self.options().is_sharded();
        Scan {
            client: self.clone(),
            pattern: None,
            key_type: None,
            count: 1000,
            remaining: (0..SLOTS).collect(),
            position: if sharded { Position::Seeking(None) } else { Position::Standalone { cursor: 0 } },
            keys: VecDeque::new(),
        }
    }
}
