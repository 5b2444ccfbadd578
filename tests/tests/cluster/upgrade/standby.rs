//! The upgrade of a primary and its standby.

use super::finalize_twice;
use super::release::{LEVEL_7, release_binary};
use super::scheduler::{continue_keyed, write_keyed};
use anyhow::Result;
use std::path::Path;
use weir_harness::process::{Cluster, weir_binary};
use weir_harness::testing::*;

async fn restart_with(cluster: &mut Cluster, binary: &Path) -> Result<()> {
    cluster.terminate(0).await?;
    cluster.set_binary(0, binary);
    cluster.start_node(0).await
}

/// Removes a range by member on the primary, which finds `removed` members, and waits for the same set on the standby.
/// Does the same for a group with ordering keys, in the stream `KEY:jobs`.
async fn check_replication(primary: &Cluster, standby: &Cluster, key: &str, removed: u32) {
    let mut connection = plain(primary, 0).await;
    script_eventually(&mut connection, &format!("ZADD {key} 1 a 2 b 3 c => 3")).await;
    script(&mut connection, &format!("ZREMRANGEBYLEX {key} [b (c => {removed}\nZADD {key} 4 d => 1")).await;
    let members = if removed == 0 { "[a, b, c, d]" } else { "[a, c, d]" };
    script_eventually(&mut plain(standby, 0).await, &format!("ZRANGE {key} 0 -1 => {members}")).await;

    write_keyed(&mut connection, &format!("{key}:jobs")).await;
    let flow = ask(&mut connection, &format!("XINFO FLOW {key}:jobs g")).await;
    script_eventually(&mut plain(standby, 0).await, &format!("XINFO FLOW {key}:jobs g => {flow}")).await;
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn a_pair_of_level_7_upgrades_standby_first_and_switches_over_between_levels() -> Result<()> {
    let (old, new) = (release_binary(&LEVEL_7)?, weir_binary()?);
    let (mut east, mut west) = (prepare(1, PLAIN), prepare(1, PLAIN));
    for cluster in [&mut east, &mut west] {
        cluster.set_binary(0, &old);
        cluster.start_all().await?;
    }
    run_weir(&west, 0, &format!("standby start {}", east.url(0)), 0).await;
    check_replication(&east, &west, "both-old", 0).await;

    restart_with(&mut west, &new).await?;
    check_replication(&east, &west, "new-standby", 0).await;
    finalize_twice(&west).await?;
    script_eventually(&mut plain(&west, 0).await, "ZRANGEBYLEX both-old [b (c => [b]").await;
    check_replication(&east, &west, "finalized-standby", 0).await;

    assert_has(&run_weir(&west, 0, "standby verify", 1).await.stderr, "level 8 on both clusters");

    // A release at level 7 can follow a primary at level 8.
    run_weir(&west, 0, "standby promote", 0).await;
    check_replication(&west, &east, "finalized-primary", 1).await;
    continue_keyed(&mut plain(&west, 0).await, "both-old:jobs").await;

    restart_with(&mut east, &new).await?;
    finalize_twice(&east).await?;
    script_eventually(&mut plain(&east, 0).await, "ZRANGEBYLEX both-old [b (c => [b]").await;
    check_replication(&west, &east, "both-finalized", 1).await;
    run_weir(&east, 0, "standby verify", 0).await;
    run_weir(&east, 0, "standby promote", 0).await;
    check_replication(&east, &west, "switched-back", 1).await;
    for key in ["new-standby", "finalized-standby", "finalized-primary", "both-finalized"] {
        continue_keyed(&mut plain(&east, 0).await, &format!("{key}:jobs")).await;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn a_pair_is_verified_as_soon_as_the_primary_is_finalized() -> Result<()> {
    let (old, new) = (release_binary(&LEVEL_7)?, weir_binary()?);
    let (mut east, mut west) = (prepare(1, PLAIN), prepare(1, PLAIN));
    for cluster in [&mut east, &mut west] {
        cluster.set_binary(0, &old);
        cluster.start_all().await?;
    }
    run_weir(&west, 0, &format!("standby start {}", east.url(0)), 0).await;
    restart_with(&mut west, &new).await?;
    finalize_twice(&west).await?;
    restart_with(&mut east, &new).await?;
    check_replication(&east, &west, "before-the-finalize", 0).await;
    finalize_twice(&east).await?;
    run_weir(&east, 0, "standby verify --timeout 30s", 0).await;
    Ok(())
}
