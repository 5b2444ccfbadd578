//! Backups, archives and RDB files carry all sixteen databases.

use super::archive::moment;
use super::{cluster, contents, populate, run, run_json};
use weir_harness::connection::Connection;
use weir_harness::testing::{ask, assert_has, connect, plain, script, start};

/// The databases that get a key of each type.
const FULL: [u8; 3] = [0, 1, 15];

/// Uses the same key names in every database.
async fn populate_all(client: &mut Connection) {
    for database in 0..16 {
        script(client, &format!("SELECT {database} => OK\nSET name db{database} => OK")).await;
        if FULL.contains(&database) {
            populate(client).await;
        }
    }
}

async fn all_contents(client: &mut Connection) -> Vec<String> {
    let mut replies = Vec::new();
    for database in 0..16 {
        script(client, &format!("SELECT {database} => OK\nGET name => db{database}")).await;
        replies.push(ask(client, "DBSIZE").await);
        if FULL.contains(&database) {
            replies.extend(contents(client).await);
        }
    }
    replies
}

#[tokio::test]
async fn a_backup_and_an_export_have_every_database() {
    let (old, new) = tokio::join!(cluster(1, 3), cluster(1, 2));
    let (mut from, mut to) = (plain(&old, 0).await, plain(&new, 0).await);
    let (dest, file) = (old.dir.path().join("copies"), old.dir.path().join("out.rdb"));
    let (dest, file) = (dest.display(), file.display());
    populate_all(&mut from).await;
    let expected = all_contents(&mut from).await;
    assert_eq!(run_json(&old, &format!("create {dest}"), 0).await["keys"], 34);
    run(&new, &format!("verify {dest}"), 0).await;
    run(&new, &format!("restore {dest} --yes"), 0).await;
    assert_eq!(all_contents(&mut to).await, expected);

    script(&mut to, "SELECT 7 => OK\nSET name mine => OK\nSELECT 8 => OK\nDEL name => 1").await;
    let refusal = run(&new, &format!("restore {dest} --yes"), 1).await.stderr;
    assert_has(&refusal, "1 new, 32 identical, 1 in conflict");
    assert_has(&refusal, "name in database 7 (value)");
    assert_has(&run(&new, &format!("restore {dest} --database 8 --yes"), 0).await.stdout, "Restored 1 key ");
    script(&mut to, "GET name => db8\nSELECT 7 => OK\nGET name => mine\nFLUSHALL => OK").await;

    for (cluster, command) in
        [(&old, format!("export {file} --rdb-version 14")), (&new, format!("import {file}"))]
    {
        let output = cluster.weir(0, &command).await.unwrap();
        assert_eq!(output.code, Some(0), "{output}");
    }
    assert_eq!(all_contents(&mut to).await, expected);
}

#[tokio::test]
async fn the_archive_has_every_database_in_its_bases_and_logs() {
    let (old, new) = tokio::join!(cluster(1, 3), cluster(1, 2));
    let (mut from, mut to) = (plain(&old, 0).await, plain(&new, 0).await);
    let dest = old.dir.path().join("archive");
    let dest = dest.display();
    script(&mut from, "SELECT 9 => OK\nSET in-base v => OK").await;
    run(&old, &format!("start {dest}"), 0).await;
    populate_all(&mut from).await;
    let (expected, before) = (all_contents(&mut from).await, moment(&mut from).await);
    script(&mut from, "FLUSHALL => OK").await;
    run(&old, "stop", 0).await;

    run(&new, &format!("verify {dest}"), 0).await;
    run(&new, &format!("restore {dest} --at {before} --yes"), 0).await;
    assert_eq!(all_contents(&mut to).await, expected);
    script(&mut to, "SELECT 9 => OK\nGET in-base => v").await;
}

#[tokio::test]
async fn a_restore_brings_back_the_plain_database_unless_that_would_hide_keys() {
    let old = start(1, "--shards 1 --plain-port {plain-port} --plain-database 1").await;
    let dir = old.dir.path().display();
    script(&mut plain(&old, 0).await, "SET job 1 => OK").await;
    run(&old, &format!("create {dir}/copy"), 0).await;
    run(&old, &format!("start {dir}/archive"), 0).await;
    run(&old, "stop", 0).await;
    for source in ["copy", "archive"] {
        let new = cluster(1, 1).await;
        run(&new, &format!("restore {dir}/{source} --yes"), 0).await;
        script(&mut plain(&new, 0).await, "GET job => 1").await;
    }

    let used = cluster(1, 1).await;
    script(&mut plain(&used, 0).await, "SET mine 1 => OK").await;
    assert_has(&run(&used, &format!("restore {dir}/copy --yes"), 0).await.stderr, "skip plain-database");
    script(&mut plain(&used, 0).await, "GET mine => 1").await;
    run(&used, &format!("restore {dir}/copy --settings replace --yes"), 0).await;
    script(&mut plain(&used, 0).await, "GET job => 1").await;
    let refusal = ask(&mut connect(&used, 0).await, "WEIR BACKUP SETTINGS requirepass x").await;
    assert_has(&refusal, "not a setting of the whole cluster");
}
