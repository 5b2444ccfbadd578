//! Memory limits, automatic repair and traffic on clusters whose nodes hold different shards.

use anyhow::Result;
use rand::distr::{Alphanumeric, SampleString};
use rand::{SeedableRng, rngs::StdRng};
use serde_json::Value;
use weir_harness::connection::Connection;
use weir_harness::process::Cluster;
use weir_harness::testing::{
    PLAIN, ask, ask_until, assert_has, call, connect, metric, plain, receive, run_weir, start, wait_for,
};

use super::{change, items, placement};

const MIB: usize = 1 << 20;

/// A connection to the first node, in a database that `shard` stores.
async fn open_shard(cluster: &Cluster, status: &Value, shard: usize) -> Connection {
    let mut connection = plain(cluster, 0).await;
    let select = format!("SELECT {}", status["shards"][shard]["databases"][0]);
    assert_eq!(ask(&mut connection, &select).await, "OK");
    connection
}

/// Adds to the list `data` until it has `mib` more, or gets `OOM`. Returns how much it has added.
async fn fill(connection: &mut Connection, mib: usize) -> usize {
    // The allocator rounds this up to 1 MiB.
    let element = "x".repeat(1_000_000);
    for added in 0..mib {
        let reply = call(connection, &["RPUSH", "data", &element]).await;
        if reply.starts_with('-') {
            assert_has(&reply, "OOM");
            return added;
        }
    }
    mib
}

#[tokio::test]
async fn a_full_follower_stops_writes_while_it_is_healthy() -> Result<()> {
    let mut cluster = start(5, &format!("{PLAIN} --shards 3 --maxmemory 16mb")).await;
    let status = cluster.wait_healthy(0).await?;
    assert_eq!(placement(&status), ["n1 n2 n3", "n2 n3 n4", "n3 n4 n5"]);
    let (mut first, mut last) =
        (open_shard(&cluster, &status, 0).await, open_shard(&cluster, &status, 2).await);
    assert_eq!(fill(&mut last, 12).await, 12);

    // The leader n1 has room for 16 MiB, but its follower n3 only for 4.
    assert!((3..=8).contains(&fill(&mut first, 15).await));
    assert!(metric(&cluster, 2, "weir_data_pinned_bytes", &[]).await.expect("a metric") < (21 * MIB) as f64);
    assert_has(&call(&mut first, &["EVAL", "return redis.call('SET', KEYS[1], 'v')", "1", "k"]).await, "OOM");
    assert_eq!(ask(&mut first, "MULTI").await, "OK");
    assert_eq!(ask(&mut first, "XADD s * f v").await, "QUEUED");
    assert_has(&ask(&mut first, "EXEC").await, "OOM");

    // Refused writes do not keep the commands between them from sharing log entries.
    let applied = async || metric(&cluster, 0, "weir_raft_applied_index", &["0"]).await.expect("a metric");
    let before = applied().await;
    let mut client = connect(&cluster, 0).await;
    client.send_raw("SET b v\r\nDEL {b}none\r\n".repeat(200).as_bytes()).await?;
    for _ in 0..200 {
        assert_has(&receive(&mut client).await, "-OOM");
        assert_eq!(receive(&mut client).await, "0");
    }
    assert!(applied().await - before < 100.0);
    // A write behind a deletion sees the memory that it has freed.
    let in_first = status["shards"][0]["databases"][0].to_string();
    first
        .send_raw(format!("SELECT {in_first}\r\nDEL none\r\nSET k v\r\nDEL data\r\nSET k v\r\n").as_bytes())
        .await?;
    for expected in ["OK", "0", "-OOM", "1", "OK"] {
        assert_has(&receive(&mut first).await, expected);
    }

    assert_eq!(ask(&mut last, "DEL data").await, "1");
    ask_until(&mut first, "SET k v", |reply| reply == "OK").await;
    assert_eq!(fill(&mut first, 4).await, 4);
    assert!(fill(&mut last, 15).await < 15);
    ask_until(&mut first, "SET k v", |reply| reply.starts_with("-OOM")).await;
    cluster.kill(2).await?;
    ask_until(&mut first, "SET k v", |reply| reply == "OK").await;
    Ok(())
}

