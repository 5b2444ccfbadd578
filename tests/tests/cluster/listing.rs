//! `WEIR STREAMS`.

use crate::upgrade::unpack;
use anyhow::Result;
use futures_util::future::join_all;
use serde_json::{Value, json};
use std::time::Duration;
use weir_harness::connection::{Connection, show};
use weir_harness::slow::{Conditions, Quality};
use weir_harness::testing::{
    PLAIN, ask, connect, key_led_by, plain, prepare, prepare_with_defaults, script, start, wait_until,
};

/// Pipelines commands that must succeed. They are separated by semicolons or newlines.
pub(crate) async fn write(connection: &mut Connection, commands: &str) {
    let commands: Vec<_> = commands.trim().split([';', '\n']).map(str::trim).collect();
    for command in &commands {
        connection.send(&command.split(' ').collect::<Vec<_>>()).await.unwrap();
    }
    for command in commands {
        let reply = show(&connection.receive().await.unwrap());
        assert!(!reply.starts_with('-'), "{command:.100}: {reply}");
    }
}

/// Creates `count` streams with one entry each.
async fn create(connection: &mut Connection, prefix: &str, count: usize) {
    let commands: Vec<_> = (0..count).map(|n| format!("XADD {prefix}{n} 1-1 f v")).collect();
    write(connection, &commands.join(";")).await;
}

async fn list(connection: &mut Connection, options: &str) -> Value {
    let reply = ask(connection, &format!("WEIR STREAMS {options}")).await;
    serde_json::from_str(&reply).unwrap_or_else(|_| panic!("{options}: {reply}"))
}

/// The listed keys, each followed by its database unless that is 0.
async fn keys(connection: &mut Connection, options: &str) -> String {
    let list = list(connection, options).await;
    assert_eq!(list["missing_shards"], json!([]));
    let name = |row: &Value| format!("{}/{}", row["key"].as_str().unwrap(), row["db"]).replace("/0", "");
    list["streams"].as_array().unwrap().iter().map(name).collect::<Vec<_>>().join(" ")
}

/// `a`, `b` and `c` are in three different shards.
pub(crate) const STREAMS: &str = "
    XADD a 1-1 f v; XADD a 2-1 f v; XADD a 3-1 f v; XGROUP CREATE a idle $; XGROUP CREATE a slow 0
    XADD b 1-1 f v; XADD b 2-1 f v; XGROUP CREATE b g 0; XGROUP CREATE b h 0; XREADGROUP GROUP g ann STREAMS b >
    XADD c 1-1 f v; XADD c 2-1 f v; XADD c 3-1 f v; XADD c 4-1 f v; SET string v
    SELECT 2; XADD a 1-1 f v; XGROUP CREATE a g 0; SELECT 0";

