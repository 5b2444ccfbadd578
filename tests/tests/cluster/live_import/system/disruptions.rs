//! `--follow` through flushes, breaks, restarts and huge commands of Redis 8, and next to other users of the cluster.

use super::{Redis, cut_over, follow, from_conda};
use crate::live_import::{check, import};
use weir_harness::connection::Connection;
use weir_harness::process::Signal;
use weir_harness::testing::{PATIENCE, PLAIN, TestCluster, ask_until, plain, script, start};

async fn start_both(settings: &str) -> (TestCluster, Connection, Redis) {
    let (program, flags) = (from_conda("redis-server"), format!("{PLAIN} --shards 3"));
    let (cluster, redis) = tokio::join!(start(1, &flags), Redis::start(&program, settings));
    let weir = plain(&cluster, 0).await;
    (cluster, weir, redis)
}

#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn a_flush_and_a_new_sync_delete_only_imported_keys() {
    let (cluster, mut weir, mut redis) = start_both("--repl-backlog-size 16384").await;
    script(&mut weir, "SET own mine => OK").await;
    redis.run("SET first v\nSET deleted v\nSELECT 3\nSET three v\nSELECT 0").await;
    let running = follow(&cluster, &redis.url()).await;
    redis.run("SADD set a\nDEL deleted own\nWAIT 1 0").await;
    script(&mut weir, "SET deleted mine => OK").await;
    redis.run("MULTI\nSET before v\nFLUSHDB\nSET stale v\nSET kept 1\nEXEC\nWAIT 1 0").await;
    script(&mut weir, "DBSIZE => 4\nSELECT 3 => OK\nDBSIZE => 1\nSELECT 0 => OK").await;

    running.signal(Signal::Stop).expect("it is running");
    redis.run("CLIENT KILL TYPE replica\nDEL stale\nINCR kept").await;
    for _ in 0..50 {
        redis.call(&["SET", "filler", &"x".repeat(20_000)]).await;
    }
    running.signal(Signal::Continue).expect("it is running");
    ask_until(&mut weir, "GET kept", |value| value == "2").await;
    redis.run("INCR kept\nSWAPDB 3 4").await;
    check(&cut_over(running).await, 0, "Made 2 more full syncs");
    script(&mut weir, "GET own => mine\nGET deleted => mine\nGET stale => nil\nGET kept => 3").await;
    import(&cluster, &format!("{} --verify", redis.url()), 0, "3 identical, 0 different, 0 missing, 2 only")
        .await;
}

#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn a_source_that_restarts_from_an_older_file_is_copied_again_unless_it_lost_entries() {
    let (cluster, mut weir, mut redis) = start_both("").await;
    redis.run("XADD s 1-1 f v").await;
    let running = follow(&cluster, &redis.url()).await;
    redis.run("XADD s 7-1 f v\nXADD {s}t 1-1 f v\nRENAME {s}t s\nXADD s 2-1 f v\nXDEL s 2-1\nSAVE\nXSETID s 9-1\nSET unsaved v\nWAIT 1 0").await;
    let mut redis = redis.restart(&from_conda("redis-server")).await;
    ask_until(&mut weir, "GET unsaved", |value| value == "nil").await;
    redis.run("XADD s 3-1 f v").await;
    check(&cut_over(running).await, 0, "Made 1 more full sync");
    import(&cluster, &format!("{} --verify", redis.url()), 0, "1 identical").await;

    for (saved, since_the_restart) in
        [("", ""), ("", "XADD s 8-1 f v"), ("XTRIM s MAXLEN 0", "XADD s 8-1 f v"), ("DEL s", "")]
    {
        redis.run("MSET a 1 b 1\nDEL s\nXADD s 1-1 f v").await;
        script(&mut weir, "DEL s => 1").await;
        let running = follow(&cluster, &format!("{} --yes", redis.url())).await;
        redis.run(saved).await;
        redis.run("SAVE\nXADD s 5-1 f v\nWAIT 1 0").await;
        running.signal(Signal::Stop).expect("it is running");
        redis = redis.restart(&from_conda("redis-server")).await;
        redis.run(since_the_restart).await;
        running.signal(Signal::Continue).expect("it is running");
        check(&running.finish().await.expect("its output"), 1, "without the newest entries of s");
        script(&mut weir, "XRANGE s 5 + => [[5-1, [f, v]]]").await;
    }
}

#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn a_repeated_write_reads_no_key_of_another_writer() {
    let (cluster, mut weir, mut redis) = start_both("").await;
    script(&mut weir, "SADD {k}own mine => 1").await;
    let running = follow(&cluster, &redis.url()).await;
    redis.run("SADD {k}a 1\nSUNIONSTORE {k}b {k}a {k}missing\nWAIT 1 0\nSUNIONSTORE {k}c {k}a {k}own").await;
    check(&cut_over(running).await, 0, "Made 1 more full sync");
    script(&mut weir, "SMEMBERS {k}c => [1]\nSMEMBERS {k}own => [mine]").await;
}

