//! `maxmemory` is checked against a state that includes the client's earlier writes.

use weir_harness::connection::Connection;
use weir_harness::testing::*;

const SORT: &str = "SORT @l BY nosort GET @w_* STORE @d";
const GROW: &str = "SETRANGE @w_1 99999 x";

/// Sends the commands, which `;` separates, in one write. Returns the last reply.
async fn pipeline(client: &mut Connection, tag: &str, commands: &str) -> String {
    let text = commands.replace('@', tag).replace("; ", "\r\n") + "\r\n";
    client.send_raw(text.as_bytes()).await.unwrap();
    let mut reply = String::new();
    for _ in commands.split("; ") {
        reply = receive(client).await;
    }
    reply
}

#[tokio::test]
async fn memory_that_earlier_writes_free_is_available_at_once() {
    let cluster = start(3, &format!("{PLAIN} --maxmemory 20mb")).await;
    let tag = format!("{{{}}}", key_led_by(&cluster, 0).await);
    let mut leader = connect(&cluster, 0).await;
    assert_eq!(pipeline(&mut leader, &tag, &format!("RPUSH @l{}", " 1".repeat(1000))).await, "1000");
    let script = "EVAL \"return redis.call(unpack(ARGV))\" 1 @l";
    for port in [cluster.port(0), cluster.plain_port(0), cluster.plain_port(1)] {
        let mut client = connect_to(port).await;
        for (commands, reply) in [
            (format!("SET @w_1 x; {SORT}"), "1000"),
            (format!("MULTI; SET @w_1 x; {SORT}; EXEC"), "[OK, 1000]"),
            (format!("SET @w_1 x; MULTI; {SORT}; EXEC"), "[1000]"),
            (format!("SET @w_1 x; {script} {SORT}"), "1000"),
        ] {
            assert_has(&pipeline(&mut client, &tag, &format!("{GROW}; {SORT}")).await, "-OOM");
            assert_eq!(pipeline(&mut client, &tag, &commands).await, reply, "{commands}");
        }
        // The result is 30 MB: within the overdraft of a transaction, but alone above the limit.
        let too_large = format!("SET @w_1 x; MULTI; SETRANGE @w_1 29999 x; {SORT}; EXEC");
        assert_has(&pipeline(&mut client, &tag, &too_large).await, "OOM");

        assert_eq!(pipeline(&mut client, &tag, "SETRANGE @base 15000000 x").await, "15000001");
        for (commands, reply) in [
            ("DEL @big; SET @k v".to_owned(), "OK"),
            ("DEL @big; SETRANGE @k 99999 v".to_owned(), "100000"),
            ("DEL @big; MULTI; SET @k v; EXEC".to_owned(), "[OK]"),
            (format!("DEL @big; {script} SET @k v"), "OK"),
        ] {
            assert_has(&pipeline(&mut client, &tag, "SETRANGE @big 6000000 x; SET @k v").await, "-OOM");
            assert_eq!(pipeline(&mut client, &tag, &commands).await, reply, "{commands}");
        }
        // Another client's acknowledged write counts too.
        assert_has(&pipeline(&mut client, &tag, "SETRANGE @big 6000000 x; SET @k v").await, "-OOM");
        assert_eq!(pipeline(&mut leader, &tag, "DEL @big @base").await, "2");
        assert_eq!(pipeline(&mut client, &tag, "SET @k v").await, "OK");
    }

    // A follower enforces its own limit where the leader has none.
    assert_eq!(ask(&mut leader, "CONFIG SET maxmemory 0").await, "OK");
    let mut client = plain(&cluster, 1).await;
    for commands in [format!("{GROW}; {SORT}"), format!("SET @w_1 x; MULTI; {GROW}; {SORT}; EXEC")] {
        assert_has(&pipeline(&mut client, &tag, &commands).await, "OOM");
    }
}

const SET_IN_SCRIPT: &str = "EVAL \"return redis.call('SET', KEYS[1], 'v')\" 1 @k";
const FILL: &str = "SETRANGE @big 2000000 x";

