//! `weir dlq`, on letters from the server and from the Rust worker.

mod one_group;
mod pacing;
mod retention;

use crate::listing::write;
use anyhow::Result;
use serde_json::{Value, json};
use std::time::Instant;
use weir_client::{Client, Delivery};
use weir_harness::connection::{Connection, show};
use weir_harness::process::Cluster;
use weir_harness::testing::{
    PLAIN, ask, ask_until, ask_value, leader_of, plain, run_weir, script, start, wait_for,
};

/// Adds the entries 1-0 to `count`-0 to `key`, and lets its new group `g` fail them all.
pub(crate) async fn dead_letter(c: &mut Connection, key: &str, dead: &str, count: usize) {
    let expected = (ask(c, &format!("XLEN {dead}")).await.parse::<usize>().unwrap() + count).to_string();
    let policy = format!("XGROUP POLICY {key} g MAXDELIVER 1 DEADLETTER {dead}");
    write(c, &format!("XGROUP CREATE {key} g 0 MKSTREAM; {policy} ACKWAIT 1")).await;
    // With this ACKWAIT, a read may end after its first part of `command-part-max` entries.
    for numbers in Vec::from_iter(1..=count).chunks(500) {
        let entries: String = numbers.iter().map(|n| format!("XADD {key} {n}-0 n {n};")).collect();
        write(c, &format!("{entries} XREADGROUP GROUP g c STREAMS {key} >")).await;
    }
    ask_until(c, &format!("XLEN {dead}"), |length| length == expected).await;
    write(c, &format!("{policy} ACKWAIT 0")).await;
}

/// The XADD of a letter that some client wrote.
pub(crate) fn letter(dead: &str, stream: &str, group: &str, id: &str) -> String {
    format!(
        "XADD {dead} * n 0 dead-stream {stream} dead-group {group} dead-id {id} dead-deliveries 1 dead-reason nack"
    )
}

/// Takes the next job of group `g` in stream `s`, and returns its receipt.
pub(crate) async fn take(c: &mut Connection) -> String {
    show(&ask_value(c, "XTAKE s g c").await.items()[0].items()[3])
}

/// Runs `weir dlq`, checks its exit code, and returns standard output followed by standard error.
async fn dlq(cluster: &Cluster, command: &str, code: i32) -> String {
    let output = run_weir(cluster, 0, &format!("dlq {command}"), code).await;
    output.stdout + &output.stderr
}

