//! `weir import FILE` and `weir export`, with the files that real servers wrote for `node/rdb`.

pub(crate) mod system;

use std::fs;
use weir_harness::connection::Connection;
use weir_harness::operator::{Output, Running};
use weir_harness::process::{Cluster, weir_binary};
use weir_harness::testing::{PLAIN, ask, assert_has, plain, run_weir, script, start};

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../node/rdb/tests/files");

/// Runs `weir COMMAND`, and checks its exit code and that its output has each of `texts`.
async fn expect(cluster: &Cluster, command: &str, code: i32, texts: &[&str]) -> Output {
    let output = run_weir(cluster, 0, command, code).await;
    texts.iter().for_each(|text| assert_has(&output.to_string(), text));
    output
}

/// A file without a checksum that has strings with these names, each with an optional deadline.
fn strings_file(keys: &[(&str, Option<u64>)]) -> Vec<u8> {
    let mut file = b"REDIS0009".to_vec();
    for (key, deadline_ms) in keys {
        file.extend(deadline_ms.iter().flat_map(|ms| [&[0xfc][..], &ms.to_le_bytes()].concat()));
        file.extend([&[0, key.len() as u8], key.as_bytes(), b"\x01v"].concat());
    }
    [&file[..], &[0xff], &[0; 8]].concat()
}

#[tokio::test]
async fn an_import_changes_nothing_until_it_can_do_what_was_asked() {
    let cluster = start(3, PLAIN).await;
    let mut weir = plain(&cluster, 0).await;
    let import = format!("import {FILES}/redis-8.10.rdb --database 0");
    expect(&cluster, &format!("{import} --dry-run"), 0, &["an array", "in database 2", "would be refused"])
        .await;
    expect(&cluster, &import, 1, &["elsewhere", "2 keys cannot be imported; pass --skip-unsupported"]).await;
    let refusal = expect(&cluster, &format!("{import} --json"), 1, &[]).await.json().expect("JSON");
    assert_eq!(refusal["unsupported"]["an array"]["names"][0], "array");

    let import = format!("{import} --skip-unsupported");
    script(&mut weir, "SET string mine => OK").await;
    expect(&cluster, &import, 1, &["other contents: string (value); pass --replace"]).await;
    script(&mut weir, "DBSIZE => 1\nFUNCTION LIST => []").await;

    expect(
        &cluster,
        &format!("{import} --replace"),
        0,
        &["Imported 25 keys; 2 were left behind", "HyperLogLog"],
    )
    .await;
    script(&mut weir, "GET string => hello\nFCALL one 0 => 1\nHGET hash:template:small b => two").await;
    expect(&cluster, &format!("{import} --verify"), 0, &["25 identical, 0 different, 0 missing"]).await;

    // An interrupted import leaves some of the keys.
    script(&mut weir, "DEL stream => 1").await;
    expect(&cluster, &format!("{import} --verify"), 1, &["missing: stream"]).await;
    expect(&cluster, &import, 0, &["Imported 1 key; 24 were there already"]).await;
    script(&mut weir, "XACK stream workers 3-1 => 1").await;
    expect(&cluster, &format!("{import} --verify"), 1, &["different: stream (pending)"]).await;

    let library = "#!lua name=library\nredis.register_function('one', function() return 2 end)";
    weir.send(&["FUNCTION", "LOAD", "REPLACE", library]).await.expect("sent");
    weir.receive().await.expect("a reply");
    script(&mut weir, "DEL stream => 1").await;
    expect(&cluster, &import, 1, &["other code for the function libraries library"]).await;
    expect(&cluster, &format!("{import} --no-functions"), 0, &["Imported 1 key"]).await;
    script(&mut weir, "FCALL one 0 => 2").await;
}

