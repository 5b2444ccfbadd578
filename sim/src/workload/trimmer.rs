//! Appends to a stream of its own, reads it, deletes from it and trims it, so that block files become sparse.
//!
//! Every change is safe to repeat and is repeated until it is answered, so the client knows the stream's entries.

use std::{collections::BTreeSet, time::Duration};

use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IteratorRandom};
use weir_resp::{ErrorKind, Value};

use super::{Worker, shortened, words};
use crate::invariants::{
    Evidence, evidence,
    trims_are_exact::{NAME, check, check_live, check_retained},
};

/// Scenarios with trimmers set `stream-node-max-entries` to at most this.
pub(crate) const BLOCK_ENTRIES_MAX: usize = 6;
const GROUP: &str = "g";
const COUNT: usize = 12;

struct Trimmer {
    me: Worker,
    key: String,
    /// The entries have the IDs `n-0`. With retention, this includes those trimmed since the last full read.
    live: BTreeSet<u64>,
    last: u64,
    /// If set, only `RETAIN-BYTES` removes entries.
    retain_bytes: Option<u64>,
}

pub(super) async fn run(mut me: Worker, retains: bool) {
    me.client.patience = Duration::from_millis(500);
    let retain_bytes = retains.then(|| me.client.rng().random_range(2_000..20_000));
    let key = format!("trimmed-{}", me.name);
    let mut trimmer = Trimmer { me, key, live: BTreeSet::new(), last: 0, retain_bytes };
    if let Err(text) = trimmer.work().await {
        trimmer.me.stage.recorder.violation(NAME, format!("{}: {text}", trimmer.key));
    }
}

impl Trimmer {
    async fn work(&mut self) -> Result<(), Evidence> {
        let key = self.key.clone();
        self.send(&["XGROUP", "CREATE", &key, GROUP, "0", "MKSTREAM"], Some(ErrorKind::GroupExists)).await?;
        if let Some(limit) = self.retain_bytes {
            self.send(&["XCFGSET", &key, "RETAIN-BYTES", &limit.to_string()], None).await?;
        }
        while self.me.again().await {
            match (self.me.client.rng().random_range(0..16u32), self.retain_bytes) {
                (0..8, _) => self.append().await?,
                (8, _) => self.read_all().await?,
                (9 | 10, _) => self.consume(&key).await?,
                (_, Some(_)) => {}
                (11 | 12, None) => self.read_range(&key).await?,
                (13 | 14, None) => self.delete(&key).await?,
                (_, None) => self.trim(&key).await?,
            }
        }
        self.read_all().await
    }

    /// Retries a command until it has a reply. The error `done_before` means that an earlier attempt was applied.
    async fn send(&mut self, command: &[&str], done_before: Option<ErrorKind>) -> Result<Value, Evidence> {
        let command = words(command);
        let reply = self.me.client.insist(&self.key, &command).await;
        let shown = shortened(&command[..command.len().min(4)]);
        let end = reply.as_ref().map_or_else(|error| error.0.as_str(), |_| "done");
        self.me.stage.trace.line(&self.me.name, format_args!("{shown} > {end}"));
        reply.or_else(|error| match done_before {
            Some(kind) if error.kind() == kind => Ok(Value::Array(Vec::new())),
            _ => Err(evidence!("{shown} failed: {error}")),
        })
    }

    async fn append(&mut self) -> Result<(), Evidence> {
        let key = self.key.clone();
        for _ in 0..self.me.client.rng().random_range(1..=3) {
            self.last += 1;
            let (id, value) = (format!("{}-0", self.last), self.value_of(self.last));
            self.send(&["XADD", &key, &id, "v", &value], Some(ErrorKind::IdTooSmall)).await?;
            self.live.insert(self.last);
        }
        Ok(())
    }

    /// A random entry, or else the last ID.
    fn pick(&mut self) -> u64 {
        self.live.iter().copied().choose(self.me.client.rng()).unwrap_or(self.last)
    }

