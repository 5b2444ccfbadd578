//! Failover, restart and resharding keep the state, and its deadlines still take effect.

use super::fixture::{await_deadlines, check, start_deadlines, write};
use anyhow::Result;
use weir_harness::testing::{PLAIN, connect, leader_of, plain, script, script_eventually, start};

#[tokio::test]
async fn the_state_survives_a_failover_and_restarts_from_the_log_and_from_snapshots() -> Result<()> {
    let mut cluster = start(3, &format!("--shards 1 {PLAIN}")).await;
    let leader = leader_of(&cluster, "q").await;
    let client = &mut plain(&cluster, (leader + 1) % 3).await;
    write(client).await;
    start_deadlines(client, "failover").await;
    cluster.kill(leader).await?;
    await_deadlines(client, "failover").await;
    check(client).await;
    cluster.start_node(leader).await?;
    cluster.wait_healthy(leader).await?;

    for source in ["log", "snapshot"] {
        start_deadlines(&mut plain(&cluster, 0).await, source).await;
        for node in (0..3).filter(|_| source == "snapshot") {
            script(&mut connect(&cluster, node).await, "SAVE => OK").await;
        }
        for node in 0..3 {
            cluster.kill(node).await?;
        }
        cluster.start_all().await?;
        let client = &mut plain(&cluster, 0).await;
        await_deadlines(client, source).await;
        check(client).await;
    }
    cluster.operate(0, "verify").await?;
    Ok(())
}

#[tokio::test]
async fn the_state_moves_with_its_slot_and_with_its_database() -> Result<()> {
    let cluster = start(1, &format!("--shards 2 {PLAIN}")).await;
    for (database, what) in [(0, "--key q"), (1, "--database 1")] {
        let client = &mut plain(&cluster, 0).await;
        script(client, &format!("SELECT {database} => OK")).await;
        write(client).await;
        start_deadlines(client, "moved").await;
        cluster.operate(0, &format!("slots move {what} --to new")).await?;
        await_deadlines(client, "moved").await;
        check(client).await;
        // The policy and the retention still act on the new shard.
        script(client, "XNACK {q}jobs g FATAL IDS 1 4-1 => 1").await;
        script_eventually(client, "XLEN {q}dead => 2\nXRANGE {q}jobs - + => [[2-1, [n, 2]]]").await;
    }
    Ok(())
}