async fn list(cluster: &Cluster, arguments: &str) -> Vec<Value> {
    let output = dlq(cluster, &format!("list {arguments} --json"), 0).await;
    output.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

/// The number of letters with each outcome.
async fn replay(cluster: &Cluster, arguments: &str) -> Value {
    let output = cluster.weir(0, &format!("dlq replay {arguments} --json --yes")).await.unwrap();
    let mut report = output.json().unwrap();
    assert_eq!(output.success(), report["kept"] == 0, "{output}");
    report["outcomes"].take()
}

/// Denies XGROUP REPLAY, so that a replay can only retry a source entry or append, as below format level 8.
pub(crate) async fn deny_group_replay(c: &mut Connection) {
    write(c, "ACL SETUSER default -xgroup|replay").await;
}

#[tokio::test]
async fn letters_are_listed_as_text_and_purged_only_on_purpose() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    write(c, "SELECT 2; SET string v").await;
    dead_letter(c, "jobs", "dead", 1200).await;
    let hostile = letter("dead", "other", "\x1b[2J\u{202e}", "7-0")
        .replace(" x", &format!(" \x1b{}", "x".repeat(9000)));
    write(c, &format!("XADD dead * no letter; {hostile}")).await;

    let all = list(&cluster, "dead --db 2 --all").await;
    let id = |at: usize| all[at]["id"].as_str().unwrap();
    assert_eq!(all.len(), 1201);
    assert_eq!(
        all[1],
        json!({"id": id(1), "stream": "jobs", "group": "g", "source_id": "2-0", "deliveries": 1,
            "reason": "ack-timeout", "fields": [{"name": "n", "value": "2"}]})
    );
    assert!(dlq(&cluster, "list dead --db 2", 0).await.contains(&format!("continue with --from {}", id(50))));
    for (filter, expected) in [
        (format!("--from {} -n 600", id(50)), &all[50..650]),
        (format!("--from {} --to {}", id(3), id(5)), &all[3..6]),
        (format!("--id {},1-1 --id {}", id(8), id(7)), &all[7..9]),
        ("--stream other".to_owned(), &all[1200..]),
        (r"--group \x1b[2J\xe2\x80\xae".to_owned(), &all[1200..]),
        ("--stream other --group g".to_owned(), &[]),
    ] {
        assert_eq!(list(&cluster, &format!("dead --db 2 {filter}")).await, expected, "{filter}");
    }
    let table = dlq(&cluster, &format!("list dead --db 2 --from {}", id(1199)), 0).await;
    let columns: Vec<_> = table.lines().map(|line| line.find("FIELDS").or_else(|| line.find("n="))).collect();
    assert_eq!(columns, [columns[0]; 3], "{table}");
    assert!(table.len() < 600 && !table.contains(['\x1b', '\u{202e}']), "{table}");

    for (command, code, text) in [
        ("list dead", 0, "does not exist"),
        ("list jobs --db 2", 1, "the dead letters of group g are in dead"),
        ("list string --db 2", 1, "string is not a stream"),
        ("list dead --from soon", 2, "expected an entry ID"),
        ("purge dead --db 2 --yes", 2, "--all"),
        ("purge dead --db 2 --all", 1, "pass --yes"),
        ("replay dead --db 2", 1, "pass --yes"),
        ("purge dead --db 2 --all --dry-run --yes", 0, "Would delete 1,201 dead letters"),
        ("purge jobs --db 2 --all --yes", 1, "jobs is a source stream"),
        ("replay jobs --db 2 --yes", 1, "the dead letters of group g are in dead"),
        ("purge dead --db 2 --group nobody --yes", 0, "No dead letters match"),
    ] {
        let output = dlq(&cluster, command, code).await;
        assert!(output.contains(text), "{command}: {output}");
    }
    script(c, "XLEN dead => 1202\nXLEN jobs => 1200").await;
    assert_eq!(
        dlq(&cluster, "purge dead --db 2 --stream other -y", 0).await,
        "Deleted 1 dead letter from dead.\n"
    );
    assert!(dlq(&cluster, "purge dead --db 2 --all -y --json", 0).await.contains(r#""deleted":1200"#));
    script(c, "XRANGE dead - + => [[?-?, [no, letter]]]").await;
}

#[tokio::test]
async fn a_purge_frees_the_inputs_of_a_dead_job_and_cancels_no_other() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    write(c, "XGROUP CREATE s g 0 MKSTREAM; XGROUP POLICY s g ACKWAIT 1h DEADLETTER {s}:dead; XCFGSET s JOBS-BYTES 1").await;
    write(c, "XSUBMIT s g page FIELDS 1 n 1; XSUBMIT s g bind AFTER 1 page FIELDS 1 n 2").await;
    for action in ["DONE NOTE result 42", "FATAL"] {
        let receipt = take(c).await;
        write(c, &format!("XSETTLE s g {action} RECEIPTS 1 {receipt}")).await;
    }
    ask_until(c, "XLEN {s}:dead", |length| length == "1").await;
    write(c, "XSUBMIT s g live AFTER 1 bind FIELDS 1 n 3").await;
    let receipt = take(c).await;
    write(c, &letter("{s}:dead", "s", "g", receipt.split(':').next().unwrap())).await;
    assert!(ask(c, "XJOB s NOTES IDS 1 page").await.contains("result, 42"));

    dlq(&cluster, "purge {s}:dead --all --yes", 0).await;
    ask_until(c, "XJOB s IDS 1 page", |job| job.contains("shrunk, 1")).await;
    assert!(ask(c, "XJOB s IDS 1 live").await.contains("state, running"));
}

#[tokio::test]
async fn a_replay_appends_a_letter_only_if_its_group_would_receive_it() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    deny_group_replay(c).await;
    dead_letter(c, "s", "{s}:dead", 12).await;
    write(c, "XDEL s 2-0 3-0 4-0 12-0; XGROUP POLICY s g FILTER n 2 2 1*").await;
    write(c, "XGROUP CREATE s other $; XGROUP POLICY s other FILTER n 2 3 12").await;
    // A retry ignores the filter. Of the others, 2 reaches only its group, 12 both groups, and 3 and 4 not their own.
    assert_eq!(
        replay(&cluster, "{s}:dead").await,
        json!({"retried": 8, "appended": 1, "entry-gone": 1, "filtered": 2})
    );
    assert_eq!(replay(&cluster, "{s}:dead --all-groups").await, json!({"all-groups": 1, "filtered": 2}));
    write(c, "XGROUP POLICY s g FILTER absent 1 *").await;
    assert_eq!(replay(&cluster, "{s}:dead --all-groups").await, json!({"filtered": 2}));
    write(c, "XGROUP POLICY s g FILTER n 1 *").await;
    assert_eq!(replay(&cluster, "{s}:dead --all-groups").await, json!({"appended": 1, "all-groups": 1}));
    ask_until(c, "XINFO FLOW s g", |flow| flow.contains("indexing, 0")).await;
    assert_eq!(crate::repair::received(c).await.len(), 12);
}

