//! `weir backup start`, and restores to a point in time.

use super::{cluster, contents, populate, run, run_json};
use futures_util::FutureExt;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;
use weir_backup::time;
use weir_harness::connection::Connection;
use weir_harness::process::Cluster;
use weir_harness::testing::{
    ask, ask_value, assert_has, key_led_by, leader_of, metric, plain, prepare, script, wait_for, wait_until,
};

/// A time that is after all earlier writes of `client` and before all later ones, even if the nodes' clocks differ a little.
pub(super) async fn moment(client: &mut Connection) -> String {
    let pause = || tokio::time::sleep(Duration::from_millis(50));
    pause().await;
    let reply = ask(client, "TIME").await;
    pause().await;
    let (seconds, micros) = reply.trim_matches(['[', ']']).split_once(", ").unwrap();
    time::format(seconds.parse::<u64>().unwrap() * 1000 + micros.parse::<u64>().unwrap() / 1000)
}

/// Waits until everything written so far is archived.
pub(crate) async fn archived(client: &mut Connection) {
    let mut now_ms = None;
    wait_for("the archive has caught up", async || {
        let reply = ask_value(client, "WEIR BACKUP STATUS").await;
        let status: serde_json::Value = serde_json::from_slice(reply.bytes()?).unwrap();
        let now_ms = *now_ms.get_or_insert_with(|| status["now_ms"].as_u64());
        status["shards"].as_array()?.iter().all(|shard| shard["archived_ms"].as_u64() >= now_ms).then_some(())
    })
    .await;
}

async fn wait_failing(cluster: &Cluster, node: usize) {
    let failing =
        async || (metric(cluster, node, "weir_archive_failing", &[]).await == Some(1.0)).then_some(());
    wait_for("the archive is failing", failing).await;
}

/// An upload that was in flight when the folder was moved may have created it again, as it would below a mount point.
fn bring_back(away: &Path, dir: &Path) {
    let _ = fs::remove_dir_all(dir);
    fs::rename(away, dir).unwrap();
}

#[tokio::test]
async fn an_outage_and_a_failover_leave_no_gap() {
    let (mut old, new) = tokio::join!(cluster(3, 2), cluster(1, 3));
    let (dir, away) = (old.dir.path().join("archive"), old.dir.path().join("away"));
    let dest = dir.display();
    let leader = leader_of(&old, "orders").await;
    let survivor = (leader + 1) % 3;
    let mut c = plain(&old, survivor).await;
    assert_eq!(ask(&mut c, "SET early 1").await, "OK");
    run(&old, &format!("start file://{dest}"), 0).await;
    assert_has(&run(&old, "start s3://elsewhere", 1).await.stderr, "already archives to");
    assert_has(&old.weir(0, "status").await.unwrap().stdout, "Archiving to file://");
    assert_eq!(ask(&mut c, "ACL SETUSER ann on >pw").await, "OK");
    wait_until("the new user is archived", async || {
        let plan = run_json(&new, &format!("restore {dest} --dry-run"), 0).await;
        plan["plan"]["users"]["added"][0] == "ann"
    })
    .await;

    fs::rename(&dir, &away).unwrap();
    assert_eq!(ask(&mut c, "SET early 1").await, "OK");
    // Nodes learn of a failure at different times, and `run` asks node 0.
    for node in 0..3 {
        wait_failing(&old, node).await;
    }
    assert_has(&run(&old, "status", 1).await.stdout, "mount it again, or");
    populate(&mut c).await;
    let (expected, before_flush) = (contents(&mut c).await, moment(&mut c).await);
    assert_eq!(ask(&mut c, "FLUSHALL").await, "OK");
    // A snapshot of the empty state would let every replica purge the writes that are not archived yet.
    for node in 0..3 {
        assert_eq!(ask(&mut plain(&old, node).await, "SAVE").await, "OK");
    }
    old.kill(leader).await.unwrap();
    bring_back(&away, &dir);
    archived(&mut c).await;
    old.end_all();

    assert_eq!(run_json(&new, &format!("verify {dest}"), 0).await["archive"]["gaps"], serde_json::json!([]));
    for outside in ["2020-01-01T00:00:00Z", "2200-01-01T00:00:00+01:00"] {
        assert_has(
            &run(&new, &format!("restore {dest} --at {outside} --yes"), 1).await.stderr,
            "outside the archive",
        );
    }
    let latest = run(&new, &format!("restore {dest} --dry-run --json"), 0).await;
    assert_has(&latest.stderr, "Restore 0 keys");
    assert_has(&latest.stderr, "pass an earlier time with --at");
    run(&new, &format!("restore {dest} --at {before_flush} --yes"), 0).await;
    let mut c = plain(&new, 0).await;
    assert_eq!(contents(&mut c).await, expected);
    script(&mut c, "GET early => 1\nDBSIZE => 7\nACL USERS => [ann, default]").await;
}