    /// Deletes a run of entries, which may empty blocks in the middle of a payload.
    async fn delete(&mut self, key: &str) -> Result<(), Evidence> {
        let from = self.pick();
        let to = self.last.min(from + self.me.client.rng().random_range(0..10));
        self.live.retain(|id| !(from..=to).contains(id));
        let ids: Vec<String> = (from..=to).map(|id| format!("{id}-0")).collect();
        let command: Vec<&str> = ["XDEL", key].into_iter().chain(ids.iter().map(String::as_str)).collect();
        self.send(&command, None).await.map(drop)
    }

    async fn trim(&mut self, key: &str) -> Result<(), Evidence> {
        let first = self.pick();
        self.live = self.live.split_off(&first);
        self.send(&["XTRIM", key, "MINID", &first.to_string()], None).await.map(drop)
    }

    async fn read_range(&mut self, key: &str) -> Result<(), Evidence> {
        let from = self.pick();
        let (name, end, expected): (_, _, Vec<u64>) = match self.me.client.rng().random() {
            true => ("XRANGE", "+", self.live.range(from..).copied().take(COUNT).collect()),
            false => ("XREVRANGE", "-", self.live.range(..=from).rev().copied().take(COUNT).collect()),
        };
        let reply =
            self.send(&[name, key, &from.to_string(), end, "COUNT", &COUNT.to_string()], None).await?;
        check(name, &self.ids(&reply)?, &expected)
    }

    async fn read_all(&mut self) -> Result<(), Evidence> {
        let reply = self.send(&["XRANGE", &self.key.clone(), "-", "+"], None).await?;
        let found = self.ids(&reply)?;
        if let Some(limit) = self.retain_bytes {
            self.live = self.live.split_off(found.first().unwrap_or(&0));
            let kept: Vec<u64> = found.iter().map(|id| self.value_of(*id).len() as u64).collect();
            check_retained(&kept, (found.len() as u64) < self.last, limit, BLOCK_ENTRIES_MAX)?;
        }
        check("XRANGE", &found, &Vec::from_iter(self.live.iter().copied()))
    }

    /// Reads new entries as a group, or claims the oldest pending ones.
    async fn consume(&mut self, key: &str) -> Result<(), Evidence> {
        let claims = self.me.client.rng().random();
        let command: &[&str] = match claims {
            true => &["XAUTOCLAIM", key, GROUP, "b", "0", "0", "COUNT", "8"],
            false => &["XREADGROUP", "GROUP", GROUP, "a", "COUNT", "8", "STREAMS", key, ">"],
        };
        let reply = self.send(command, None).await?;
        let outer = if claims { Some(&reply) } else { item(&reply, 0) };
        let Some(rows) = outer.and_then(|outer| item(outer, 1)) else { return Ok(()) };
        check_live(command[0], &self.ids(rows)?, &self.live)
    }

    /// The IDs of the entries in a reply, which must have their original values.
    fn ids(&self, reply: &Value) -> Result<Vec<u64>, Evidence> {
        let Value::Array(rows) = reply else { return Err(evidence!("not entries: {reply:?}")) };
        let id = |row: &Value| {
            let id = std::str::from_utf8(item(row, 0)?.bytes()?).ok()?.strip_suffix("-0")?.parse().ok()?;
            (item(item(row, 1)?, 1)?.bytes()? == self.value_of(id).as_bytes()).then_some(id)
        };
        rows.iter().map(|row| id(row).ok_or_else(|| evidence!("a damaged entry was read: {row:?}"))).collect()
    }

    /// Hardly compressible, so that files fill up.
    fn value_of(&self, id: u64) -> String {
        let mut rng = StdRng::seed_from_u64(id << 8 | u64::from(self.me.number));
        let mut bytes = vec![0u8; rng.random_range(100..1500)];
        rng.fill(&mut bytes[..]);
        bytes.into_iter().map(|byte| char::from(b'0' + byte % 64)).collect()
    }
}

fn item(value: &Value, index: usize) -> Option<&Value> {
    if let Value::Array(items) = value { items.get(index) } else { None }
}