#[tokio::test]
async fn all_files_are_checked_before_the_first_is_imported() {
    let (cluster, directory) = (start(1, PLAIN).await, tempfile::tempdir().expect("a directory"));
    let mut weir = plain(&cluster, 0).await;
    let file = |name: &str, bytes: &[u8]| {
        let path = directory.path().join(name);
        fs::write(&path, bytes).expect("writable");
        path.display().to_string()
    };
    let first = file("first", &strings_file(&[("{a}1", None), ("old", Some(1000))]));
    let real = fs::read(format!("{FILES}/redis-7.0.rdb")).expect("the file");
    let mut damaged = real.clone();
    *damaged.last_mut().expect("not empty") ^= 1;
    for (second, message) in [
        (file("truncated", &real[..real.len() - 20]), "truncated at byte"),
        (file("damaged", &damaged), "checksum does not match"),
        (file("aof", &[&real[..], b"*1\r\n$4\r\nPING\r\n"].concat()), "append-only file"),
        (file("twice", &[&real[..], &real].concat()), "unknown data follows"),
        (file("gzip", b"\x1f\x8b\x08\0\0\0\0\0\0\0"), "decompress it first"),
        (file("replica", &strings_file(&[("{a}1", None)])), "both have the key {a}1"),
        (directory.path().display().to_string(), "is a directory"),
        (format!("{first}.missing"), "cannot read"),
        ("127.0.0.1:6379".to_owned(), "pass redis://HOST:PORT"),
    ] {
        expect(&cluster, &format!("import {first} {second} --skip-unsupported"), 1, &[message]).await;
        assert_eq!(ask(&mut weir, "DBSIZE").await, "0", "{second}");
    }
    let log = directory.path().join("appendonlydir");
    fs::create_dir(&log).expect("writable");
    let base = file("appendonlydir/appendonly.aof.1.base.rdb", &real);
    file("appendonlydir/appendonly.aof.1.incr.aof", b"*2\r\n$3\r\nDEL\r\n$1\r\nk\r\n");
    for path in [&*log, directory.path()] {
        expect(&cluster, &format!("import {}", path.display()), 1, &["--appendonly yes"]).await;
    }
    expect(&cluster, &format!("import {base} --dry-run"), 0, &["lacks the later writes"]).await;
    let unnamed = file("unnamed", &strings_file(&[("", None)]));
    expect(&cluster, &format!("import {unnamed} --database 7"), 1, &["pass --database 0"]).await;
    expect(&cluster, &format!("import {unnamed} --verify"), 1, &["missing: \"\""]).await;
    let second = file("second", &strings_file(&[("{a}2", None)]));
    expect(&cluster, &format!("import {first} {second}"), 0, &["Imported 2 keys", "already expired", "old"])
        .await;
    script(&mut weir, "MGET {a}1 {a}2 => [v, v]\nDBSIZE => 2").await;
}