#[tokio::test]
async fn a_plan_shows_each_node_and_warns_before_it_overfills_one() -> Result<()> {
    let cluster = start(4, &format!("{PLAIN} --shards 4 --maxmemory 14mb")).await;
    let status = cluster.wait_healthy(0).await?;
    for shard in 0..4 {
        assert_eq!(fill(&mut open_shard(&cluster, &status, shard).await, 4).await, 4);
    }
    let plan = run_weir(&cluster, 0, "node remove n4 --dry-run", 0).await.stdout;
    assert_has(&plan, "Warning: n1 needs 5 MiB of memory for its new replicas, but has 1 MiB free");
    let row = plan.lines().find(|line| line.starts_with("n1 ")).expect("a row for n1");
    assert_has(&Vec::from_iter(row.split_whitespace()).join(" "), "n1 3 -> 4 12.00 MiB 16.00 MiB 14.00 MiB");
    Ok(())
}

#[tokio::test]
async fn a_grown_cluster_is_advised_to_add_shards_and_then_has_more_room() -> Result<()> {
    let mut cluster = start(3, "").await;
    cluster.join(0, "").await?;
    cluster.wait_healthy(0).await?;
    for command in ["rebalance --dry-run", "doctor"] {
        assert_has(&cluster.weir(0, command).await?.stdout, "weir rebalance --shards auto");
    }
    let status = change(&cluster, 0, "rebalance --shards auto").await?;
    assert_eq!(placement(&status).len(), 4);
    assert!(items(&status["nodes"]).all(|node| node["replicas"] == 3), "{status}");
    for command in ["rebalance --dry-run", "rebalance --shards auto --dry-run"] {
        let plan = run_weir(&cluster, 0, command, 0).await.stdout;
        assert!(plan.starts_with("Nothing to change") && !plan.contains("Warning"), "{plan}");
    }
    Ok(())
}

#[tokio::test]
async fn a_dead_node_is_repaired_as_far_as_there_is_room_and_can_return() -> Result<()> {
    let mut cluster =
        start(3, &format!("{PLAIN} --shards 2 --maxmemory 16mb --auto-repair-delay-ms 1s")).await;
    let spare = cluster.join(0, "--maxmemory 8mb").await?;
    let status = cluster.wait_healthy(0).await?;
    for shard in 0..2 {
        assert_eq!(fill(&mut open_shard(&cluster, &status, shard).await, 4).await, 4);
    }
    cluster.kill(2).await?;
    let status = wait_for("repair runs out of room", async || {
        let status: Value =
            serde_json::from_str(&cluster.weir(0, "status --json").await.ok()?.stdout).ok()?;
        items(&status["warnings"]).any(|warning| warning["code"] == "repair-blocked").then(|| status.clone())
    })
    .await;
    assert_eq!(placement(&status), ["n1 n2 n4", "n1 n2 n3"]);

    assert_eq!(ask(&mut connect(&cluster, spare).await, "CONFIG SET maxmemory 16mb").await, "OK");
    assert_eq!(placement(&cluster.wait_healthy(0).await?), ["n1 n2 n4"; 2]);
    cluster.start_node(2).await?;
    let status = change(&cluster, 2, "node drain n1").await?;
    assert_eq!(placement(&status), ["n2 n3 n4"; 2]);
    assert_eq!(ask(&mut open_shard(&cluster, &status, 1).await, "LLEN data").await, "4");
    Ok(())
}

