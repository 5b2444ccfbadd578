//! Fills streams with entries whose key is in the field `k` and whose priority is in `p`, and sets up their groups.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use futures_util::future::try_join_all;
use tokio::time::sleep;
use weir_harness::connection::show;
use weir_resp::Value;

use crate::benchmarks::queue::client::Client;
use crate::benchmarks::queue::nodes::{GROUP, Nodes};
use crate::system::monitor::Monitor;

pub(super) const KEYED: &str = "KEYFIELD k";
pub(super) const PRIORITIZED: &str = "PRIORITYFIELD p";
pub(super) const LOADERS: usize = 4;
const FLOW_WITHIN: Duration = Duration::from_secs(600);

/// A key of 16 bytes.
pub(super) fn key_name(number: usize) -> String {
    format!("tenant-{number:09}")
}

/// Appends entries that start with `fields`, followed by the payload.
pub(super) async fn fill(
    nodes: &Nodes,
    stream: &str,
    count: usize,
    monitor: &Monitor,
    fields: &dyn Fn() -> String,
) -> Result<()> {
    let load = async |loader| {
        let add = |_| (format!("XADD {stream} * {}", fields()), None);
        nodes.open(stream).await?.load((count + loader) / LOADERS, monitor, add).await
    };
    try_join_all((0..LOADERS).map(load)).await.map(drop)
}

/// Creates a group at the start of the stream, and waits until its backlog is indexed.
pub(super) async fn create_group(client: &mut Client, group: &str, options: &str) -> Result<()> {
    client.call(&format!("XGROUP CREATE {} {group} 0 MKSTREAM", client.key)).await?;
    client.call(format!("XGROUP POLICY {} {group} ACKWAIT 1h {options}", client.key).trim_end()).await?;
    wait_for_flow(client, group, "indexing", 0).await
}

/// Whether the server accepts these options of a policy. Prints its reply if it does not, as older releases do.
pub(super) async fn supports(nodes: &Nodes, options: &str) -> Result<bool> {
    let mut client = nodes.open("trial").await?;
    create_group(&mut client, GROUP, "").await?;
    let reply = client.try_call(&format!("XGROUP POLICY trial {GROUP} {options}")).await?;
    client.check("DEL trial", 1).await?;
    let refused = matches!(reply, Value::Error(_));
    if refused {
        eprintln!("  skipping the measurements with {options}, which this server refuses: {}", show(&reply));
    }
    Ok(!refused)
}

/// A number in XINFO FLOW.
pub(super) async fn flow(client: &mut Client, group: &str, name: &str) -> Result<usize> {
    let reply = client.call(&format!("XINFO FLOW {} {group}", client.key)).await?;
    Ok(show(field(&reply, name)?).parse()?)
}

pub(super) async fn wait_for_flow(
    client: &mut Client,
    group: &str,
    name: &str,
    expected: usize,
) -> Result<()> {
    let began = Instant::now();
    loop {
        let found = flow(client, group, name).await?;
        if found == expected {
            return Ok(());
        }
        ensure!(began.elapsed() < FLOW_WITHIN, "XINFO FLOW still has {name} {found}, not {expected}");
        sleep(Duration::from_millis(10)).await;
    }
}

pub(super) fn items(reply: &Value) -> Result<&[Value]> {
    let Value::Array(items) = reply else { bail!("{} is not an array", show(reply)) };
    Ok(items)
}

pub(super) fn field<'a>(reply: &'a Value, name: &str) -> Result<&'a Value> {
    let pair = items(reply)?.as_chunks::<2>().0.iter().find(|pair| show(&pair[0]) == name);
    Ok(&pair.with_context(|| format!("the reply has no {name}"))?[1])
}