#[tokio::test]
async fn databases_keep_their_numbers_unless_they_are_mapped() {
    let (cluster, directory) =
        (start(1, &format!("{PLAIN} --shards 3")).await, tempfile::tempdir().expect("a directory"));
    let mut weir = plain(&cluster, 0).await;
    let mut bytes = b"REDIS0009".to_vec();
    for (database, value) in [(0, b'a'), (1, b'b'), (20, b'c')] {
        bytes.extend([0xfe, database, 0, 1, b'k', 1, value]);
    }
    let path = directory.path().join("dump.rdb");
    fs::write(&path, [&bytes[..], &[0xff], &[0; 8]].concat()).expect("writable");
    let import = format!("import {}", path.display());
    for (flags, code, message) in [
        ("", 1, "add --map-db 20=N"),
        ("--map-db 0=1 --map-db 20=2", 1, "database 1 has no destination: --map-db 0=1 takes its place"),
        ("--map-db 0=3 --map-db 1=3", 1, "both 0 and 1"),
        ("--map-db 0=16", 2, "0 to 15"),
        ("--map-db 0", 2, "such as 0=1"),
    ] {
        expect(&cluster, &format!("{import} {flags}"), code, &[message]).await;
    }
    let values = async |weir: &mut Connection| {
        let mut values = Vec::new();
        for database in 0..3 {
            ask(weir, &format!("SELECT {database}")).await;
            values.push(ask(weir, "GET k").await);
        }
        values.join(" ")
    };
    assert_eq!(values(&mut weir).await, "nil nil nil");
    for (flags, expected) in [
        ("--skip-unsupported", "a b nil"),
        ("--database 1 --skip-unsupported", "b nil nil"),
        ("--database 20 --map-db 20=2 --skip-unsupported", "nil nil c"),
        ("--map-db 0=1 --map-db 1=2 --map-db 20=0", "c a b"),
    ] {
        script(&mut weir, "FLUSHALL => OK").await;
        expect(&cluster, &format!("{import} {flags}"), 0, &[]).await;
        assert_eq!(values(&mut weir).await, expected, "{flags}");
        expect(&cluster, &format!("{import} {flags} --verify"), 0, &["0 missing, 0 only in the cluster"])
            .await;
    }
    let verify = format!("{import} --skip-unsupported --verify");
    expect(&cluster, &verify, 1, &["different: k in database 1 (value)", "1 only in the cluster"]).await;
}

#[tokio::test]
async fn an_export_lists_what_its_version_cannot_carry() {
    let (cluster, directory) = (start(3, PLAIN).await, tempfile::tempdir().expect("a directory"));
    let mut weir = plain(&cluster, 0).await;
    let import = format!("import {FILES}/redis-8.10.rdb --database 0 --skip-unsupported");
    expect(&cluster, &import, 0, &[]).await;
    script(&mut weir, "XCFGSET stream RETAIN-MAXLEN 1000 => OK\nACL SETUSER app on nopass => OK").await;

    let out = directory.path().join("out.rdb").display().to_string();
    let result = expect(&cluster, &format!("export {out} --json"), 0, &[]).await.json().expect("JSON");
    let omissions = result["not_carried"].as_array().expect("a list").iter();
    let kinds: Vec<_> = omissions.map(|one| one["kind"].as_str().expect("text")).collect();
    assert_eq!(kinds, ["retention", "field-deadlines", "idempotence", "released-entries", "users"]);
    assert_eq!((&result["keys"], &result["functions"]), (&25.into(), &1.into()));

    expect(&cluster, &format!("export {out} --rdb-version 14"), 1, &["exists", "--yes"]).await;
    assert!(fs::read(&out).expect("the file").starts_with(b"REDIS0011"));
    expect(&cluster, &format!("export {out} --rdb-version 14 --yes"), 0, &["Redis 8.8 and later"]).await;
    expect(&cluster, &format!("export {out}/missing/out.rdb"), 1, &["cannot write"]).await;
    assert_eq!(fs::read_dir(&directory).expect("readable").count(), 1, "no temporary file is left");

    script(&mut weir, "FLUSHALL => OK\nFUNCTION FLUSH => OK").await;
    expect(&cluster, &format!("import {out}"), 0, &["Imported 25 keys."]).await;
    expect(&cluster, &format!("{import} --verify"), 0, &["25 identical"]).await;
}