#[tokio::test]
async fn every_node_ranks_and_sums_the_streams_that_the_user_may_read() {
    let cluster = start(3, PLAIN).await;
    let mut c = plain(&cluster, 0).await;
    write(&mut c, STREAMS).await;
    tokio::time::sleep(Duration::from_millis(20)).await;
    write(
        &mut c,
        &format!("SELECT 2; XREADGROUP GROUP g bob STREAMS a >; SELECT 0; XADD c 5-1 f {:09999}", 0),
    )
    .await;
    for node in 0..3 {
        let mut c = connect(&cluster, node).await;
        for (options, expected) in [
            ("", "b a a/2 c"),
            ("SORT LAG", "a b c a/2"),
            ("SORT pending", "b a/2 a c"),
            ("SORT oldest", "b a/2 a c"),
            ("SORT length", "c a b a/2"),
            ("SORT bytes COUNT 1", "c"),
            ("SORT name", "a a/2 b c"),
            ("OFFSET 1 COUNT 2", "a a/2"),
            ("OFFSET 9900", ""),
            ("MATCH [ac]", "a a/2 c"),
            ("DB 2", "a/2"),
            ("KEY a", "a"),
            ("KEY a DB 2", "a/2"),
            ("KEY string", ""),
            ("KEY none", ""),
        ] {
            assert_eq!(keys(&mut c, options).await, expected, "{options}");
        }
        let mut totals = list(&mut c, "COUNT 0").await["totals"].take();
        assert!(totals["memory_bytes"].take().as_u64() > Some(9999));
        let sums = json!({"streams": 4, "length": 11, "entries_added": 11, "lag": 5, "pending": 3, "memory_bytes": null, "disk_bytes": 0});
        assert_eq!(totals, sums);
    }
    let row = list(&mut c, "KEY b").await["streams"][0].take();
    let fields = ["last_id", "group_count", "consumers", "lag", "pending", "backlog"];
    assert_eq!(json!(fields.map(|field| &row[field])), json!(["2-1", 2, 1, 2, 2, 4]));
    assert!(row["oldest_pending_ms"].as_u64() >= Some(10), "{row}");
    let fields = ["name", "lag", "lag_exact", "pending", "pending_older", "last_delivered_id"];
    assert_eq!(
        json!(fields.map(|field| &row["groups"][0][field])),
        json!(["g", 0, true, 2, [0, 0, 0, 0], "2-1"])
    );
    assert_eq!(list(&mut c, "KEY a").await["streams"][0]["groups"][0]["name"], "slow");

    for (rules, expected) in [
        ("+@read ~*", "a b c"),
        ("+@stream +select ~a", "a a/2"),
        ("+@read +select|1 ~*", "a b c"),
        ("+@read +select|2 ~a", "a a/2"),
        ("+@read %R~a %W~b", "a"),
        ("+@read ~a (+xadd ~b) (+weir|streams %R~c)", "a c"),
        ("+@read (+xadd ~*)", ""),
    ] {
        write(&mut c, &format!("ACL SETUSER u reset on nopass {rules}")).await;
        for node in 0..3 {
            let mut user = connect(&cluster, node).await;
            write(&mut user, "AUTH u any").await;
            assert_eq!(keys(&mut user, "SORT name").await, expected, "{rules}");
            let count = expected.split_whitespace().count();
            assert_eq!(list(&mut user, "COUNT 0").await["totals"]["streams"], count, "{rules}");
            assert_eq!(keys(&mut user, "KEY b").await == "b", expected.contains('b'), "{rules}");
            assert_eq!(keys(&mut user, "KEY a DB 2").await == "a/2", expected.contains('2'), "{rules}");
        }
    }
    assert!(ask(&mut c, "ACL CAT stream").await.contains("weir|streams"));
    write(&mut c, "ACL SETUSER u reset on nopass +@write ~*; AUTH u any").await;
    assert!(ask(&mut c, "WEIR STREAMS").await.starts_with("-NOPERM"));
}

#[tokio::test]
async fn bad_input_huge_names_and_expired_keys() {
    let cluster = start(1, PLAIN).await;
    let mut c = plain(&cluster, 0).await;
    let long = "a".repeat(1000);
    for (command, reason) in [
        ("WEIR STREAMS COUNT", "syntax error"),
        ("WEIR STREAMS LIMIT 1", "syntax error"),
        ("WEIR STREAMS COUNT -1", "out of range"),
        ("WEIR STREAMS DB 16", "out of range"),
        ("WEIR STREAMS SORT size", "backlog, lag"),
        ("WEIR STREAMS OFFSET 9901", "above 10000"),
        (&format!("WEIR STREAMS MATCH {long}{long}"), "longer than 1024"),
        ("EVAL return(redis.call('WEIR','STREAMS')) 0", "not allowed from script"),
    ] {
        let reply = ask(&mut c, command).await;
        assert!(reply.starts_with("-ERR") && reply.contains(reason), "{command}: {reply}");
    }
    script(
        &mut c,
        "MULTI => OK\nWEIR STREAMS => -ERR Command not allowed inside a transaction\nDISCARD => OK",
    )
    .await;

    // The background task deletes a key up to 100 ms after its deadline.
    for options in ["", "KEY brief"].repeat(4) {
        write(&mut c, "XADD brief * f v; PEXPIRE brief 5").await;
        tokio::time::sleep(Duration::from_millis(10)).await;
        assert_eq!(list(&mut c, options).await["totals"]["streams"], 0);
    }
    for key in ["x", "y", "z"] {
        write(&mut c, &format!("XADD {key} 1-1 f v; XSETID {key} 1-1 ENTRIESADDED {}", i64::MAX)).await;
    }
    assert_eq!(list(&mut c, "").await["totals"]["entries_added"], u64::MAX);

    let groups: Vec<_> = (0..1001).map(|n| format!("XGROUP CREATE x {n}{long} $")).collect();
    write(&mut c, &format!("{};XGROUP CREATE x last 0", groups.join(";"))).await;
    for (options, count, name_bytes) in [("MATCH x", 5, json!(1001)), ("KEY x", 1000, json!(null))] {
        let row = list(&mut c, options).await["streams"][0].take();
        let groups = row["groups"].as_array().unwrap();
        assert_eq!((groups.len(), &row["group_count"]), (count, &json!(1002)));
        assert_eq!((&groups[0]["name"], &groups[1]["name_bytes"]), (&json!("last"), &name_bytes));
    }

    write(&mut c, &format!("XADD {} 1-1 f v", long.repeat(2000))).await;
    let row = list(&mut c, "MATCH a*").await["streams"][0].take();
    assert_eq!((&row["key"], &row["key_bytes"]), (&json!("a".repeat(1024)), &json!(2_000_000)));
    let reply = ask(&mut c, &format!("WEIR STREAMS MATCH *{long}b")).await;
    assert!(reply.starts_with("-ERR matching the keys takes too long"), "{reply}");

    // Each caller gets the list or is told to try again.
    let callers =
        (0..100).map(async |_| ask(&mut connect(&cluster, 0).await, "WEIR STREAMS MATCH *ab").await);
    let replies = join_all(callers).await;
    assert!(replies.iter().any(|reply| reply.starts_with('{')));
    assert!(replies.iter().all(|reply| reply.starts_with('{') || reply.starts_with("-TRYAGAIN too many")));
}