#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn a_source_that_comes_back_empty_deletes_nothing() {
    let (cluster, mut weir, mut redis) = start_both("").await;
    // With an append-only log, the server does not report that it loaded nothing.
    for since_the_restart in [
        "",
        "XADD jobs 1-1 f v",
        "CONFIG SET appendonly yes\nXGROUP CREATE jobs g 0 MKSTREAM",
        "CONFIG SET appendonly yes\nXADD jobs 7-1 f v",
    ] {
        redis.run("DEL jobs").await;
        script(&mut weir, "DEL jobs => ?").await;
        let running = follow(&cluster, &format!("{} --yes", redis.url())).await;
        redis.run("XADD jobs 1-1 f v\nXADD jobs 2-1 f v\nWAIT 1 0").await;
        running.signal(Signal::Stop).expect("it is running");
        redis = redis.restart(&from_conda("redis-server")).await;
        redis.run(since_the_restart).await;
        running.signal(Signal::Continue).expect("it is running");
        check(&running.finish().await.expect("its output"), 1, "came back empty");
        script(&mut weir, "XLEN jobs => 2").await;
    }
}

#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn a_command_with_over_a_million_arguments_is_applied_in_parts() {
    let (cluster, mut weir, mut redis) = start_both("").await;
    let running = follow(&cluster, &format!("{} --json", redis.url())).await;
    let elements: Vec<_> = (0..1_100_000).map(|number| number.to_string()).collect();
    redis
        .call(&["RPUSH", "list"].into_iter().chain(elements.iter().map(String::as_str)).collect::<Vec<_>>())
        .await;
    redis.connection.call(&["WAIT", "1", "0"], 10 * PATIENCE).await.expect("the cluster has it");
    script(&mut weir, "LLEN list => 1100000\nLINDEX list 654321 => 654321").await;
    assert_eq!(cut_over(running).await.json().expect("JSON")["followed"]["resyncs"], 0);
}

#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn two_sources_pause_expiry_only_in_the_databases_that_they_use() {
    let (cluster, mut weir, mut first) = start_both("").await;
    let mut second = Redis::start(&from_conda("redis-server"), "").await;
    let one = follow(&cluster, &format!("{} --map-db 0=1", first.url())).await;
    let other = follow(&cluster, &format!("{} --map-db 0=1", second.url())).await;
    first.run("SET shared first\nSELECT 3\nSET k v\nWAIT 1 0").await;
    for database in [1, 3, 2] {
        script(&mut weir, &format!("SELECT {database} => OK\nSET lock x NX PX 20 => OK")).await;
    }
    ask_until(&mut weir, "SET lock y NX", |reply| reply == "OK").await;
    script(&mut weir, "SELECT 3 => OK\nGET lock => x\nSELECT 1 => OK\nGET lock => x").await;
    let status = cluster.weir(0, "status").await.expect("weir starts");
    check(&status, 0, &format!("{}: expiry is paused in databases 1, 3 until", first.port));
    check(&status, 0, &format!("{}: expiry is paused in database 1 until", second.port));

    second.run("SET other second\nWAIT 1 0\nSET shared second").await;
    check(&other.finish().await.expect("its output"), 1, "shared in database 1, which the cluster has");
    check(&cut_over(one).await, 0, "The cluster has all writes");
    script(&mut weir, "MGET shared other lock => [first, second, nil]").await;
}

#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn verify_accepts_only_the_differences_that_a_replica_has() {
    let (cluster, mut weir, mut redis) = start_both("").await;
    let running = follow(&cluster, &redis.url()).await;
    redis.run("XADD s 1-1 f v\nXADD s 2-1 f v\nXGROUP CREATE s g 0\nXREADGROUP GROUP g c STREAMS s >\nXDEL s 2-1").await;
    redis
        .run("XREADGROUP GROUP g c STREAMS s 0\nXAUTOCLAIM s g unused 999999 9\nXDELEX s DELREF IDS 1 2-1")
        .await;
    check(&cut_over(running).await, 0, "The cluster has all writes");
    let verify = format!("{} --verify", redis.url());
    import(&cluster, &verify, 0, "1 stream differs only in state that Redis does not replicate").await;
    for (change, difference) in [
        ("XCLAIM s g c 0 1-1 JUSTID RETRYCOUNT 9 => [1-1]", "different: s (pending)"),
        ("XACK s g 1-1 => 1", "different: s (pending)"),
        ("XGROUP SETID s g 0 => OK", "different: s (groups, pending)"),
    ] {
        script(&mut weir, change).await;
        import(&cluster, &verify, 1, difference).await;
    }
}

#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn a_switchover_stops_a_following_import_which_names_the_new_primary() {
    let ((east, _, mut redis), west) = tokio::join!(start_both(""), start(1, ""));
    west.operate(0, &format!("standby start {}", east.url(0))).await.expect("a standby");
    let status = west.weir(0, "status --json").await.and_then(|output| output.json()).expect("a status");
    let running = follow(&east, &redis.url()).await;

    west.operate(0, "standby promote").await.expect("a switchover");
    redis.run("SET late v").await;
    let output = running.finish().await.expect("its output");
    check(&output, 1, &format!("the primary is cluster {}", status["cluster_id"].as_str().expect("an ID")));
    assert!(!output.stderr.contains("full sync"), "{output}");
}
