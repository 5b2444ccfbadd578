//! Consumer groups between format levels 7 and 8: the new options, backups and standbys.

use super::{finalize_twice, start_and_check};
use anyhow::Result;
use weir_harness::connection::Connection;
use weir_harness::testing::*;

/// A node of this version at level 7, without keys.
async fn start_level_7() -> Result<TestCluster> {
    let (cluster, _) = start_and_check("release-0.1.2").await?;
    cluster.operate(0, "rebalance --cancel").await?;
    script(&mut plain(&cluster, 0).await, "FLUSHALL => OK").await;
    Ok(cluster)
}

/// Creates a group in which the key `a` has a retry behind its pause, and `b` an entry in flight. Both have a backlog.
pub(super) async fn write_keyed(client: &mut Connection, key: &str) {
    let commands = "XGROUP CREATE @ g 0 MKSTREAM => OK
        XGROUP POLICY @ g ACKWAIT 1h KEYFIELD k => OK
        XADD @ 1-1 k a => 1-1
        XADD @ 2-1 k b => 2-1
        XADD @ 3-1 k a => 3-1
        XADD @ 4-1 k b => 4-1
        XREADGROUP GROUP g ann STREAMS @ > => [[@, [[1-1, [k, a]], [2-1, [k, b]]]]]
        XGROUP PAUSE @ g KEY a => OK
        XNACK @ g FAIL IDS 1 1-1 => 1
        XADD @ 5-1 k c => 5-1
        XREADGROUP GROUP g ann STREAMS @ > => [[@, [[5-1, [k, c]]]]]";
    script(client, &commands.replace('@', key)).await;
}

/// Checks that a group of [`write_keyed`] continues in order.
pub(super) async fn continue_keyed(client: &mut Connection, key: &str) {
    let commands = "XREADGROUP GROUP g bob STREAMS @ > => nil
        XGROUP RESUME @ g KEY a => OK
        XREADGROUP GROUP g bob STREAMS @ > => [[@, [[1-1, [k, a]]]]]
        XACK @ g 1-1 2-1 => 2
        XREADGROUP GROUP g bob STREAMS @ > => [[@, [[3-1, [k, a]], [4-1, [k, b]]]]]";
    script(client, &commands.replace('@', key)).await;
}

#[tokio::test]
async fn priorities_filters_and_key_lookups_are_refused_until_the_finalize() -> Result<()> {
    let cluster = start_level_7().await?;
    let client = &mut plain(&cluster, 0).await;
    write_keyed(client, "s").await;
    let commands = [
        "XGROUP POLICY s g MAXDELIVER 9 PRIORITYFIELD p",
        "XGROUP POLICY s g FILTER k 1 *",
        "XINFO KEYS s g KEY a",
        "XINFO KEYS s g BLOCKED",
        "EVAL return(redis.call('XGROUP','POLICY',KEYS[1],'g','PRIORITYFIELD','p')) 1 s",
    ];
    for connection in [&mut connect(&cluster, 0).await, &mut *client] {
        for command in commands {
            let reply = ask(connection, command).await;
            assert_has(&reply, "needs format level 8");
            assert_has(&reply, "weir upgrade finalize");
        }
    }
    assert_has(&ask(client, "XINFO POLICY s g").await, "maxdeliver, 0");

    finalize_twice(&cluster).await?;
    for command in commands {
        ask_until(client, command, |reply| !reply.starts_with('-')).await;
    }
    continue_keyed(client, "s").await;
    Ok(())
}

#[tokio::test]
async fn a_backup_of_level_7_equals_its_converted_groups_and_one_of_level_8_needs_that_level() -> Result<()> {
    let (old, new) = (start_level_7().await?, start(1, PLAIN).await);
    let (at_7, at_8) = (old.dir.path().join("at-7"), old.dir.path().join("at-8"));
    let [restore_7, restore_8] = [&at_7, &at_8].map(|dir| format!("backup restore {} --yes", dir.display()));
    write_keyed(&mut plain(&old, 0).await, "s").await;
    run_weir(&old, 0, &format!("backup create {}", at_7.display()), 0).await;

    run_weir(&new, 0, &restore_7, 0).await;
    let client = &mut plain(&new, 0).await;
    // This changes nothing, but converts the group.
    script(client, "XGROUP POLICY s g PERKEY 1 => OK").await;
    assert_has(&run_weir(&new, 0, &restore_7, 0).await.stdout, "1 already there");

    run_weir(&new, 0, &format!("backup create {}", at_8.display()), 0).await;
    let refusal = run_weir(&old, 0, &restore_8, 1).await.stderr;
    for part in ["nothing was changed", "the key s", "needs format level 8", "weir upgrade finalize"] {
        assert_has(&refusal, part);
    }
    finalize_twice(&old).await?;
    assert_has(&run_weir(&old, 0, &restore_8, 0).await.stdout, "1 already there");

    script(client, "XGROUP POLICY s g FILTER k 1 * => OK").await;
    assert_has(&run_weir(&new, 0, &restore_7, 1).await.stderr, "would overwrite 1 existing key");
    continue_keyed(client, "s").await;
    Ok(())
}

#[tokio::test]
async fn a_standby_at_level_7_gets_ordering_keys_and_names_the_remedy_for_priorities() -> Result<()> {
    let (east, west) = (start(1, PLAIN).await, start_level_7().await?);
    let primary = &mut plain(&east, 0).await;
    write_keyed(primary, "first").await;
    // The cluster map may still have the port of the recording.
    let follow = format!("standby start {} --advertise {}", east.url(0), west.url(0));
    west.operate(0, &format!("{follow} --accept-crossslot-errors")).await?;
    write_keyed(primary, "later").await;
    let standby = &mut plain(&west, 0).await;
    for key in ["first", "later"] {
        let flow = ask(primary, &format!("XINFO FLOW {key} g")).await;
        script_eventually(standby, &format!("XINFO FLOW {key} g => {flow}")).await;
    }

    script(primary, "XGROUP POLICY later g PRIORITYFIELD p => OK").await;
    let names_remedy = async || {
        let status = west.weir(0, "standby status").await;
        status.is_ok_and(|status| status.to_string().contains("has priorities, a filter"))
    };
    wait_until("the standby reports the cause", names_remedy).await;
    west.operate(0, "upgrade finalize").await?;
    ask_until(standby, "XINFO POLICY later g", |policy| policy.contains("priorityfield, p")).await;
    run_weir(&west, 0, "standby verify", 0).await;
    run_weir(&west, 0, "standby promote", 0).await;
    for key in ["first", "later"] {
        continue_keyed(&mut plain(&west, 0).await, key).await;
    }
    Ok(())
}
