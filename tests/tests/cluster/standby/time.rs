//! Time continues across a switchover, whatever the clocks of the two clusters show.

use super::*;
use std::time::Duration;
use weir_harness::connection::Connection;

fn set_clock(cluster: &Cluster, offset_ms: i64) {
    std::fs::write(cluster.log(0).with_extension("clock"), offset_ms.to_string()).unwrap();
}

async fn pair_with_clocks(offsets_ms: [i64; 2]) -> Pair {
    let start = async |offset_ms| {
        let mut cluster = prepare(1, &format!("{PLAIN} --shards 2"));
        let file = cluster.log(0).with_extension("clock");
        cluster.set_variable(0, "WEIR_TEST_CLOCK", &file.display().to_string());
        set_clock(&cluster, offset_ms);
        cluster.start_all().await.unwrap();
        cluster
    };
    let (east, west) = tokio::join!(start(offsets_ms[0]), start(offsets_ms[1]));
    run_weir(&west, 0, &format!("standby start {}", east.url(0)), 0).await;
    Pair { east, west }
}

/// Checks that a lock of 100 s, which was taken within `taken`, has run down with real time, give or take the slew.
async fn assert_runs(connection: &mut Connection, taken: (Instant, Instant)) {
    let least = taken.1.elapsed().as_millis() as i64;
    let spent = 100_000 - ask(connection, "PTTL lock").await.parse::<i64>().unwrap();
    let most = taken.0.elapsed().as_millis() as i64;
    // A standby's estimate of the primary's time is late by up to the duration of a round.
    assert!((least / 2 - 2000..most * 12 / 10 + 100).contains(&spent), "{spent} ms of {least} to {most}");
}

#[tokio::test]
async fn locks_and_timers_run_on_after_a_promotion_whichever_clock_is_ahead() {
    let case = async |offsets_ms: [i64; 2], promote: &str| {
        let Pair { mut east, mut west } = pair_with_clocks(offsets_ms).await;
        // The primary's clock is corrected, but its cluster time cannot go back.
        set_clock(&east, 0);
        let (mut primary, before) = (plain(&east, 0).await, Instant::now());
        script(&mut primary, "SET lock v PX 100000 => OK").await;
        let (taken, old_id) = ((before, Instant::now()), ask(&mut primary, "XADD s * f v").await);
        script_eventually(&mut plain(&west, 0).await, "XLEN s => 1\n EXISTS lock => 1").await;
        assert_runs(&mut plain(&west, 0).await, taken).await;
        if promote.ends_with("--force") {
            east.kill(0).await.unwrap();
        }
        west.operate(0, promote).await.unwrap();
        for _ in 0..2 {
            let mut primary = plain(&west, 0).await;
            assert!(ask(&mut primary, "XADD {s}2 * f v").await > old_id);
            // Longer than the clock takes to confirm a step.
            script(&mut primary, "SET brief v PX 1500 => OK\n XSCHEDULE ADD timer t REPLACE IN 100 f v => 1")
                .await;
            script_eventually(&mut primary, "XLEN timer => 1\n EXISTS brief => 0").await;
            assert_runs(&mut primary, taken).await;
            script(&mut primary, "DEL timer => 1").await;
            west.kill(0).await.unwrap();
            if promote.ends_with("--force") {
                break;
            }
            west.start_node(0).await.unwrap();
        }
    };
    tokio::join!(
        case([600_000, 0], "standby promote"),
        case([0, 600_000], "standby promote"),
        case([0, -30_000], "standby promote --force"),
        case([0, 600_000], "standby promote --force"),
    );
}

#[tokio::test]
async fn a_standby_without_its_primary_hides_what_has_expired_on_the_primary_s_clock() {
    let Pair { mut east, west } = pair_with_clocks([0, -600_000]).await;
    let (mut primary, mut standby) = (plain(&east, 0).await, plain(&west, 0).await);
    script(&mut primary, "SET {k}1 v => OK\n HSET {k}2 brief 1 lasting 2 => 2").await;
    caught_up(&west).await;
    let began = Instant::now();
    script(
        &mut primary,
        "MULTI => OK\n PEXPIRE {k}1 3000 => QUEUED\n HPEXPIRE {k}2 3000 FIELDS 1 brief => QUEUED",
    )
    .await;
    script(&mut primary, "SET {k}3 marker => QUEUED\n EXEC => [1, [1], OK]").await;
    script_eventually(&mut standby, "GET {k}3 => marker").await;
    east.kill(0).await.unwrap();
    let was_live = began.elapsed() < Duration::from_millis(2500);
    tokio::time::sleep(Duration::from_secs(2)).await;
    script_eventually(&mut standby, "GET {k}1 => nil").await;
    let hidden = "EXISTS {k}1 => 0\n TTL {k}1 => -2\n HKEYS {k}2 => [lasting]\n HLEN {k}2 => 1\n KEYS {k}1 => []\n \
                  EVAL_RO return(redis.call('GET',KEYS[1])) 1 {k}1 => nil\n \
                  MULTI => OK\n GET {k}1 => QUEUED\n HGET {k}2 brief => QUEUED\n EXEC => [nil, nil]";
    script(&mut standby, hidden).await;

    // The primary may have renewed the key since, so a backup has the time of the data.
    let (folder, scratch) = (west.dir.path().join("backups"), start(1, PLAIN).await);
    run_weir(&west, 0, &format!("backup create {}", folder.display()), 0).await;
    scratch.operate(0, &format!("backup restore {} --keep-expired", folder.display())).await.unwrap();
    assert!(ask(&mut plain(&scratch, 0).await, "GET {k}1").await == "v" || !was_live);
}

