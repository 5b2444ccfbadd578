//! Block files and retention by bytes wait for format level 5.

use super::{append, assert_entries, block_files, number, wait_cold};
use crate::upgrade::{start_level_1, unpack};
use anyhow::Result;
use weir_harness::testing::{ask, connect, plain, prepare, script};

#[tokio::test]
async fn data_of_the_release_moves_to_block_files_once_the_level_is_raised() -> Result<()> {
    let (_guard, mut cluster, replies) = start_level_1(&[("WEIR_TEST_CACHE", "0")]).await?;
    let mut client = connect(&cluster, 0).await;
    append(&mut client, &["s"], 1..=2000).await;
    script(&mut client, "SAVE => OK").await;
    assert_eq!(block_files(&cluster, 0), []);

    cluster.operate(0, "upgrade finalize").await?;
    wait_cold(&cluster, 0, 2000).await;
    script(&mut client, "SAVE => OK").await;
    for key in ["{snapshot}stream", "{log}stream"] {
        assert!(number(&mut client, &format!("MEMORY USAGE {key} DISK")).await > 0, "{key}");
    }
    assert_entries(&mut client, "s", 1..=2000).await;
    cluster.kill(0).await?;
    cluster.start_node(0).await?;
    let mut client = connect(&cluster, 0).await;
    assert_entries(&mut client, "s", 1..=2000).await;
    script(&mut client, &format!("DEL s => 1\n{replies}")).await;
    Ok(())
}

#[tokio::test]
async fn below_level_5_retain_bytes_is_refused_and_maxmemory_limits_streams() -> Result<()> {
    let mut cluster = prepare(1, "--plain-port {plain-port}");
    unpack(4, cluster.dir.path())?;
    cluster.start_node(0).await?;
    let mut client = plain(&cluster, 0).await;
    append(&mut client, &["s"], 1..=6000).await;
    let eval = "EVAL return(redis.call('XCFGSET',KEYS[1],'RETAIN-BYTES',9)) 1 s";
    let refused = |reply: String| {
        assert!(reply.contains("needs format level 5") && reply.contains("weir upgrade finalize"), "{reply}");
    };
    for command in ["XCFGSET s RETAIN-BYTES 9", "MEMORY USAGE s DISK", eval] {
        refused(ask(&mut client, command).await);
    }
    script(&mut client, "MULTI => OK").await;
    refused(ask(&mut client, "XCFGSET s RETAIN-MAXLEN 1 RETAIN-BYTES 9").await);
    assert!(ask(&mut client, "EXEC").await.contains("EXECABORT"));
    script(&mut client, "XLEN s => 6000\n CONFIG SET maxmemory 6mb => OK").await;
    assert!(ask(&mut client, "XADD s * v 1").await.starts_with("-OOM"));

    cluster.operate(0, "rebalance --cancel").await?;
    cluster.operate(0, "upgrade finalize").await?;
    wait_cold(&cluster, 0, 6000).await;
    append(&mut client, &["s"], [6001]).await;
    script(&mut client, "XCFGSET s RETAIN-BYTES 100000000 => OK").await;
    assert_entries(&mut client, "s", 1..=6001).await;
    Ok(())
}