#[tokio::test]
async fn a_full_node_sends_cluster_clients_to_the_leader() {
    const FLAGGED_SCRIPT: &str = "EVAL \"#!lua\\nreturn redis.call('SET', KEYS[1], 'v')\" 1 @k";
    let mut cluster = start(3, "").await;
    let tag = format!("{{{}}}", key_led_by(&cluster, 0).await);
    let (mut leader, mut follower) = (connect(&cluster, 0).await, connect(&cluster, 1).await);
    assert_eq!(pipeline(&mut leader, &tag, FILL).await, "2000001");
    assert_eq!(ask(&mut follower, "CONFIG SET maxmemory 1mb").await, "OK");
    let own = format!("{{{}}}", key_led_by(&cluster, 1).await);
    wait_until("the node is full", async || {
        pipeline(&mut follower, &own, "SET @k v").await.starts_with("-OOM")
    })
    .await;

    for command in ["SET @k v", "XADD @s * a 1", SET_IN_SCRIPT, FLAGGED_SCRIPT] {
        assert_has(&pipeline(&mut follower, &tag, command).await, "-MOVED");
        assert!(!pipeline(&mut leader, &tag, command).await.starts_with('-'), "{command}");
    }

    assert_eq!(pipeline(&mut follower, &own, "WATCH @k").await, "OK");

    // Once the node is cut off, its clients must also look for another.
    cluster.kill(0).await.unwrap();
    cluster.kill(2).await.unwrap();
    wait_until("no leader is known", async || {
        pipeline(&mut follower, &tag, "DEL @k").await.starts_with("-CLUSTERDOWN")
    })
    .await;
    for commands in ["SET @k v", FLAGGED_SCRIPT, "MULTI; SET @k v; EXEC"] {
        assert_has(&pipeline(&mut follower, &tag, commands).await, "-CLUSTERDOWN");
    }
    // That EXEC has also ended the WATCH of another slot.
    assert_has(&pipeline(&mut follower, &tag, "WATCH @k").await, "-CLUSTERDOWN");
}

#[tokio::test]
async fn a_forwarded_script_can_use_memory_that_another_shard_has_freed() {
    let cluster = start(3, &format!("{PLAIN} --maxmemory 1mb")).await;
    let (freed, written) = (key_led_by(&cluster, 0).await, key_led_by(&cluster, 1).await);
    let (freed, written) = (format!("{{{freed}}}"), format!("{{{written}}}"));
    let (mut owner, mut client) = (plain(&cluster, 0).await, plain(&cluster, 0).await);
    let mut leader = plain(&cluster, 1).await;
    for _ in 0..4 {
        assert_eq!(pipeline(&mut owner, &freed, FILL).await, "2000001");
        ask_until(&mut leader, &format!("SET {written}k v"), |reply| reply.starts_with("-OOM")).await;
        assert_eq!(pipeline(&mut owner, &freed, "DEL @big").await, "1");
        assert_eq!(pipeline(&mut client, &written, SET_IN_SCRIPT).await, "OK");
    }
}

#[tokio::test]
async fn a_connection_that_is_busy_with_scripts_can_use_freed_memory() {
    let cluster = start(3, &format!("{PLAIN} --maxmemory 1mb")).await;
    let tag = format!("{{{}}}", key_led_by(&cluster, 0).await);
    let pops = ["EVAL \"return redis.call('LPOP', KEYS[1])\" 1 @l"; 5].join("; ");
    let with_flags = SET_IN_SCRIPT.replace("return", "#!lua\\nreturn");
    let delete = "EVAL \"return redis.call('DEL', KEYS[1])\" 1 @big";
    let mut other = plain(&cluster, 0).await;
    // The leader, a follower with the same limit, and a follower that has to enforce a lower one.
    for (node, limit) in [(0, "1mb"), (1, "1mb"), (2, "900kb")] {
        let mut client = plain(&cluster, node).await;
        assert_eq!(ask(&mut client, &format!("CONFIG SET maxmemory {limit}")).await, "OK");
        for (freeing, commands) in [
            ("PING", format!("{pops}; DEL @big; {SET_IN_SCRIPT}")),
            ("PING", format!("{pops}; MULTI; DEL @big; EXEC; {SET_IN_SCRIPT}")),
            ("PING", format!("{pops}; {delete}; {SET_IN_SCRIPT}")),
            ("DEL @big", with_flags.clone()),
            ("DEL @big", SET_IN_SCRIPT.to_owned()),
            ("DEL @big", format!("MULTI; {SET_IN_SCRIPT}; EXEC")),
        ] {
            assert_eq!(pipeline(&mut client, &tag, FILL).await, "2000001");
            for _ in 0..4 {
                assert_has(&pipeline(&mut client, &tag, &format!("{pops}; {SET_IN_SCRIPT}")).await, "OOM");
            }
            pipeline(&mut other, &tag, freeing).await;
            let reply = pipeline(&mut client, &tag, &commands).await;
            assert_eq!(reply.trim_matches(['[', ']']), "OK", "node {node}: {commands}");
        }
    }
}