#[tokio::test]
async fn an_export_names_policies_timers_and_retain_unacked_and_keeps_waiting_entries() {
    let (cluster, directory) = (start(1, PLAIN).await, tempfile::tempdir().expect("a directory"));
    let mut weir = plain(&cluster, 0).await;
    let setup = "XADD policy 1-0 f v => 1-0
        XGROUP CREATE policy g 0 => OK
        XGROUP POLICY policy g BACKOFF 3600000 => OK
        XNACK policy g FAIL IDS 1 1-0 RETRYCOUNT 2 FORCE => 1
        XGROUP POLICY policy g PRIORITYFIELD p FILTER f 1 other => OK
        XSCHEDULE ADD timer token IN 3600000 f v => 1
        XSCHEDULE ADD fired token IN 0 f v => 1
        XADD queue 1-0 f v => 1-0
        XCFGSET queue RETAIN-UNACKED yes => OK";
    script(&mut weir, setup).await;
    weir_harness::testing::ask_until(&mut weir, "XLEN fired", |length| length == "1").await;

    let out = directory.path().join("out.rdb").display().to_string();
    let export = expect(&cluster, &format!("export {out} --rdb-version 14 --json"), 0, &[]).await;
    let result = export.json().expect("JSON");
    let omissions = result["not_carried"].as_array().expect("a list").iter();
    let kinds: Vec<_> =
        omissions.map(|one| format!("{} {}", one["kind"].as_str().expect("text"), one["count"])).collect();
    assert_eq!(kinds, ["group-policies 1", "timers 1", "retain-unacked 1", "priorities 1", "filters 1"]);

    script(&mut weir, "FLUSHALL => OK").await;
    expect(&cluster, &format!("import {out}"), 0, &["Imported 4 keys."]).await;
    script(&mut weir, "XAUTOCLAIM policy g c 1000 0 JUSTID => [0-0, [1-0], []]").await;
}

#[tokio::test]
async fn an_unknown_version_is_refused_before_connecting() {
    let arguments = ["export", "out.rdb", "--rdb-version", "8"].map(str::to_owned);
    let running = Running::spawn(&weir_binary().expect("weir"), &arguments, &[]).expect("weir starts");
    let output = running.finish().await.expect("it ends");
    assert!(output.code == Some(2) && output.stderr.contains("9 to 15"), "{output}");
}

#[tokio::test]
async fn an_export_and_a_dump_have_exactly_the_unfinished_jobs() {
    let (source, target) = tokio::join!(start(1, PLAIN), start(1, PLAIN));
    let (from, to) = (&mut plain(&source, 0).await, &mut plain(&target, 0).await);
    script(from, "XGROUP CREATE s g 0 MKSTREAM => OK\nXGROUP POLICY s g ACKWAIT 1h KEYFIELD k => OK").await;
    for (n, key) in (1..).zip("xaaybaz".chars()) {
        ask(from, &format!("XADD s {n}-1 k {key}")).await;
    }
    ask(from, "XREADGROUP GROUP g ann STREAMS s >").await;
    // 2-1 is running, 3-1 and 6-1 wait for it, and 5-1 is finished. Only the group has the others.
    let jobs = "XACK s g 1-1 4-1 5-1 7-1 => 4
                XDEL s 1-1 4-1 7-1 => 3
                XGROUP REPLAY s g 1-1 k x => 1
                XGROUP REPLAY s g 4-1 k y => 1
                XGROUP REPLAY s g 7-1 k z => 1";
    script(from, jobs).await;
    let unfinished = "XLEN s => 7
        XREADGROUP GROUP g bob STREAMS s > => nil
        XAUTOCLAIM s g bob 3600000 0 => [0-0, [[1-1, [k, x]], [3-1, [k, a]], [4-1, [k, y]], [6-1, [k, a]], [7-1, [k, z]]], []]
        XPENDING s g => [6, 1-1, 7-1, [[ann, 1], [bob, 5]]]
        DEL s => 1";
    for version in [9, 11, 15] {
        let file = format!("{}/{version}.rdb", source.dir.path().display());
        expect(&source, &format!("export {file} --rdb-version {version}"), 0, &["XAUTOCLAIM"]).await;
        expect(&target, &format!("import {file}"), 0, &[]).await;
        script(to, unfinished).await;
    }
    script(
        from,
        "EVAL return(redis.call('RESTORE',KEYS[1],0,redis.call('DUMP',KEYS[1]),'REPLACE')) 1 s => OK",
    )
    .await;
    script(from, unfinished).await;
}
