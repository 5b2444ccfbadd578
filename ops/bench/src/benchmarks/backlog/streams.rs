//! Writing and consuming one of Weir's streams, across changes of leader.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail, ensure};
use bytes::Bytes;
use weir_harness::client::ClusterClient;
use weir_harness::connection::show;
use weir_resp::{ErrorKind, Value, encode_command};

use crate::load::entries::{Entry, Generator};
use crate::load::target::Target;
use crate::load::wire::{PATIENCE, Wire};
use crate::system::monitor::Monitor;

/// What one consumer reads.
#[derive(Clone, Copy)]
pub(super) struct Reading<'a> {
    pub(super) group: &'a str,
    pub(super) length: u64,
    pub(super) batch: u64,
    /// The time before the first read, and the least time per entry after it.
    pub(super) delay: Duration,
    pub(super) interval: Duration,
}

/// A connection to the leader of one stream.
struct Client<'a> {
    seeds: &'a [String],
    key: &'a str,
    wire: Wire,
    progressed: Instant,
}

impl<'a> Client<'a> {
    async fn open(seeds: &'a [String], key: &'a str) -> Result<Client<'a>> {
        let wire = Wire::open(&Target::cluster(seeds).await?.address_of(key)).await?;
        Ok(Client { seeds, key, wire, progressed: Instant::now() })
    }

    /// Ends an exchange. After an error reply, reconnects to the current leader.
    async fn settle(&mut self, error: Option<Value>) -> Result<()> {
        let Some(error) = error else {
            self.progressed = Instant::now();
            return Ok(());
        };
        ensure!(self.progressed.elapsed() < PATIENCE, "{}: {}", self.key, show(&error));
        eprintln!("  {}: retrying after {}", self.key, show(&error));
        tokio::time::sleep(Duration::from_millis(100)).await;
        self.wire = Client::open(self.seeds, self.key).await?.wire;
        Ok(())
    }
}

/// Runs a command that is safe to repeat on the leader of `key`.
pub(super) async fn call(seeds: &[String], key: &str, command: &[&str]) -> Result<Value> {
    ClusterClient::new(seeds, PATIENCE).insist(key, command, PATIENCE).await.map_err(|e| anyhow!(e))
}

/// Appends `count` entries. Returns the number of appends that were refused with `-OOM` and repeated.
pub(super) async fn append(
    seeds: &[String],
    key: &str,
    entry: Entry,
    count: u64,
    monitor: &Monitor,
) -> Result<u64> {
    let mut client = Client::open(seeds, key).await?;
    let head = format!(
        "*5\r\n$4\r\nXADD\r\n${}\r\n{key}\r\n$1\r\n*\r\n$1\r\nf\r\n${}\r\n",
        key.len(),
        entry.bytes()
    );
    let (mut generator, mut bytes) = (Generator::new(entry), Vec::new());
    let (mut left, mut refused) = (count, 0);
    while left > 0 {
        let sent = left.min(entry.pipeline());
        bytes.clear();
        for _ in 0..sent {
            bytes.extend_from_slice(head.as_bytes());
            generator.write(&mut bytes);
            bytes.extend_from_slice(b"\r\n");
        }
        client.wire.send(&bytes).await?;
        let (mut added, mut error) = (0, None);
        for _ in 0..sent {
            let reply = client.wire.receive().await?;
            if let Some(kind) = ErrorKind::of_value(&reply) {
                refused += u64::from(kind == ErrorKind::OutOfMemory);
                error = Some(reply);
            } else {
                added += 1;
            }
        }
        left -= added;
        monitor.count(added);
        client.settle(error).await?;
    }
    Ok(refused)
}

/// Reads and acknowledges the first entries of a stream. Each XACK travels with the next read.
pub(super) async fn consume(
    seeds: &[String],
    key: &str,
    entry: Entry,
    Reading { group, length, batch, delay, interval }: Reading<'_>,
    monitor: &Monitor,
) -> Result<()> {
    let mut client = Client::open(seeds, key).await?;
    let began = Instant::now() + delay;
    let (mut delivered, mut pending, mut bytes) = (0, Vec::<Bytes>::new(), Vec::new());
    while delivered < length || !pending.is_empty() {
        if !interval.is_zero() && delivered < length {
            tokio::time::sleep_until((began + interval.mul_f64(delivered as f64)).into()).await;
        }
        bytes.clear();
        if !pending.is_empty() {
            let mut words = vec![b"XACK", key.as_bytes(), group.as_bytes()];
            words.extend(pending.iter().map(|id| &id[..]));
            encode_command(words, &mut bytes);
        }
        let count = batch.min(length - delivered);
        if count > 0 {
            let count = count.to_string();
            encode_command(
                ["XREADGROUP", "GROUP", group, "c", "COUNT", &count, "STREAMS", key, ">"],
                &mut bytes,
            );
        }
        client.wire.send(&bytes).await?;
        let mut error = None;
        if !pending.is_empty() {
            match client.wire.receive().await? {
                Value::Int(_) => pending.clear(),
                other => error = Some(other),
            }
        }
        match if count > 0 { Some(client.wire.receive().await?) } else { None } {
            None => {}
            Some(Value::NilArray) => break,
            Some(reply @ Value::Error(_)) => error = Some(reply),
            Some(reply) => {
                let count = collect_ids(&reply, entry, &mut pending)?;
                delivered += count;
                monitor.count(count);
            }
        }
        client.settle(error).await?;
    }
    ensure!(delivered == length, "the group received {delivered} of the {length} entries of {key}");
    let summary = call(seeds, key, &["XPENDING", key, group]).await?;
    ensure!(summary.items().first() == Some(&Value::Int(0)), "{key} has pending entries: {}", show(&summary));
    Ok(())
}

/// Adds the IDs in a reply of XREADGROUP to `ids` and returns their number.
fn collect_ids(reply: &Value, entry: Entry, ids: &mut Vec<Bytes>) -> Result<u64> {
    let [stream] = reply.items() else { bail!("XREADGROUP did not return one stream") };
    let entries = stream.items().get(1).map_or(&[][..], Value::items);
    ensure!(!entries.is_empty(), "XREADGROUP returned a stream without entries");
    for item in entries {
        let [Value::Bulk(id), fields] = item.items() else { bail!("malformed entry {}", show(item)) };
        let whole = matches!(fields.items(), [_, Value::Bulk(value)] if value.len() == entry.bytes());
        ensure!(whole, "wrong payload in entry {}", show(item));
        ids.push(id.clone());
    }
    Ok(entries.len() as u64)
}
