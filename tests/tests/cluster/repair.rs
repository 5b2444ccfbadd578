//! The subcommands that repair a stream or group, `weir config --check`, and Ctrl-C.

mod jobs;
mod publish;
mod rehearsal;
mod selection;

use crate::dlq::{dead_letter, deny_group_replay, letter};
use crate::listing::write;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read};
use std::process::{Command, Stdio};
use weir_harness::connection::Connection;
use weir_harness::process::{Cluster, weir_binary};
use weir_harness::testing::{
    PLAIN, ask, ask_until, ask_value, assert_has, column, connect, plain, run_weir, start,
};

/// Checks the exit code, and that the output has `text`.
async fn says(cluster: &Cluster, command: &str, code: i32, text: &str) {
    let output = run_weir(cluster, 0, command, code).await;
    assert_has(&(output.stdout + &output.stderr), text);
}

/// One document per line.
async fn lines(cluster: &Cluster, command: &str) -> Value {
    let output = run_weir(cluster, 0, &format!("{command} --json"), 0).await;
    output.stdout.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()).collect()
}

/// The IDs that a worker of group `g` receives from stream `s` through `>`, sorted.
pub(crate) async fn received(c: &mut Connection) -> Vec<String> {
    let reply = ask_value(c, "XREADGROUP GROUP g healthy STREAMS s >").await;
    let entries = reply.array().map_or(&[][..], |streams| streams[0].array().unwrap()[1].array().unwrap());
    let ids =
        entries.iter().map(|entry| entry.array().unwrap()[0].bytes().unwrap().escape_ascii().to_string());
    Vec::from_iter(ids.collect::<std::collections::BTreeSet<_>>())
}

#[tokio::test]
async fn entries_that_are_given_back_reach_a_plain_worker() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    write(c, "XGROUP CREATE s g 0 MKSTREAM; XADD s 1 k a; XADD s 2 k b; XADD s 3 k c; XREADGROUP GROUP g stuck COUNT 2 STREAMS s >").await;
    assert_eq!(received(c).await, ["3-0"]);
    for (flags, code, text) in [
        ("--yes", 1, "--ack-wait"),
        ("--ack-wait 1h", 1, "pass --yes"),
        ("--ack-wait 1h --dry-run", 0, "Gives back 2 entries"),
        ("--ack-wait 1h --idle 1h --yes", 0, "No pending entry"),
    ] {
        says(&cluster, &format!("give-back s g --consumer stuck {flags}"), code, text).await;
    }
    says(&cluster, "policy s g", 0, "has no policy").await;
    says(&cluster, "give-back s g --consumer stuck --ack-wait 1h --yes", 0, "Gave back 2 entries").await;
    assert_eq!(received(c).await, ["1-0", "2-0"]);

    write(c, "XGROUP POLICY s g BACKOFF 1h KEYFIELD k; XNACK s g FAIL IDS 1 1-0; XNACK s g FATAL IDS 1 2-0")
        .await;
    let keys = lines(&cluster, "keys s g").await;
    assert_eq!(column(&keys[0]["keys"], "reason"), json!(["exhausted", "backoff", "in-flight"]));
    says(&cluster, "give-back s g --idle 1h --yes", 0, "No pending entry").await;
    says(&cluster, "give-back s g --id 2-0,1-0,9-0 --ack-wait 1ms --yes", 0, "Gave back 2 entries").await;
    ask_until(c, "XINFO KEYS s g", |keys| keys.matches("reason, ready").count() == 2).await;
    assert_eq!(received(c).await, ["1-0", "2-0"]);
    assert_eq!(lines(&cluster, "policy s g").await[0]["settings"]["ack-wait"], "1h");
    write(c, "XDEL s 1-0").await;
    says(&cluster, "give-back s g --id 1-0 --yes", 0, "Gave back 0 entries to group g. Dropped 1 entry")
        .await;
}