#[tokio::test]
async fn a_throttled_copy_waits_until_its_rate_is_raised() -> Result<()> {
    for has_snapshot in [false, true] {
        let cluster = start(4, &format!("{PLAIN} --shards 1 --replica-move-rate 64kb")).await;
        let status = cluster.wait_healthy(0).await?;
        let mut client = open_shard(&cluster, &status, 0).await;
        // At that rate, this takes minutes.
        for number in 0..200 {
            let value = Alphanumeric.sample_string(&mut StdRng::seed_from_u64(number), 50_000);
            assert_eq!(call(&mut client, &["SET", &(number % 150).to_string(), &value]).await, "OK");
        }
        if has_snapshot {
            assert_eq!(ask(&mut client, "SAVE").await, "OK");
        }
        let drain = run_weir(&cluster, 0, "node drain n3 --yes --timeout 2", 1).await;
        assert_eq!(ask(&mut client, "SET k v").await, "OK", "{}", drain.stderr);
        assert_eq!(ask(&mut client, "CONFIG SET replica-move-rate 0").await, "OK");
        assert_eq!(placement(&cluster.wait_healthy(0).await?), ["n1 n2 n4"]);
        let installs = metric(&cluster, 3, "weir_snapshot_installs_total", &["0"]).await;
        assert_eq!(installs > Some(0.0), has_snapshot);
    }
    Ok(())
}

#[tokio::test]
async fn a_throttled_copy_leaves_out_a_log_that_is_larger_than_the_data() -> Result<()> {
    let cluster = start(4, &format!("{PLAIN} --shards 1 --replica-move-rate 64kb")).await;
    let mut client = open_shard(&cluster, &cluster.wait_healthy(0).await?, 0).await;
    for number in 0..200 {
        let value = Alphanumeric.sample_string(&mut StdRng::seed_from_u64(number), 50_000);
        assert_eq!(call(&mut client, &["SET", "k", &value]).await, "OK");
    }
    assert_eq!(placement(&change(&cluster, 0, "node drain n3").await?), ["n1 n2 n4"]);
    assert!(metric(&cluster, 3, "weir_snapshot_installs_total", &["0"]).await > Some(0.0));
    Ok(())
}