#[tokio::test]
async fn a_replay_reaches_other_groups_only_with_the_flag() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    dead_letter(c, "s", "{s}:dead", 3).await;
    deny_group_replay(c).await;
    write(c, "XGROUP CREATE s other $; XDEL s 2-0").await;
    let plan = dlq(&cluster, "replay {s}:dead --dry-run", 1).await;
    assert!(plan.contains("Would replay 2 dead letters; 1 kept") && plan.contains("--all-groups"), "{plan}");
    assert_eq!(replay(&cluster, "{s}:dead").await, json!({"retried": 2, "entry-gone": 1}));
    script(
        c,
        "XREADGROUP GROUP other c STREAMS s > => nil
         XREADGROUP GROUP g c STREAMS s > => [[s, [[1-0, [n, 1]], [3-0, [n, 3]]]]]",
    )
    .await;
    assert_eq!(replay(&cluster, "{s}:dead --all-groups").await, json!({"all-groups": 1}));
    script(c, "XREADGROUP GROUP other c STREAMS s > => [[s, [[?-?, [n, 2]]]]]\nXLEN {s}:dead => 0").await;

    let wide = letter("{s}:dead", "{s}:alone", "g", "1-0").replace(" n 0", &" n 0".repeat(4000));
    write(c, "XGROUP CREATE {s}:alone g $ MKSTREAM; XCFGSET {s}:alone RETAIN-MAXLEN 1; XACK s g 3-0").await;
    write(c, &wide).await;
    for (stream, group, id) in [
        ("s", "g", "1-0"),
        // The entry with this ID has another payload.
        ("s", "g", "3-0"),
        ("s", "other", "3-0"),
        ("s", "missing", "3-0"),
        ("{s}:missing", "g", "1-0"),
        ("elsewhere", "g", "1-0"),
        ("{s}:alone", "g", "1-0"),
        ("{s}:alone", "g", "2-0"),
    ] {
        write(c, &letter("{s}:dead", stream, group, id)).await;
    }
    assert_eq!(
        replay(&cluster, "{s}:dead").await,
        json!({"too-many-fields": 1, "pending": 1, "entry-gone": 1, "no-policy": 1, "no-group": 1, "no-stream": 1,
            "other-slot": 1, "appended": 1, "stream-full": 1})
    );
    script(c, "XLEN {s}:dead => 8\nXLEN s => 3\nEXISTS {s}:missing => 0").await;
}

#[tokio::test]
async fn a_replay_keeps_a_letter_rather_than_risk_losing_an_entry() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    dead_letter(c, "s", "{s}:dead", 3).await;
    deny_group_replay(c).await;
    // The append for the last letter could trim the two retries.
    write(c, "XDEL s 3-0; XADD s 4-0 n 0; XGROUP SETID s g $; XCFGSET s RETAIN-MAXLEN 3").await;
    assert_eq!(replay(&cluster, "{s}:dead").await, json!({"retried": 2, "stream-full": 1}));

    // A worker's next letter for the same ID would be deduplicated.
    write(c, "XGROUP CREATE s other $").await;
    write(c, &letter("{s}:own", "s", "g", "4-0").replace("nack", "declined")).await;
    assert_eq!(replay(&cluster, "{s}:own").await, json!({"no-policy": 1}));
}

#[tokio::test]
async fn a_missing_permission_neither_doubles_nor_reroutes_a_letter() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    dead_letter(c, "s", "{s}:dead", 1).await;
    let user = format!("{{s}}:dead --url redis://ops:pw@127.0.0.1:{}", cluster.plain_port(0));
    let rules = "ACL SETUSER ops reset on >pw ~s ~{s}:dead +@read +xdel +eval +xnack +xadd";
    for lacking in ["-xdel", "-xnack", "-xinfo|policy", "-eval", "resetkeys ~{s}:dead"] {
        write(c, &format!("{rules} {lacking}")).await;
        let output = dlq(&cluster, &format!("replay {user} --yes"), 1).await;
        assert!(output.contains("replaying also +eval"), "{lacking}: {output}");
        script(c, "XLEN {s}:dead => 1\nXLEN s => 1\nXPENDING s g - + 1 => []").await;
    }
    write(c, rules).await;
    assert_eq!(replay(&cluster, &user).await, json!({"retried": 1}));
}