#[tokio::test]
async fn giving_back_neither_strands_nor_exhausts_an_entry() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    write(c, "XGROUP CREATE s g 0 MKSTREAM; XADD s 1 k a; XREADGROUP GROUP g stuck STREAMS s >").await;
    write(c, "ACL SETUSER operator on nopass +@read +xnack ~*; XCLAIM s g stuck 0 1-0 RETRYCOUNT 7 JUSTID")
        .await;
    says(&cluster, "give-back s g --all --ack-wait 1h --yes --user operator", 1, "NOPERM").await;
    assert_has(&ask(c, "XPENDING s g - + 1").await, "stuck");
    write(c, "XGROUP POLICY s g ACKWAIT 1h MAXDELIVER 5 DEADLETTER {s}:d").await;
    says(&cluster, "give-back s g --all --yes", 0, "start over with all attempts").await;
    assert_eq!(received(c).await, ["1-0"]);
}

#[tokio::test]
async fn settings_pauses_and_timers_can_be_changed() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    write(c, "XGROUP CREATE s g 0 MKSTREAM; XADD s 1 k a; XADD s 2 k b; XSCHEDULE ADD s tick EVERY 1d k c")
        .await;
    let mut policy = json!({ "ack-wait": "1h", "backoff": "500ms,1m", "jitter": "20", "max-deliver": "3",
        "dead-letter": "{s}:d", "max-pending": "9", "consumer-ttl": "2d", "rate": "50/1s", "key-field": "k", "per-key": "2",
        "on-dead": "pause", "key-rate": "7/1m", "priority-field": "p", "priority-ratio": "0", "filter": "k=a,b,c*" });
    let retention =
        json!({ "max-length": "10", "max-age": "36500d", "max-bytes": "5mb", "drop-finished": "yes" });
    for (command, text) in [
        ("policy s g --key-field k", "needs ack-wait"),
        ("policy s g --per-key 2", "needs key-field"),
        ("policy s g --priority-ratio 0", "needs priority-field"),
        ("policy s g --jitter 101", "percentage from 0 to 100"),
        ("policy s g --filter k", "such as type=email"),
        ("policy s g --filter k=", "such as type=email"),
        ("policy s g --filter =a", "such as type=email"),
        ("policy s g --filter k=*.created", "at the end only"),
        ("policy s g --ack-wait 30", "with a unit"),
        ("policy s g --rate 5", "such as 100/1s"),
        ("policy s other", "weir streams --groups"),
        ("retention s --max-length 1", "pass --yes"),
        ("publish typo a=1", "does not exist"),
        ("timers s --cancel typo --yes", "no waiting timer"),
    ] {
        says(&cluster, command, 1, text).await;
    }
    for (command, settings) in [("policy s g", &policy), ("retention s", &retention)] {
        let flag = |(name, value): (&String, &Value)| format!(" --{name}={}", value.as_str().unwrap());
        let flags: String = settings.as_object().unwrap().iter().map(flag).collect();
        says(&cluster, &format!("{command} --yes{flags}"), 0, "Changed the").await;
        assert_eq!(lines(&cluster, command).await[0]["settings"], *settings);
    }
    says(&cluster, "pause s g --key a", 0, "Paused key a").await;
    says(&cluster, "pause s g --for 1h", 0, "for 1h").await;
    // This takes a RESET, which must keep the other settings and the pauses.
    says(&cluster, "policy s g --dead-letter= --rate off --yes", 0, "blocks its key").await;
    (policy["dead-letter"], policy["rate"]) = (json!(""), json!(""));
    assert_eq!(lines(&cluster, "policy s g").await[0]["settings"], policy);
    assert!(received(c).await.is_empty());
    says(&cluster, "resume s g", 0, "its paused keys stay paused").await;
    assert_eq!(received(c).await, ["2-0"]);
    says(&cluster, "resume s g --key a --yes", 0, "Resumed key a").await;
    let published = lines(&cluster, "publish s k=c").await;
    assert_eq!(received(c).await, ["1-0", published[0]["id"].as_str().unwrap()]);

    says(&cluster, "timers s", 0, "every 1d").await;
    says(&cluster, "timers s --cancel tick --yes", 0, "Cancelled").await;
    assert_eq!(ask(c, "XSCHEDULE LEN s").await, "0");
    write(c, "XGROUP POLICY s g KEYFIELD K").await;
    ask_until(c, "XINFO FLOW s g", |flow| flow.contains("indexing, 0")).await;
    says(&cluster, "keys s g", 0, "check its spelling").await;
    says(&cluster, "policy s g --key-field off --yes", 0, "lose their order").await;
    says(&cluster, "policy s g --reset --yes", 0, "Removed").await;
    assert!(ask_value(c, "XINFO POLICY s g").await.is_nil());
}