#[tokio::test]
async fn status_says_that_a_repair_is_pending_only_if_there_is_a_spare() -> Result<()> {
    for (nodes, is_drained) in [(3, false), (4, false), (4, true)] {
        let mut cluster = start(nodes, "--shards 1 --auto-repair-delay-ms 1h").await;
        cluster.wait_healthy(0).await?;
        if is_drained {
            change(&cluster, 0, "node drain n4").await?;
        }
        cluster.kill(2).await?;
        let status = wait_for("n3 is down", async || {
            Some(cluster.weir(0, "status --json").await.ok()?.stdout)
                .filter(|status| status.contains("node-down"))
        })
        .await;
        assert_eq!(
            status.contains("rebuilt after auto-repair-delay-ms"),
            nodes == 4 && !is_drained,
            "{status}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn the_doctor_names_a_hot_shard_and_its_database() -> Result<()> {
    let cluster = start(1, &format!("{PLAIN} --shards 3")).await;
    let status = cluster.wait_healthy(0).await?;
    let (mut client, database) =
        (open_shard(&cluster, &status, 1).await, &status["shards"][1]["databases"][0]);
    let report = wait_for("the shard counts as hot", async || {
        client.send_raw("GET k\r\n".repeat(4000).as_bytes()).await.ok()?;
        for _ in 0..4000 {
            receive(&mut client).await;
        }
        Some(cluster.weir(0, "doctor").await.ok()?.stdout).filter(|report| report.contains("hot-shard:"))
    })
    .await;
    let report = Vec::from_iter(report.split_whitespace()).join(" ");
    assert_has(&report, "shard 1 gets");
    assert_has(&report, &format!("% are for database {database}"));
    let slots =
        ask(&mut connect(&cluster, 0).await, "CLUSTER SLOT-STATS ORDERBY command-count LIMIT 1").await;
    assert!(slots.contains("command-count") && slots.ends_with("000]]]"), "{slots}");
    Ok(())
}

#[tokio::test]
async fn idle_streams_make_room_for_a_replica_and_no_write_is_refused() -> Result<()> {
    let cluster = start(6, &format!("{PLAIN} --shards 2 --maxmemory 16mb")).await;
    run_weir(&cluster, 0, "rebalance --yes", 0).await;
    let status = cluster.wait_healthy(0).await?;
    let (mut lists, mut streams) =
        (open_shard(&cluster, &status, 0).await, open_shard(&cluster, &status, 1).await);
    assert_eq!(fill(&mut lists, 11).await, 11);
    for batch in 0..18 {
        let add = |number| format!("XADD s{batch}-{number} 1-1 v {}\r\n", "x".repeat(3900));
        streams.send_raw(String::from_iter((0..100).map(add)).as_bytes()).await?;
        for _ in 0..100 {
            assert_eq!(receive(&mut streams).await, "1-1");
        }
    }

    let drain = format!("node drain {} --yes", status["shards"][0]["replicas"][2]["node"].as_str().unwrap());
    let write = async {
        loop {
            for connection in [&mut lists, &mut streams] {
                assert_eq!(ask(connection, "SET small value").await, "OK");
            }
        }
    };
    let output = tokio::select! {
        output = run_weir(&cluster, 0, &drain, 0) => output,
        () = write => unreachable!(),
    };
    assert!(!output.to_string().contains("become full"), "{output}");
    Ok(())
}

#[tokio::test]
async fn a_node_expects_no_sealing_from_a_leader_with_more_memory() -> Result<()> {
    let cluster = start(3, &format!("{PLAIN} --shards 1 --maxmemory 16mb")).await;
    let mut client = open_shard(&cluster, &cluster.wait_healthy(0).await?, 0).await;
    for number in 0..400 {
        assert_eq!(
            call(&mut client, &["XADD", &format!("s{number}"), "1-1", "v", &"x".repeat(3000)]).await,
            "1-1"
        );
    }
    let has_sealable = async |expected: bool| {
        let status: Value =
            serde_json::from_str(&cluster.weir(0, "status --json").await.ok()?.stdout).ok()?;
        ((status["nodes"][2]["resources"]["sealable_bytes"].as_u64()? > 0) == expected).then_some(())
    };
    wait_for("n3 can have its streams sealed", async || has_sealable(true).await).await;
    assert_eq!(ask(&mut connect(&cluster, 2).await, "CONFIG SET maxmemory 8mb").await, "OK");
    wait_for("the leader no longer seals for n3", async || has_sealable(false).await).await;
    Ok(())
}

#[tokio::test]
async fn a_leader_keeps_room_for_a_replica_that_is_moving_to_it() -> Result<()> {
    let cluster = start(4, &format!("{PLAIN} --shards 2 --maxmemory 16mb --replica-move-rate 64kb")).await;
    assert_eq!(placement(&cluster.wait_healthy(0).await?), ["n1 n2 n3", "n2 n3 n4"]);
    run_weir(&cluster, 0, "rebalance --replicas 1 --yes", 0).await;
    let status = cluster.wait_healthy(0).await?;
    let (mut moving, mut staying) =
        (open_shard(&cluster, &status, 0).await, open_shard(&cluster, &status, 1).await);
    assert_eq!(fill(&mut moving, 10).await, 10);
    // Only the leader of the other shard is left to take the replica.
    let leaders = placement(&status);
    let idle =
        ["n1", "n2", "n3", "n4"].into_iter().filter(|name| !leaders.iter().any(|leader| leader == name));
    for name in idle {
        run_weir(&cluster, 0, &format!("node drain {name} --yes"), 0).await;
    }
    run_weir(&cluster, 0, &format!("node drain {} --yes --no-wait", leaders[0]), 0).await;
    weir_harness::testing::wait_until("the leader has counted the replica", async || {
        assert!(!ask(&mut staying, "DEL data").await.starts_with('-'));
        fill(&mut staying, 12).await < 12
    })
    .await;
    Ok(())
}