#[tokio::test]
async fn the_archive_of_a_standby_continues_through_a_promotion_whichever_clock_is_ahead() {
    let case = async |offsets_ms: [i64; 2]| {
        let Pair { east, west } = &pair_with_clocks(offsets_ms).await;
        let (archive, scratch) = (west.dir.path().join("archive"), start(1, PLAIN).await);
        script(&mut plain(east, 0).await, "SET k before => OK").await;
        run_weir(west, 0, &format!("backup start {} --timeout 30s", archive.display()), 0).await;
        run_weir(west, 0, "standby promote", 0).await;
        script(&mut plain(west, 0).await, "SET k after => OK\n ACL SETUSER ann => OK").await;
        west.operate(0, "backup stop").await.unwrap();
        scratch.operate(0, &format!("backup restore {}", archive.display())).await.unwrap();
        script(&mut plain(&scratch, 0).await, "GET k => after").await;
    };
    tokio::join!(case([600_000, 0]), case([0, 600_000]));
}

#[tokio::test]
async fn a_restore_takes_the_later_of_backup_and_archive_and_keeps_live_keys_whichever_clock_is_ahead() {
    let case = async |offset_ms: i64| {
        let Pair { east, west } = &pair_with_clocks([0, offset_ms]).await;
        let (folder, scratch) = (west.dir.path().join("archive"), start(1, PLAIN).await);
        let backup =
            async |verb: &str| run_weir(west, 0, &format!("backup {verb} {}", folder.display()), 0).await;
        let restores = async |expected: &str| {
            scratch.operate(0, &format!("backup restore {} --replace", folder.display())).await.unwrap();
            script(&mut plain(&scratch, 0).await, &format!("GET k => {expected}\n DEL k => 1")).await;
        };
        backup("start").await;
        assert_has(&west.weir(0, "backup status").await.unwrap().to_string(), "this machine's clock");
        backup("create").await;
        script(&mut plain(east, 0).await, "SET k archived EX 300 => OK").await;
        script_eventually(&mut plain(west, 0).await, "GET k => archived").await;
        west.operate(0, "backup stop").await.unwrap();
        restores("archived").await;

        run_weir(west, 0, "standby promote", 0).await;
        script(&mut plain(west, 0).await, "SET k saved EX 300 => OK").await;
        backup("create").await;
        restores("saved").await;
        script(&mut plain(west, 0).await, "DEL k => 1").await;
        west.operate(0, &format!("backup restore {} --keep-expired", folder.display())).await.unwrap();
        script(&mut plain(west, 0).await, "PERSIST k => 1").await;

        backup("start").await;
        script(&mut plain(west, 0).await, "SET k promoted EX 300 => OK").await;
        west.operate(0, "backup stop").await.unwrap();
        restores("promoted").await;
    };
    tokio::join!(case(600_000), case(-600_000));
}

#[tokio::test]
async fn a_recovery_keeps_the_locks_of_a_standby_whose_clock_is_ahead() {
    let case = async |promotes: bool| {
        let Pair { east, mut west } = pair_with_clocks([0, 600_000]).await;
        let before = Instant::now();
        script(&mut plain(&east, 0).await, "SET lock v PX 100000 => OK").await;
        let taken = (before, Instant::now());
        script_eventually(&mut plain(&west, 0).await, "GET lock => v").await;
        if promotes {
            run_weir(&west, 0, "standby promote", 0).await;
        }
        for _ in 0..2 {
            west.end_all();
            west.operate(0, &format!("recover --dir {}", west.data(0).display())).await.unwrap();
            for path in std::fs::read_dir(west.data(0)).unwrap().map(|entry| entry.unwrap().path()) {
                if path.to_string_lossy().contains("before-recovery") {
                    std::fs::remove_dir_all(path).unwrap();
                }
            }
            west.start_node(0).await.unwrap();
            let mut recovered = plain(&west, 0).await;
            // Longer than the clock takes to confirm a step.
            script(&mut recovered, "SET brief v PX 1500 => OK").await;
            script_eventually(&mut recovered, "EXISTS brief => 0").await;
            assert_runs(&mut recovered, taken).await;
        }
    };
    tokio::join!(case(false), case(true));
}

#[tokio::test]
async fn correcting_the_standby_s_clock_during_an_outage_does_not_shorten_its_lag() {
    let Pair { mut east, west } = pair_with_clocks([0, 600_000]).await;
    assert_has(&status(&west).await["mismatches"].to_string(), "behind this cluster's clocks");
    let lost_id = ask(&mut plain(&east, 0).await, "XADD s * f lost").await;
    east.kill(0).await.unwrap();
    let lag_ms = async || status(&west).await["lag_ms"].as_u64().unwrap();
    wait_until("the lag grows", async || lag_ms().await > 1500).await;
    set_clock(&west, 0);
    wait_until("the clock is corrected", async || status(&west).await["mismatches"] == serde_json::json!([]))
        .await;
    assert!(lag_ms().await > 1000);
    west.operate(0, "standby promote --force").await.unwrap();
    assert!(ask(&mut plain(&west, 0).await, "XADD {s}2 * f new").await > lost_id);
}
