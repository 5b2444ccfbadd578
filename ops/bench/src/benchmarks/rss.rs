//! Growth of resident memory per entry and node, right after many appends to a new cluster.
//!
//! Unlike [`crate::benchmarks::memory`], this has no warm-up, settling time or special settings, so it includes caches and buffers.

use std::io::Write;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use weir_harness::connection::{Connection, show};
use weir_resp::{Value, encode_command};

use crate::compare::take_turns;
use crate::kind::Kind;
use crate::load::keys::{self, STREAMS};
use crate::load::{self, speech::Speech, wire::expect};
use crate::plan::Plan;
use crate::report::verdict::{Bound, Verdict};
use crate::report::{Report, Table, median};
use crate::servers::{Server, fleet::Fleet};
use crate::system::usage::resident_bytes;

const FIELDS: [&str; 5] = ["field0", "field1", "field2", "field3", "field4"];
const VALUE_BYTES: usize = 10;
/// Appends in flight on each of the connections, one per stream.
const PIPELINE: usize = 100;
const LIMIT: Duration = Duration::from_secs(20);

/// Compares Weir with one Redis without persistence. Each round has new servers.
pub(crate) async fn measure(plan: &Plan, fleet: &mut Fleet<'_>, report: &mut Report) -> Result<()> {
    let kinds = fleet.lineup(&[Kind::RedisMemory], report);
    let mut rows = Vec::new();
    for fields in [1, FIELDS.len()] {
        let shape = format!("{fields} x {VALUE_BYTES} B");
        let what = format!("RSS after {} entries of {shape}", plan.entries);
        let rounds = take_turns(&kinds, plan, &what, async |kind, _| {
            fleet.run(&[kind]).await?;
            let bytes = bytes_per_entry(fleet.get(kind), plan.entries.div_ceil(STREAMS), fields).await;
            fleet.stop();
            bytes
        })
        .await?;
        if let Some(ratios) = rounds.over(Kind::RedisMemory, |bytes| *bytes) {
            let peer = Kind::RedisMemory.name();
            report.verdicts.push(Verdict::of_ratios(what, peer, "bytes each", Bound::AtMost(1.0), ratios));
        }
        rows.push((
            format!("entry of {shape}"),
            rounds.0.into_iter().map(|(_, bytes)| median(bytes)).collect(),
        ));
    }
    let columns = kinds.iter().map(|kind| kind.name().to_owned()).collect();
    report.tables.push(Table { title: "RSS growth per entry and node, bytes".to_owned(), columns, rows });
    Ok(())
}

/// The mean over the nodes, taken as soon as each of them has all entries.
async fn bytes_per_entry(server: &mut Server, per_stream: usize, fields: usize) -> Result<f64> {
    let (target, pids, keys) = (server.target().await?, server.pids()?, keys::spread(STREAMS));
    let resident = || pids.iter().map(|pid| resident_bytes(*pid)).sum::<Result<f64>>();
    let before = resident()?;
    try_join_all(keys.iter().map(|key| fill(target.address_of(key), key, per_stream, fields))).await?;
    for address in server.addresses() {
        let mut connection = Connection::open(&address, LIMIT).await?;
        if server.kind.is_weir() {
            expect(connection.call(&["READONLY"], LIMIT).await?)?;
        }
        for key in &keys {
            wait_for_length(&mut connection, key, per_stream).await?;
        }
    }
    Ok((resident()? - before) / (pids.len() * STREAMS * per_stream) as f64)
}

/// Appends entries with random hexadecimal values.
async fn fill(address: String, key: &str, entries: usize, fields: usize) -> Result<()> {
    let mut connection = load::Connection::open(address, Speech::Resp, key).await?;
    let (mut bytes, mut values) = (Vec::new(), Vec::new());
    for first in (0..entries).step_by(PIPELINE) {
        let count = PIPELINE.min(entries - first);
        bytes.clear();
        for _ in 0..count {
            values.clear();
            for _ in 0..fields {
                write!(values, "{:0VALUE_BYTES$x}", rand::random::<u64>() >> (64 - 4 * VALUE_BYTES))?;
            }
            let mut words = vec![b"XADD", key.as_bytes(), b"*"];
            words.extend(
                FIELDS
                    .iter()
                    .zip(values.chunks(VALUE_BYTES))
                    .flat_map(|(name, value)| [name.as_bytes(), value]),
            );
            encode_command(words, &mut bytes);
        }
        connection.insist(&bytes, count).await?;
    }
    Ok(())
}

async fn wait_for_length(connection: &mut Connection, key: &str, length: usize) -> Result<()> {
    let began = Instant::now();
    loop {
        let reply = connection.call(&["XLEN", key], LIMIT).await?;
        if reply == Value::Int(length.try_into()?) {
            return Ok(());
        }
        ensure!(began.elapsed() < LIMIT, "XLEN {key} replied {} instead of {length}", show(&reply));
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}