#[tokio::test]
async fn a_replay_resumes_its_key_and_a_purge_says_that_it_does_not() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    write(c, "XGROUP CREATE s g 0 MKSTREAM; XCFGSET s RETAIN-UNACKED yes; XGROUP POLICY s g ACKWAIT 1h DEADLETTER {s}:d KEYFIELD k ONDEAD PAUSE").await;
    write(c, "XADD s 1 k a; XADD s 2 k a; XADD s 3 k a").await;
    let fail = async |c: &mut Connection, id: &str| {
        assert_eq!(received(c).await, [id]);
        write(c, &format!("XNACK s g FATAL IDS 1 {id}")).await;
        ask_until(c, "XLEN {s}:d", |length| length == "1").await;
    };
    fail(c, "1-0").await;
    says(&cluster, "dlq replay {s}:d --yes", 0, "retried by this group only").await;
    fail(c, "1-0").await;
    says(&cluster, "dlq purge {s}:d --all --yes", 0, "weir resume").await;
    assert!(received(c).await.is_empty());
    says(&cluster, "resume s g --key a --yes", 0, "Resumed").await;
    fail(c, "2-0").await;
    write(c, "XDEL s 2-0").await;
    says(&cluster, "dlq replay {s}:d --yes", 0, "retried by this group only").await;
    fail(c, "2-0").await;
    says(&cluster, "dlq replay {s}:d --all-groups --yes", 0, "still pause keys in group g of s, such as a")
        .await;
}

#[tokio::test]
async fn a_replay_keeps_a_letter_that_would_lose_its_place_in_its_key() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    let now_ms = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
    let old = format!("{}-0", now_ms - 35 * 60_000);
    write(c, "XGROUP CREATE s g 0 MKSTREAM; XCFGSET s RETAIN-DURATION 3600; XGROUP POLICY s g ACKWAIT 1h DEADLETTER {s}:d KEYFIELD k ONDEAD PAUSE").await;
    write(c, &format!("XADD s {old} k a; XADD s * k a")).await;
    assert_eq!(received(c).await, [&*old]);
    write(c, &format!("XNACK s g FATAL IDS 1 {old}")).await;
    ask_until(c, "XLEN {s}:d", |length| length == "1").await;
    deny_group_replay(c).await;
    cluster.weir(0, "dlq replay {s}:d --yes").await.unwrap();
    assert_eq!([ask(c, "XLEN {s}:d").await, ask(c, "XLEN s").await], ["1", "2"]);
    write(c, "XCFGSET s RETAIN-DURATION 86400").await;
    says(&cluster, "dlq replay {s}:d --yes", 0, "retried by this group only").await;
    assert_eq!(received(c).await, [&*old]);
}

#[tokio::test]
async fn dead_letters_and_entries_are_found() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    write(c, &format!("{}; SELECT 3; XADD failed 1 no letter", letter("orphans", "gone", "g", "1-0"))).await;
    dead_letter(c, "jobs", "failed", 2).await;
    let all = lines(&cluster, "dlq list").await;
    assert_eq!(
        (column(&all, "key"), column(&all, "db")),
        (json!(["orphans", "failed", "failed"]), json!([0, 3, 3]))
    );
    write(c, "ACL SETUSER narrow on nopass +@all ~jobs").await;
    for (user, expected) in [("default", json!([{ "key": "failed", "length": 3 }])), ("narrow", Value::Null)]
    {
        assert_eq!(
            lines(&cluster, &format!("streams jobs --user {user}")).await[0]["streams"][0]["dead_letters"],
            expected
        );
    }

    let entries: String =
        (1..=1200).map(|n| format!("XADD s {n} order {} odd {};", n % 501, n % 2)).collect();
    write(c, &format!("{entries} XADD s 1772357400000 order x=y")).await;
    for (arguments, ids) in [
        ("order=7", json!(["7-0", "508-0", "1009-0"])),
        ("order=7 odd=1", json!(["7-0", "1009-0"])),
        ("order=7 --from 508 --to 1008", json!(["508-0"])),
        ("order=7 --last 1h", json!([])),
    ] {
        assert_eq!(
            column(&lines(&cluster, &format!("find s --db 3 {arguments}")).await, "id"),
            ids,
            "{arguments}"
        );
    }
    says(&cluster, "find s --db 3 order=7 -n 1", 0, "continue with --from 508-0").await;
    says(&cluster, "find s --db 3 order=x=y", 0, "1772357400000-0 (2026-03-01T09:30:00.000Z)").await;
    says(&cluster, "find s order=7", 1, "check --db").await;
}