#[tokio::test]
async fn a_node_that_is_replaced_during_an_outage_leaves_no_gap() {
    let mut cluster = cluster(3, 3).await;
    let (dir, away) = (cluster.dir.path().join("archive"), cluster.dir.path().join("away"));
    let (mut c, dest, key) = (plain(&cluster, 0).await, dir.display(), key_led_by(&cluster, 2).await);
    // Purges the start of the log, so that the replacement receives a snapshot.
    let save = async |cluster: &Cluster| {
        for node in 0..3 {
            assert_eq!(ask(&mut plain(cluster, node).await, "SAVE").await, "OK");
        }
    };
    script(&mut c, &format!("SET {key} {} => OK\nFLUSHALL => OK", "x".repeat(100_000))).await;
    save(&cluster).await;
    run(&cluster, &format!("start {dest}"), 0).await;
    fs::rename(&dir, &away).unwrap();
    assert_eq!(ask(&mut c, &format!("SET {key} unarchived")).await, "OK");
    let during = moment(&mut c).await;
    wait_failing(&cluster, 0).await;
    assert_eq!(ask(&mut c, "FLUSHALL").await, "OK");
    save(&cluster).await;

    cluster.kill(2).await.unwrap();
    cluster.wipe(2).unwrap();
    cluster.set_arguments(2, "--replace");
    cluster.start_node(2).await.unwrap();
    cluster.wait_healthy(2).await.unwrap();
    wait_until("the replacement leads", async || leader_of(&cluster, &key).await == 2).await;
    bring_back(&away, &dir);
    archived(&mut c).await;
    assert_eq!(
        run_json(&cluster, &format!("verify {dest}"), 0).await["archive"]["gaps"],
        serde_json::json!([])
    );
    run(&cluster, &format!("restore {dest} --at {during} --yes"), 0).await;
    assert_eq!(ask(&mut c, &format!("GET {key}")).await, "unarchived");
}

#[tokio::test]
async fn idle_times_are_restorable_and_no_write_depends_on_the_heartbeat() {
    let cluster = cluster(2, 2).await;
    let (mut c, dir) = (plain(&cluster, 0).await, cluster.dir.path().join("archive"));
    let (dest, heartbeat) = (dir.display(), dir.join("archive/heartbeat"));
    run(&cluster, &format!("start {dest}"), 0).await;
    wait_until("the cluster is idle", async || heartbeat.exists()).await;
    let idle = moment(&mut c).await;
    archived(&mut c).await;
    run(&cluster, &format!("restore {dest} --at {idle} --dry-run"), 0).await;

    assert_eq!(ask(&mut c, "SET k 1").await, "OK");
    run(&cluster, "stop", 0).await;
    fs::remove_file(heartbeat).unwrap();
    assert_eq!(run_json(&cluster, &format!("restore {dest} --dry-run"), 0).await["plan"]["keys"], 1);
}

