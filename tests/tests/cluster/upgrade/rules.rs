//! The rules of level 8 start with the finalize, and everything that was logged before it replays as it first ran.

use super::{finalize_twice, grow_and_check, start_and_check, unpack};
use crate::backup::archive::archived;
use anyhow::Result;
use weir_harness::testing::*;

/// The recorded log removes ranges of these keys by member, which under the rules of level 7 were empty.
const NOTHING_REMOVED: &str = "
    ZRANGE {log}ordered 0 -1 => [a1, a2, a3, a4, a5]
    ZCARD {log}large-ordered => 600
    EXISTS {log}ordered-part => 0
";

#[tokio::test]
async fn data_of_release_0_1_2_opens_whole_and_replays_under_the_rules_of_level_7() -> Result<()> {
    let (mut cluster, replies) = start_and_check("release-0.1.2").await?;
    let mut connection = plain(&cluster, 0).await;
    script(&mut connection, NOTHING_REMOVED).await;
    script(&mut connection, "ZREMRANGEBYLEX {log}ordered [a2 (a3 => 0").await;
    cluster.operate(0, "rebalance --cancel").await?;
    assert_eq!(cluster.wait_healthy(0).await?["level"], 7);

    finalize_twice(&cluster).await?;
    // No write is needed for the switch.
    script_eventually(&mut connection, "ZRANGE {log}ordered [a2 (a3 BYLEX => [a2]").await;
    cluster.kill(0).await?;
    cluster.start_node(0).await?;
    script(&mut plain(&cluster, 0).await, NOTHING_REMOVED).await;

    cluster.operate(0, "slots move --key log --to new").await?;
    let new_rules =
        "ZLEXCOUNT {log}large-ordered [m010 (m590 => 580\nZRANGE {snapshot}ordered [a2 (a3 BYLEX => [a2]\n";
    grow_and_check(&mut cluster, &format!("{new_rules}{replies}")).await
}

#[tokio::test]
async fn an_archive_replays_each_entry_under_the_rules_of_its_time() -> Result<()> {
    let (mut old, new) = (prepare(1, PLAIN), start(1, PLAIN).await);
    unpack(7, old.dir.path())?;
    old.start_node(0).await?;
    old.operate(0, "rebalance --cancel").await?;
    let mut connection = plain(&old, 0).await;
    script(&mut connection, "FLUSHALL => OK").await;
    let archive = old.dir.path().join("new-archive");
    run_weir(&old, 0, &format!("backup start {}", archive.display()), 0).await;
    archived(&mut connection).await;

    script(&mut connection, "ZADD z 1 a 2 b 3 c 4 d => 4\nZREMRANGEBYLEX z [b [b => 0").await;
    finalize_twice(&old).await?;
    script_eventually(&mut connection, "ZLEXCOUNT z [c [c => 1").await;
    script(&mut connection, "ZREMRANGEBYLEX z [c [c => 1").await;
    archived(&mut connection).await;

    run_weir(&new, 0, &format!("backup restore {} --yes", archive.display()), 0).await;
    script(&mut plain(&new, 0).await, "ZRANGEBYLEX z (a [d => [b, d]").await;
    Ok(())
}