#[tokio::test]
async fn streams_are_counted_once_while_their_slots_move() {
    let cluster = start(3, PLAIN).await;
    let mut c = plain(&cluster, 0).await;
    create(&mut c, "s", 200).await;
    write(&mut c, "SELECT 1; XADD numbered 1-1 f v").await;
    let moves = async {
        for shard in [0, 2, 1] {
            cluster.operate(0, &format!("slots move 3000-13000 --to {shard}")).await.unwrap();
        }
    };
    let lists = async {
        loop {
            let list = list(&mut c, "COUNT 3 SORT name").await;
            assert_eq!((&list["totals"]["streams"], &list["missing_shards"]), (&json!(201), &json!([])));
            assert_eq!(keys(&mut c, "KEY numbered DB 1").await, "numbered/1");
        }
    };
    tokio::select! {
        () = moves => {}
        () = lists => {}
    }
}

#[tokio::test]
async fn a_silent_or_dead_leader_is_a_missing_shard() -> Result<()> {
    let mut cluster = start(3, "--replicas 1 --plain-port {plain-port}").await;
    let mut c = plain(&cluster, 0).await;
    let (near, far) = (key_led_by(&cluster, 1).await, key_led_by(&cluster, 2).await);
    write(&mut c, &format!("XADD {near} 1-1 f v; XADD {far} 1-1 f v")).await;
    let missing = json!([list(&mut c, &format!("KEY {far}")).await["streams"][0]["shard"]]);
    for silent in [true, false] {
        if silent {
            cluster.pause(2)?
        } else {
            cluster.kill(2).await?
        }
        let all = list(&mut c, "").await;
        assert_eq!((&all["missing_shards"], &all["totals"]["streams"]), (&missing, &json!(1)));
        assert_eq!(keys(&mut c, &format!("KEY {near}")).await, near);
        if silent {
            cluster.resume(2)?;
            wait_until("the shard is back", async || list(&mut c, "").await["totals"]["streams"] == 2).await;
        }
    }
    assert_eq!(list(&mut c, &format!("KEY {far}")).await["missing_shards"], missing);
    let output = cluster.weir(0, "streams").await?;
    assert!(
        output.code == Some(1) && output.stdout.contains(&near) && output.stderr.contains("incomplete"),
        "{output}"
    );
    Ok(())
}

#[tokio::test]
async fn an_older_format_level_gets_an_error() -> Result<()> {
    let mut cluster = prepare(1, "");
    unpack(2, cluster.dir.path())?;
    cluster.start_node(0).await?;
    let mut c = connect(&cluster, 0).await;
    assert!(ask(&mut c, "WEIR STREAMS").await.contains("weir upgrade finalize"));
    cluster.operate(0, "upgrade finalize").await?;
    assert!(keys(&mut c, "").await.contains("stream"));
    Ok(())
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn a_slow_link_is_not_a_missing_shard() -> Result<()> {
    let mut cluster = prepare_with_defaults(3, PLAIN);
    let conditions = Conditions::attach(&mut cluster).await?;
    conditions.set_links(Quality { delay: Duration::from_millis(550), ..Quality::default() });
    // Bootstrap takes about 25 round trips, and more after a split vote.
    (0..3).try_for_each(|node| cluster.spawn(node))?;
    for node in 0..3 {
        cluster.process(node)?.wait_ready(Duration::from_secs(120)).await?;
    }
    let mut c = plain(&cluster, 0).await;
    create(&mut c, "s", 20).await;
    for _ in 0..3 {
        let list = list(&mut c, "").await;
        assert_eq!((&list["totals"]["streams"], &list["missing_shards"]), (&json!(20), &json!([])));
    }
    Ok(())
}