#[tokio::test]
async fn one_deleted_stream_returns_with_its_groups() {
    let cluster = cluster(1, 2).await;
    let (mut c, dir) = (plain(&cluster, 0).await, cluster.dir.path().join("archive"));
    let dest = dir.display();
    run(&cluster, &format!("start {dest}"), 0).await;
    populate(&mut c).await;
    let (expected, before) = (contents(&mut c).await, moment(&mut c).await);
    script(&mut c, "DEL orders => 1\nSET later 1 => OK").await;
    run(&cluster, "stop", 0).await;
    assert_eq!(run_json(&cluster, "status", 0).await["running"], false);

    assert_has(
        &run(&cluster, &format!("restore {dest} --keys orders --yes"), 1).await.stderr,
        "no key matches",
    );
    let restore = format!("restore {dest} --at {before} --keys ord* --yes");
    assert_eq!(run_json(&cluster, &restore, 0).await["restored"], 1);
    assert_eq!(contents(&mut c).await, expected);

    script(&mut c, "GET later => 1\nDEL orders => 1\nXADD orders 9999999999999-0 a 1 => 9999999999999-0")
        .await;
    assert_has(&run(&cluster, &restore, 1).await.stderr, "--replace");
    run(&cluster, &format!("{restore} --replace"), 0).await;
    script(&mut c, "XLEN orders => 3\nXADD orders * a 2 => 9999999999999-1").await;

    // While nothing archives, a snapshot purges the log.
    let unarchived = moment(&mut c).await;
    script(&mut c, "FLUSHALL => OK\nSAVE => OK").await;
    run(&cluster, &format!("start {dest}"), 0).await;
    assert_has(&run(&cluster, &format!("verify {dest}"), 0).await.stdout, "There is a gap");
    assert_has(
        &run(&cluster, &format!("restore {dest} --at {unarchived} --yes"), 1).await.stderr,
        "is in a gap",
    );
    run(&cluster, &format!("prune {dest} --keep 1 --yes"), 0).await;
    assert_eq!(
        run_json(&cluster, &format!("verify {dest}"), 0).await["archive"]["windows"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
    assert_has(&run(&cluster, &restore, 1).await.stderr, "outside the archive");
}

#[tokio::test]
async fn a_recovered_cluster_starts_an_archive_of_its_own() {
    let mut cluster = cluster(2, 1).await;
    let [old, new] = ["old", "new"].map(|name| cluster.dir.path().join(name).display().to_string());
    run(&cluster, &format!("start file://{old}"), 0).await;
    cluster.end_all();
    let dirs = format!("--dir {} --dir {}", cluster.data(0).display(), cluster.data(1).display());
    let output = cluster.weir(0, &format!("recover {dirs} --yes")).await.unwrap();
    assert_has(&output.to_string(), "archiving stops");
    cluster.start_node(0).await.unwrap();
    run(&cluster, &format!("start file://{new}"), 0).await;
}

#[tokio::test]
async fn the_archive_follows_added_and_removed_shards() {
    let (old, new) = tokio::join!(cluster(1, 2), cluster(1, 1));
    let (mut c, dir) = (plain(&old, 0).await, old.dir.path().join("archive"));
    let dest = dir.display();
    run(&old, &format!("start {dest}"), 0).await;
    let mut moments = Vec::new();
    for shards in [3, 1] {
        let command = format!("rebalance --shards {shards}");
        let mut rebalance = std::pin::pin!(old.operate(0, &command));
        let mut done = false;
        while !done {
            done = rebalance.as_mut().now_or_never().transpose().unwrap().is_some();
            for key in 0..20 {
                assert_eq!(ask(&mut c, &format!("INCR k{key}")).await, (moments.len() + 1).to_string());
            }
            moments.push(moment(&mut c).await);
        }
        assert_eq!(run_json(&old, "status", 0).await["shards"].as_array().unwrap().len(), shards);
    }
    archived(&mut c).await;

    assert_eq!(run_json(&new, &format!("verify {dest}"), 0).await["archive"]["gaps"], serde_json::json!([]));
    let mut c = plain(&new, 0).await;
    for (round, at) in moments.iter().enumerate().rev().step_by(moments.len().div_ceil(8)) {
        run(&new, &format!("restore {dest} --at {at} --replace --yes"), 0).await;
        for key in 0..20 {
            assert_eq!(ask(&mut c, &format!("GET k{key}")).await, (round + 1).to_string(), "k{key} at {at}");
        }
    }
}

#[tokio::test]
async fn start_refuses_unshared_folders_secrets_and_ordinary_users() {
    let mut cluster = prepare(2, "--shards 1 --plain-port {plain-port}");
    // Each node gets its own working directory, so that one path leads to different folders.
    let weir = cluster.binary().to_owned();
    for node in 0..2 {
        let home = cluster.dir.path().join(format!("home{node}"));
        fs::create_dir_all(home.join("mount")).unwrap();
        let wrapper = home.join("weir");
        fs::write(&wrapper, format!("#!/bin/sh\ncd {} && exec {} \"$@\"\n", home.display(), weir.display()))
            .unwrap();
        fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o700)).unwrap();
        cluster.set_binary(node, &wrapper);
    }
    cluster.start_all().await.unwrap();
    let refusal = run(&cluster, "start file:///proc/self/cwd/mount", 1).await.stderr;
    assert_has(&refusal, "node n2 cannot use file:///proc/self/cwd/mount: ");
    assert_has(&refusal, "does not see the same files");

    let mut c = plain(&cluster, 0).await;
    assert_eq!(ask(&mut c, "CONFIG SET slowlog-log-slower-than 0").await, "OK");
    let refusal = ask(&mut c, "WEIR BACKUP START s3://id:hunter2@bucket").await;
    assert_has(&refusal, "cannot carry credentials");
    let slowlog = ask(&mut c, "SLOWLOG GET").await;
    assert_has(&slowlog, "BACKUP");
    for text in [refusal, slowlog, fs::read_to_string(cluster.log(0)).unwrap()] {
        assert!(!text.contains("hunter2"), "{text}");
    }
    script(
        &mut c,
        "WEIR BACKUP STATUS => null\nACL SETUSER app on >pw ~* +@all -@admin => OK\nAUTH app pw => OK",
    )
    .await;
    assert_has(&ask(&mut c, "WEIR BACKUP STOP").await, "-NOPERM");
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn a_long_outage_ends_in_a_gap_instead_of_a_full_disk() {
    let cluster = cluster(1, 1).await;
    let (dir, away) = (cluster.dir.path().join("archive"), cluster.dir.path().join("away"));
    let (mut c, dest) = (plain(&cluster, 0).await, dir.display());
    run(&cluster, &format!("start {dest}"), 0).await;
    fs::rename(&dir, &away).unwrap();
    wait_failing(&cluster, 0).await;
    let value = "x".repeat(8 << 20);
    for _ in 0..200 {
        assert!(c.call(&["SET", "big", &value], Duration::from_secs(30)).await.unwrap().error().is_none());
    }
    let lost = moment(&mut c).await;
    bring_back(&away, &dir);
    archived(&mut c).await;
    assert_eq!(metric(&cluster, 0, "weir_archive_gaps_total", &[]).await, Some(1.0));
    assert_has(&run(&cluster, &format!("restore {dest} --at {lost} --yes"), 1).await.stderr, "is in a gap");
    assert_eq!(run_json(&cluster, &format!("restore {dest} --yes"), 0).await["skipped"], 1);
}
