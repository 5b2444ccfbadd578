//! Streams whose newest blocks the leader has sealed and merged survive the carriers.

use super::{single_node, weir};
use crate::wire::{plain, write};
use anyhow::Result;
use weir_harness::process::Cluster;
use weir_harness::testing::{ask, start};

/// Together they are larger than `maxmemory`, but each fits into one block.
const STREAMS: usize = 400;
const ENTRIES: usize = 2;

fn value(stream: usize, entry: usize) -> String {
    format!("{stream:03}{entry}").repeat(400)
}

async fn check_entries(cluster: &Cluster, carrier: &str) {
    let connection = &mut plain(cluster, 0, 0).await;
    for stream in 0..STREAMS {
        let entries = (1..=ENTRIES).map(|entry| format!("[{entry}-1, [v, {}]]", value(stream, entry)));
        let expected = format!("[{}]", Vec::from_iter(entries).join(", "));
        assert_eq!(ask(connection, &format!("XRANGE s{stream} - +")).await, expected, "{carrier}");
    }
}

#[tokio::test]
async fn all_carriers_carry_sealed_streams() -> Result<()> {
    let mut source = start(1, "--shards 1 --maxmemory 1mb --plain-port {plain-port}").await;
    let connection = &mut plain(&source, 0, 0).await;
    for entry in 1..=ENTRIES {
        for stream in 0..STREAMS {
            write(connection, &format!("XADD s{stream} {entry}-1 v {}", value(stream, entry))).await;
        }
    }
    source.kill(0).await?;
    source.start_node(0).await?;
    check_entries(&source, "a restart").await;

    let (dir, url) = (source.dir.path().display(), source.url(0));
    weir(&source, &format!("backup create {dir}/copy")).await?;
    weir(&source, &format!("export {dir}/out.rdb")).await?;
    for carrier in [
        format!("backup restore {dir}/copy --yes"),
        format!("import {dir}/out.rdb --yes"),
        format!("standby start {url} --accept-crossslot-errors; standby verify; standby promote"),
    ] {
        let target = single_node(2).await;
        for command in carrier.split("; ") {
            weir(&target, command).await?;
        }
        check_entries(&target, &carrier).await;
    }
    Ok(())
}