#[tokio::test]
async fn a_letter_of_the_rust_worker_is_appended_again() -> Result<()> {
    let cluster = start(1, PLAIN).await;
    let (c, client) = (&mut plain(&cluster, 0).await, Client::connect(cluster.addresses()).await?);
    write(c, "XADD s 1-0 n 1").await;
    let worker = client.worker("s", "g", "w").deliveries_max(1);
    let worker = worker.run(async |_: Delivery| Err::<(), _>("card declined")).await?;
    let settled = async |c: &mut Connection| {
        ask_until(c, "XLEN {s}:dead", |length| length == "1").await;
        ask_until(c, "XPENDING s g - + 1", |pending| pending == "[]").await;
        list(&cluster, "{s}:dead").await.remove(0)
    };
    let first = settled(c).await;
    assert_eq!((&first["source_id"], &first["reason"]), (&json!("1-0"), &json!("card declined")));

    assert_eq!(list(&cluster, "{s}:dead --error declined").await.len(), 1);
    assert!(dlq(&cluster, "list s", 1).await.contains("its dead letters are in {s}:dead"));

    // It fails again at once, and the replay does not meet the new letter.
    assert_eq!(replay(&cluster, "{s}:dead").await, json!({"appended": 1}));
    let second = settled(c).await;
    assert!(second["source_id"] != "1-0" && second["fields"] == first["fields"], "{second}");
    worker.abort().await?;
    Ok(())
}

/// Half of the letters have lost their source entry. Two replays run at once, and the leader is killed meanwhile.
async fn replay_twice_at_once(count: usize) -> Result<()> {
    let mut cluster = start(3, PLAIN).await;
    let leader = leader_of(&cluster, "s").await;
    let survivor = (leader + 1) % 3;
    let c = &mut plain(&cluster, survivor).await;
    dead_letter(c, "s", "{s}:dead", count).await;
    write(c, &format!("XTRIM s MAXLEN {}", count / 2)).await;
    let started = Instant::now();
    assert_eq!(list(&cluster, "{s}:dead --all").await.len(), count);
    println!("listed {count} letters in {:?}", started.elapsed());

    let replay = || cluster.spawn_weir(survivor, "dlq replay {s}:dead --yes");
    let replays = [replay()?, replay()?];
    ask_until(c, "XLEN {s}:dead", |length| length != count.to_string()).await;
    cluster.kill(leader).await?;
    for replay in replays {
        let output = replay.finish().await?;
        assert!(output.success(), "{output}");
        println!("after {:?}:\n{}", started.elapsed(), output.stdout);
    }
    ask_until(c, "XLEN {s}:dead", |length| length == "0").await;
    let mut received = Vec::new();
    wait_for("the last entry", async || {
        loop {
            c.send(&["XREADGROUP", "GROUP", "g", "c", "COUNT", "1000", "STREAMS", "s", ">"]).await.unwrap();
            let reply = show(&c.receive().await.unwrap());
            if reply == "nil" {
                return (received.len() >= count).then_some(());
            }
            let numbers =
                reply.split("[n, ").skip(1).filter_map(|rest| rest.split(']').next()?.parse::<usize>().ok());
            received.extend(numbers);
        }
    })
    .await;
    received.sort_unstable();
    assert!(received.iter().copied().eq(1..=count), "received {} of {count}", received.len());
    Ok(())
}

#[tokio::test]
async fn concurrent_replays_deliver_each_letter_once_across_a_failover() -> Result<()> {
    replay_twice_at_once(4000).await
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn a_hundred_thousand_letters_are_replayed() -> Result<()> {
    replay_twice_at_once(100_000).await
}

#[tokio::test]
async fn a_missing_queue_is_an_error_but_a_queue_without_letters_is_not() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    write(c, "SELECT 1; XGROUP CREATE s g 0 MKSTREAM; XGROUP POLICY s g MAXDELIVER 1 DEADLETTER failed")
        .await;
    write(c, "SELECT 2; XGROUP CREATE bare g 0 MKSTREAM").await;
    for action in ["replay --yes", "purge --all --yes"] {
        for key in ["failed --db 1", "{bare}:dead --db 2", "chosen-by-a-worker --db 2"] {
            let output = dlq(&cluster, &format!("{action} {key}"), 0).await;
            assert!(output.contains("No dead letters match"), "{key}: {output}");
        }
        for key in ["failed", "other --db 1", "{bare}:dead --db 1", "{s}:dead --db 2"] {
            let output = dlq(&cluster, &format!("{action} {key}"), 1).await;
            assert!(output.contains("does not exist in database"), "{key}: {output}");
        }
    }
}

#[tokio::test]
async fn a_missing_queue_is_an_error_among_more_streams_than_a_listing_has() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    for batch in 0..20 {
        write(c, &Vec::from_iter((0..501).map(|n| format!("XADD {{m}}{batch}:{n} * n 0"))).join(";")).await;
    }
    write(c, "XGROUP CREATE z[1] g 0 MKSTREAM").await;
    dlq(&cluster, "replay {z[1]}:dead --yes", 0).await;
    assert!(dlq(&cluster, "replay {typo}:dead --yes", 1).await.contains("does not exist in database"));
}
