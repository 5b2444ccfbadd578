//! How long commands that change a large index delay other clients, on the same shard and on another.
//!
//! The stream is refilled and indexed again between commands. A copy would share its memory, and so hide the cost of
//! freeing it.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::Result;
use tokio::time::sleep;
use weir_harness::connection::show;

use super::Keys;
use super::stream::{KEYED, create_group, fill, key_name, wait_for_flow};
use crate::benchmarks::queue::client::Client;
use crate::benchmarks::queue::nodes::{GROUP, Nodes};
use crate::load::keys::spread;
use crate::report::figures::Figures;
use crate::system::{monitor::Monitor, usage::ThreadTimes};

pub(super) const NODE: &str = "--shards 2";
const OWN_SHARD_MS_PER_MILLION: f64 = 100.0;
/// Added to the longest delay on an idle node.
const OTHER_SHARD_MS: f64 = 10.0;
const PROBE_EVERY: Duration = Duration::from_millis(1);
/// The node is idle once it has used less than half a core for this long.
const IDLE: Duration = Duration::from_millis(200);
const IDLE_WITHIN: Duration = Duration::from_secs(10);

/// How a command leaves the group.
#[derive(Clone, Copy, PartialEq)]
enum Group {
    /// It indexes new entries as before.
    Intact,
    /// It has to be created again.
    Spent,
}

fn commands(stream: &str, size: usize) -> [(&'static str, String, Group); 10] {
    let policy = |options: &str| format!("XGROUP POLICY {stream} {GROUP} {options}");
    let trim = |length: usize| format!("XTRIM {stream} MAXLEN {length}");
    [
        ("PERKEY 1 to 2", policy("PERKEY 2"), Group::Intact),
        ("PERKEY 2 to 1", policy("PERKEY 1"), Group::Intact),
        ("SETID $", format!("XGROUP SETID {stream} {GROUP} $"), Group::Spent),
        // The last word is empty.
        ("KEYFIELD \"\"", policy("KEYFIELD "), Group::Spent),
        ("DESTROY", format!("XGROUP DESTROY {stream} {GROUP}"), Group::Spent),
        ("XTRIM of a tenth", trim(size - size / 10), Group::Intact),
        ("XTRIM of half", trim(size / 2), Group::Intact),
        ("XADD MAXLEN 1000", format!("XADD {stream} MAXLEN 1000 * k last"), Group::Intact),
        ("XTRIM of all", trim(0), Group::Intact),
        ("DEL", format!("DEL {stream}"), Group::Spent),
    ]
}

pub(super) async fn measure(
    options: &Keys,
    nodes: &Nodes,
    monitor: &Monitor,
    figures: &mut Figures,
) -> Result<()> {
    let streams = spread(3);
    let (stream, other_shard) = (&streams[0], &streams[2]);
    let probes = Probes { nodes, keys: [&format!("{{{stream}}}probe"), other_shard] };
    let mut client = nodes.open(stream).await?;
    let appended = Cell::new(0);
    // The factor is coprime to the modulus, so the keys are distinct, but not in the order of their entries.
    let fields =
        || format!("k {}", key_name(appended.replace(appended.get() + 1) * 387_420_489 % 1_000_000_000));

    let [idle_own, idle_other] = probes.during(wait_for_idle(nodes)).await?;
    figures.add("stalls, no command: own shard", idle_own, "ms");
    figures.add("stalls, no command: other shard", idle_other, "ms");
    for &size in &options.distinct_keys {
        create_group(&mut client, GROUP, KEYED).await?;
        let mut group = Group::Intact;
        for (name, command, leaves) in commands(stream, size) {
            monitor.begin(format!("preparing {size} keys for {name}"));
            if group == Group::Spent {
                client.call(&format!("XGROUP DESTROY {stream} {GROUP}")).await?;
                create_group(&mut client, GROUP, KEYED).await?;
            }
            let length: usize = show(&client.call(&format!("XLEN {stream}")).await?).parse()?;
            fill(nodes, stream, size - length, monitor, &fields).await?;
            wait_for_flow(&mut client, GROUP, "indexing", 0).await?;
            wait_for_flow(&mut client, GROUP, "keys", size).await?;
            wait_for_idle(nodes).await?;

            let before = ThreadTimes::of(&nodes.pids)?;
            let run = async {
                client.call(&command).await?;
                // Work that the node does after its reply counts too.
                wait_for_idle(nodes).await
            };
            let [own, other] = probes.during(run).await?;
            let cpu_ms = 1e3 * ThreadTimes::of(&nodes.pids)?.seconds_since(&before);
            let what = format!("stalls, {size} keys, {name}");
            figures.at_most(
                format!("{what}: own shard"),
                own,
                "ms",
                OWN_SHARD_MS_PER_MILLION * size as f64 / 1e6,
            );
            figures.at_most(format!("{what}: other shard"), other, "ms", idle_other.ceil() + OTHER_SHARD_MS);
            figures.add(format!("{what}: CPU, with probes"), cpu_ms, "ms");
            group = leaves;
        }
    }
    Ok(())
}

/// Clients that each write one key, one command at a time.
struct Probes<'a> {
    nodes: &'a Nodes,
    keys: [&'a str; 2],
}

impl Probes<'_> {
    /// Returns each client's longest latency during `work`, in milliseconds.
    async fn during(&self, work: impl Future<Output = Result<()>>) -> Result<[f64; 2]> {
        let (first, second) = (self.nodes.open(self.keys[0]).await?, self.nodes.open(self.keys[1]).await?);
        let done = Cell::new(false);
        let probe = async |mut client: Client| {
            let (write, mut longest) = (format!("SET {} 1", client.key), Duration::ZERO);
            while !done.get() {
                let sent = Instant::now();
                client.call(&write).await?;
                longest = longest.max(sent.elapsed());
                sleep(PROBE_EVERY).await;
            }
            Ok(1e3 * longest.as_secs_f64())
        };
        let work = async {
            sleep(10 * PROBE_EVERY).await;
            work.await.map(|()| done.set(true))
        };
        let (first, second, ()) = tokio::try_join!(probe(first), probe(second), work)?;
        Ok([first, second])
    }
}

async fn wait_for_idle(nodes: &Nodes) -> Result<()> {
    let began = Instant::now();
    loop {
        let before = ThreadTimes::of(&nodes.pids)?;
        sleep(IDLE).await;
        let used = ThreadTimes::of(&nodes.pids)?.seconds_since(&before);
        if used < IDLE.as_secs_f64() / 2.0 || began.elapsed() > IDLE_WITHIN {
            return Ok(());
        }
    }
}
