//! `weir backup create`, and restores of its backups.

use super::{cluster, contents, populate, run, run_json};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;
use weir_harness::testing::{ask, ask_until, assert_has, leader_of, plain, run_weir, script, wait_until};

const LIBRARY: &str = "#!lua name=shop\nredis.register_function('answer', function() return 42 end)";

#[tokio::test]
async fn a_backup_restores_keys_users_and_functions_into_another_shape() {
    let (old, new) = tokio::join!(cluster(1, 3), cluster(1, 2));
    let (mut from, mut to) = (plain(&old, 0).await, plain(&new, 0).await);
    let dir = old.dir.path().join("copies");
    let dest = dir.display();
    populate(&mut from).await;
    from.call(&["FUNCTION", "LOAD", LIBRARY], Duration::from_secs(30)).await.unwrap();
    script(&mut from, "ACL SETUSER ann on >pw ~a:* +get (~b:* +set) => OK\nACL SETUSER bob on >old => OK")
        .await;
    script(&mut to, "ACL SETUSER bob on >new => OK\nSET string mine => OK").await;
    let id = run_json(&old, &format!("create {dest}"), 0).await["id"].as_str().unwrap().to_owned();
    let part = dir.join("backups").join(&id).join("part-000000");
    assert_eq!(fs::metadata(&part).unwrap().permissions().mode() & 0o077, 0);
    assert_has(&run(&new, &format!("create {dest}"), 1).await.stderr, "holds data of cluster");

    assert_has(&run(&new, &format!("restore {dest} --yes"), 1).await.stderr, "--replace");
    assert_has(&run(&new, &format!("restore {dest} --replace"), 1).await.stderr, "--yes");
    assert_has(
        &run(&new, &format!("restore {dest} --replace --dry-run"), 0).await.stdout,
        "to replace: string",
    );
    let intact = fs::read(&part).unwrap();
    let flipped = [&intact[..intact.len() - 1], &[!intact[intact.len() - 1]]].concat();
    for (bytes, fault) in [(&intact[..60], "part-000000 is truncated"), (&flipped, "part-000000 is damaged")]
    {
        fs::write(&part, bytes).unwrap();
        assert_has(&run(&new, &format!("verify {dest}"), 1).await.stdout, fault);
        let refusal = run(&new, &format!("restore {dest} --replace --yes"), 1).await.stderr;
        assert_has(&refusal, fault);
        assert_has(&refusal, "`weir backup list`");
    }
    assert_has(&run(&new, &format!("restore {}", part.display()), 1).await.stderr, "`weir import`");
    fs::write(&part, intact).unwrap();
    script(&mut to, "DBSIZE => 1\nGET string => mine\nFUNCTION LIST => []").await;

    run(&new, &format!("verify {dest}"), 0).await;
    assert_eq!(run_json(&new, &format!("restore {dest} --replace --yes"), 0).await["restored"], 6);
    assert_eq!(contents(&mut to).await, contents(&mut from).await);
    assert_eq!(ask(&mut to, "FCALL answer 0").await, "42");
    assert_eq!(ask(&mut to, "ACL GETUSER ann").await, ask(&mut from, "ACL GETUSER ann").await);
    assert_ne!(ask(&mut to, "ACL GETUSER bob").await, ask(&mut from, "ACL GETUSER bob").await);
    let again = run(&new, &format!("restore {dest} --users replace --replace --yes"), 0).await.stdout;
    assert_has(&again, "Restored 0 keys");
    assert_has(&again, "; 6 already there");
    assert_eq!(ask(&mut to, "ACL LIST").await, ask(&mut from, "ACL LIST").await);

    script(&mut from, "ACL DELUSER ann => 1\nDEL list => 1").await;
    run(&old, &format!("create {dest}"), 0).await;
    assert_eq!(run_json(&old, &format!("restore {dest} --yes"), 0).await["restored"], 0);
    assert_eq!(run_json(&old, &format!("restore {dest} --backup {id} --yes"), 0).await["restored"], 1);
    assert_eq!(ask(&mut from, "ACL USERS").await, "[bob, default]");
    assert_eq!(run_json(&old, &format!("prune {dest} --keep 1 --yes"), 0).await["backups"][0], *id);
    assert_eq!(run_json(&old, &format!("list {dest}"), 0).await["backups"].as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn the_plan_lists_what_would_expire_and_a_flag_keeps_it() {
    let cluster = cluster(1, 1).await;
    let (mut c, dir) = (plain(&cluster, 0).await, cluster.dir.path().join("copies"));
    let dest = dir.display();
    script(
        &mut c,
        "XADD events * a 1 => ?-0\nXCFGSET events RETAIN-DURATION 3 => OK\nSET session 1 EX 3 => OK",
    )
    .await;
    run(&cluster, &format!("create {dest}"), 0).await;
    ask_until(&mut c, "XLEN events", |length| length == "0").await;
    ask_until(&mut c, "EXISTS session", |exists| exists == "0").await;
    assert_eq!(ask(&mut c, "FLUSHALL").await, "OK");

    let plan = run(&cluster, &format!("restore {dest} --dry-run"), 0).await.stdout;
    for part in ["EXPIRES AT ONCE", "session  the key", "events   entries older", "--keep-expired"] {
        assert_has(&plan, part);
    }
    run(&cluster, &format!("restore {dest} --keep-expired --yes"), 0).await;
    script(&mut c, "TTL session => -1\nXLEN events => 1").await;
}

#[tokio::test]
async fn a_killed_restore_can_be_run_again() {
    const KEYS: usize = 40_000;
    let cluster = cluster(1, 1).await;
    let (mut c, dir) = (plain(&cluster, 0).await, cluster.dir.path().join("copies"));
    let dest = dir.display();
    for batch in 0..KEYS / 1000 {
        let pairs = (0..1000).flat_map(|n| [format!("{{{batch}}}{n}"), n.to_string()]);
        let command: Vec<String> = ["MSET".to_owned()].into_iter().chain(pairs).collect();
        c.call(&command, Duration::from_secs(30)).await.unwrap();
    }
    run(&cluster, &format!("create {dest}"), 0).await;
    assert_eq!(ask(&mut c, "FLUSHALL").await, "OK");

    let restore = cluster.spawn_weir(0, &format!("backup restore {dest} --yes")).unwrap();
    ask_until(&mut c, "DBSIZE", |keys| keys != "0").await;
    drop(restore);
    let again = run_json(&cluster, &format!("restore {dest} --yes"), 0).await;
    assert!(again["skipped"].as_u64() > Some(0), "{again}");
    script(&mut c, &format!("DBSIZE => {KEYS}\nGET {{39}}999 => 999")).await;
}

/// The recording has a backup and an archive in format version 1. Later versions must read it as it is.
#[tokio::test]
async fn the_first_format_stays_readable() {
    let recorded = concat!(env!("CARGO_MANIFEST_DIR"), "/../node/backup/testdata/version-1");
    let cluster = cluster(1, 1).await;
    let mut c = plain(&cluster, 0).await;
    let report = run_json(&cluster, &format!("verify {recorded}"), 0).await;
    for source in [format!("--backup {}", report["backups"][0]["id"].as_str().unwrap()), String::new()] {
        run(&cluster, &format!("restore {recorded} --yes {source}"), 0).await;
        let expected = "
            GET string => value
            PEXPIRETIME string => 4000000000000
            HGETALL hash => [a, 1]
            SMEMBERS set => [x]
            ZSCORE scores x => 1.5
            LRANGE list 0 -1 => [1, 2]
            XRANGE orders - + => [[1-1, [item, tea]], [2-1, [item, rye]]]
            XPENDING orders billing => [1, 1-1, 1-1, [[ann, 1]]]
            ACL DELUSER ann => 1
            FCALL answer 0 => 42
            FUNCTION FLUSH => OK
            FLUSHALL => OK";
        script(&mut c, expected).await;
    }
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn a_node_that_freezes_during_a_backup_is_named() {
    let mut cluster = cluster(3, 1).await;
    let (mut client, value) = (plain(&cluster, 0).await, "x".repeat(1 << 20));
    for _ in 0..200 {
        client.call(&["XADD", "big", "*", "v", &value], Duration::from_secs(30)).await.unwrap();
    }
    let (leader, dir) = (leader_of(&cluster, "big").await, cluster.dir.path().join("copies"));
    let create = format!("backup create {}", dir.display());
    let running = cluster.spawn_weir(leader, &create).unwrap();
    wait_until("the copy has started", async || dir.join("backups").exists()).await;
    cluster.pause(leader).unwrap();

    let output = running.finish().await.unwrap();
    assert_eq!(output.code, Some(1), "{output}");
    assert_has(&output.stderr, &format!("node n{} stopped replying", leader + 1));
    run_weir(&cluster, (leader + 1) % 3, &create, 0).await;
}