#[tokio::test]
async fn tools_reach_every_database_without_a_plain_port() {
    let cluster = start(3, "").await;
    let c = &mut connect(&cluster, 1).await;
    assert_has(&ask(c, "SELECT 1").await, "not allowed in cluster mode");
    write(c, "HELLO 2 SETNAME weir-cli").await;
    for db in 1..=3 {
        write(
            c,
            &format!(
                "SELECT {db}; XGROUP CREATE s g 0 MKSTREAM; XGROUP CREATECONSUMER s g c{db}; XGROUP PAUSE s g"
            ),
        )
        .await;
        assert_eq!(
            lines(&cluster, &format!("consumers s g --db {db}")).await[0][0]["name"],
            format!("c{db}")
        );
    }
    says(&cluster, "consumers s g --db 2 --delete c2", 0, "c2 is deleted").await;
    says(
        &cluster,
        "doctor --require-all --fail-on critical",
        0,
        "stream s in database 3, group g: the pause",
    )
    .await;
    says(&cluster, "doctor --db 3 --fail-on critical", 0, "`--db 3` for weir").await;
    let url = format!("redis://127.0.0.1:{}/2", cluster.port(0));
    says(&cluster, &format!("doctor --url {url} --db 2 --fail-on critical"), 0, "inspected: 1 of 1.").await;
    write(c, "SELECT 0; SET kept v; SELECT 3; FLUSHDB; SELECT 0").await;
    assert_eq!(ask(c, "EXISTS kept").await, "1");
    assert_eq!(lines(&cluster, "streams").await[0]["totals"]["streams"], 2);
    write(c, "ACL SETUSER zero on nopass +@all -select ~*").await;
    says(&cluster, "consumers s g --db 1 --user zero", 1, "+select").await;
}

#[tokio::test]
async fn ctrl_c_says_that_a_move_continues_and_how_to_cancel_it() {
    let cluster = start(1, "--shards 2").await;
    let c = &mut connect(&cluster, 0).await;
    write(c, &Vec::from_iter((0..20).map(|n| format!("SETRANGE {{b}}{n} 200000 x"))).join(";")).await;
    let arguments =
        format!("slots move --key b --to 1 --rate 64kb --yes --url redis://127.0.0.1:{}", cluster.port(0));
    let mut child = Command::new(weir_binary().unwrap())
        .args(arguments.split(' '))
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let (mut errors, mut text) = (BufReader::new(child.stderr.take().unwrap()), String::new());
    while !text.contains("waiting for") {
        assert_ne!(errors.read_line(&mut text).unwrap(), 0, "{text}");
    }
    assert!(Command::new("kill").args(["-INT", &child.id().to_string()]).status().unwrap().success());
    errors.read_to_string(&mut text).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(1), "{text}");
    assert_has(&text, "The change continues");
    assert_has(&text, "weir rebalance --cancel");
    assert_eq!(lines(&cluster, "rebalance --cancel --yes").await[0]["changes"], true);
}

#[test]
fn a_settings_file_is_checked_without_starting_a_node() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for (settings, code, text) in [
        ("maxmemory = \"1gb\"", 0, "is valid"),
        ("maxmemory = 100", 0, "warning: maxmemory is below"),
        ("port = 7001\nmaxmemroy = 1", 1, "line 2: unknown key"),
        ("port = 7001\nplain-port = 7001", 1, "conflicts"),
        ("log = \"loud\"", 0, "unknown log level"),
        ("tls-port = 7002", 1, "TLS"),
        ("name = \"a\"", 0, "a first start would fail"),
    ] {
        std::fs::write(&file, settings).unwrap();
        let output = Command::new(weir_binary().unwrap())
            .args(["config", "--check"])
            .arg(file.path())
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(code), "{settings}: {output:?}");
        assert_has(&String::from_utf8_lossy(&[output.stdout, output.stderr].concat()), text);
    }
}
