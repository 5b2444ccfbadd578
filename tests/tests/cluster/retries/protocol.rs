//! Transactions, scripts, RESP3 and bad input.

use super::{assert_error, dead_letter, deliver_one};
use crate::listing::write;
use weir_harness::connection::{Connection, show};
use weir_harness::testing::{PATIENCE, ask, connect, script, script_eventually, start};

#[tokio::test]
async fn transactions_scripts_and_resp3_work_and_bad_input_changes_nothing() {
    let cluster = start(1, "").await;
    let client = &mut connect(&cluster, 0).await;
    transactions(client).await;
    scripts(client).await;
    bad_input(client).await;
    resp3(client).await;
}

/// The read would take 3,000 log entries, and its first entries time out after a few of them.
#[tokio::test]
async fn a_read_in_parts_ends_before_its_own_entries_come_back() {
    let cluster = start(1, "--shards 1 --command-part-max 1").await;
    let client = &mut connect(&cluster, 0).await;
    let entries: String = (1..=3000).map(|n| format!("XADD s {n}-0 n {n};")).collect();
    write(client, &format!("{entries} XGROUP CREATE s g 0; XGROUP POLICY s g ACKWAIT 4")).await;
    let reply = ask(client, "XREADGROUP GROUP g ann COUNT 3000 STREAMS s >").await;
    let count = reply.matches("[n, ").count();
    assert!((1..1000).contains(&count), "{count} entries");
}

async fn transactions(client: &mut Connection) {
    script(
        client,
        "MULTI => OK
         XGROUP CREATE tx g 0 MKSTREAM => QUEUED
         XGROUP POLICY tx g MAXDELIVER 2 DEADLETTER {tx}:dead => QUEUED
         XADD tx 1-1 n 1 => QUEUED
         XREADGROUP GROUP g ann STREAMS tx > => QUEUED
         XNACK tx g FATAL IDS 1 1-1 => QUEUED
         XSCHEDULE ADD tx t AT 1 n 2 => QUEUED
         XSCHEDULE LIST tx => QUEUED
         EXEC => [OK, OK, 1-1, [[tx, [[1-1, [n, 1]]]]], 1, 1, [[t, 1, [n, 2]]]]",
    )
    .await;
    script_eventually(
        client,
        &format!("XRANGE {{tx}}:dead - + => {}\nXLEN tx => 2", dead_letter("tx", 1, "fatal")),
    )
    .await;

    // No client command names the dead-letter stream, but its watchers notice the move.
    deliver_one(client, "w", "DEADLETTER {w}:dead").await;
    script(client, "WATCH {w}:dead => OK\nXNACK w g FATAL IDS 1 1-1 => 1").await;
    script_eventually(client, "XLEN {w}:dead => 1").await;
    script(client, "MULTI => OK\nDEL {w}:dead => QUEUED\nEXEC => nil").await;
}

async fn scripts(client: &mut Connection) {
    let lua = "
        redis.call('XGROUP', 'CREATE', KEYS[1], 'g', 0, 'MKSTREAM')
        redis.call('XGROUP', 'POLICY', KEYS[1], 'g', 'ACKWAIT', 50, 'MAXDELIVER', 1, 'DEADLETTER', KEYS[2])
        redis.call('XADD', KEYS[1], '1-1', 'n', 1)
        redis.call('XREADGROUP', 'GROUP', 'g', 'ann', 'STREAMS', KEYS[1], '>')
        redis.call('XSCHEDULE', 'ADD', KEYS[1], 'kept', 'IN', 50, 'n', 2)
        redis.call('XSCHEDULE', 'ADD', KEYS[1], 'cancelled', 'IN', 0, 'n', 3)
        return {
            redis.call('XSCHEDULE', 'CANCEL', KEYS[1], 'cancelled'),
            redis.call('XSCHEDULE', 'LIST', KEYS[1])[1][1],
            redis.call('XINFO', 'POLICY', KEYS[1], 'g')[2]}";
    let reply = client.call(&["EVAL", lua, "2", "lua", "{lua}:dead"], PATIENCE).await.expect("a reply");
    assert_eq!(show(&reply), "[1, kept, 50]");
    let letter = dead_letter("lua", 1, "ack-timeout");
    let expected = format!("XRANGE {{lua}}:dead - + => {letter}\nXRANGE lua (1-1 + => [[?-?, [n, 2]]]");
    script_eventually(client, &expected).await;

    let call = "return(redis.call(unpack(ARGV))) 1 lua";
    script(client, &format!("EVAL_RO {call} XSCHEDULE LEN lua => 0")).await;
    assert_error(client, &format!("EVAL_RO {call} XSCHEDULE ADD lua t IN 1 n 1"), "Write commands").await;
    assert_error(client, &format!("EVAL {call} XGROUP POLICY lua g DEADLETTER elsewhere"), "slot").await;
}

async fn bad_input(client: &mut Connection) {
    deliver_one(client, "s", "MAXDELIVER 7").await;
    script(client, "SET {s}:text 1 => OK").await;
    let before = ask(client, "XINFO POLICY s g").await;
    let (steps, token) = (["1"; 65].join(","), "t".repeat(1025));
    let cases = format!(
        "XGROUP POLICY s => wrong number of arguments
         XGROUP POLICY s missing => NOGROUP
         XGROUP POLICY missing g ACKWAIT 1 => NOGROUP
         XINFO POLICY s missing => NOGROUP
         XINFO POLICY missing => no such key
         XINFO POLICY {{s}}:text => WRONGTYPE
         XINFO POLICY s g more => wrong number of arguments
         XGROUP POLICY {{s}}:text g ACKWAIT 1 => WRONGTYPE
         XGROUP POLICY s g MAXDELIVER 1 DEADLETTER {{s}}:text => WRONGTYPE
         XGROUP POLICY s g MAXDELIVER 1 DEADLETTER s => DEADLETTER
         XGROUP POLICY s g MAXDELIVER 1 ACKWAIT => ERR
         XGROUP POLICY s g MAXDELIVER 1 NOSUCHOPTION 5 => ERR
         XGROUP POLICY s g ACKWAIT -1 => ACKWAIT
         XGROUP POLICY s g ACKWAIT soon => milliseconds
         XGROUP POLICY s g ACKWAIT 30M => minutes or months
         XGROUP POLICY s g ACKWAIT 1us => multiple of 1ms
         XGROUP POLICY s g ACKWAIT 366d => milliseconds
         XGROUP POLICY s g BACKOFF 1s 5s => commas
         XCFGSET s RETAIN-DURATION 500ms => seconds
         XCFGSET s RETAIN-BYTES 7d => bytes
         XSCHEDULE ADD s t AT 30s a 1 => milliseconds
         XSCHEDULE ADD s t REPLACE IN 1 a => wrong number of arguments
         XGROUP POLICY s g ACKWAIT 31536000001 => ACKWAIT
         XGROUP POLICY s g CONSUMERTTL 18446744073709551615 => CONSUMERTTL
         XGROUP POLICY s g MAXDELIVER -1 => MAXDELIVER
         XGROUP POLICY s g MAXPENDING many => MAXPENDING
         XGROUP POLICY s g BACKOFF 1,,2 => BACKOFF
         XGROUP POLICY s g BACKOFF 1,-2 => BACKOFF
         XGROUP POLICY s g BACKOFF {steps} => BACKOFF
         XSCHEDULE => wrong number of arguments
         XSCHEDULE SOON s => XSCHEDULE HELP
         XSCHEDULE ADD s t IN 1 => wrong number of arguments
         XSCHEDULE ADD s t IN 1 a 1 b => wrong number of arguments
         XSCHEDULE ADD s t IN 1 REPLACE a 1 => REPLACE goes between
         XSCHEDULE ADD s t IN 1 a 1 REPLACE => REPLACE goes between
         XSCHEDULE ADD s t EVERY 1h NOOVERLAP a 1 => NOOVERLAP goes between
         XSCHEDULE ADD s t NOOVERLAP IN 1 a 1 => NOOVERLAP needs EVERY or CRON
         XSCHEDULE ADD s t NOOVERLAP NOOVERLAP REPLACE EVERY 1h a 1 => ERR
         XSCHEDULE ADD s t ON 1 a 1 => ERR
         XSCHEDULE ADD s t IN -1 a 1 => ERR
         XSCHEDULE ADD s t AT noon a 1 => ERR
         XSCHEDULE ADD s t IN 99999999999999999999 a 1 => ERR
         XSCHEDULE ADD s {token} IN 1 a 1 => token
         XSCHEDULE ADD {{s}}:text t IN 1 a 1 => WRONGTYPE
         XSCHEDULE CANCEL {{s}}:text t => WRONGTYPE
         XSCHEDULE LIST {{s}}:text => WRONGTYPE
         XSCHEDULE LIST s COUNT -1 => ERR
         XSCHEDULE LIST s FROM => ERR
         XCFGSET s RETAIN-UNACKED maybe => RETAIN-UNACKED"
    );
    for (command, part) in cases.lines().map(|line| line.split_once(" => ").expect("a case")) {
        assert_error(client, command, part).await;
    }
    let empty_token = client.call(&["XSCHEDULE", "ADD", "s", "", "IN", "1", "a", "1"], PATIENCE).await;
    assert!(empty_token.expect("a reply").error().is_some());
    script(client, &format!("XINFO POLICY s g => {before}\nXSCHEDULE LEN s => 0\nXLEN s => 1")).await;
}

#[tokio::test]
async fn durations_and_sizes_take_units() {
    let cluster = start(1, "").await;
    let client = &mut connect(&cluster, 0).await;
    deliver_one(client, "s", "ACKWAIT 30s BACKOFF 250,1.5s,2min CONSUMERTTL 1h").await;
    let policy =
        "ackwait, 30000, backoff, [250, 1500, 120000], maxdeliver, 0, deadletter, nil, maxpending, 0";
    script(client, &format!("XGROUP POLICY s g => [{policy}, consumerttl, 3600000]")).await;
    script(client, "XCFGSET s RETAIN-DURATION 7d RETAIN-BYTES 1gb => OK").await;
    let info = ask(client, "XINFO STREAM s").await;
    assert!(info.contains("retain-duration, 604800") && info.contains("retain-bytes, 1073741824"), "{info}");
}

async fn resp3(client: &mut Connection) {
    ask(client, "HELLO 3").await;
    let policy = "ackwait: 0, backoff: [0], maxdeliver: 3, deadletter: nil, maxpending: 0, consumerttl: 0";
    let counts = "waiting: 0, exhausted: 0, redelivered: 1, dead-lettered: 0, dropped: 0, skipped: 0";
    let commands = format!(
        "XGROUP CREATE r g 0 MKSTREAM => OK
         XGROUP POLICY r g => nil
         XGROUP POLICY r g MAXDELIVER 3 => OK
         XGROUP POLICY r g => {{{policy}}}
         XADD r 1-1 n 1 => 1-1
         XREADGROUP GROUP g ann STREAMS r > => {{r: [[1-1, [n, 1]]]}}
         XNACK r g FAIL IDS 1 1-1 => 1
         XREADGROUP GROUP g bob BLOCK 0 STREAMS r > => {{r: [[1-1, [n, 1]]]}}
         XINFO POLICY r g => {{{policy}, {counts}}}
         XSCHEDULE ADD r t AT 4000000000000 n 2 => 1
         XSCHEDULE LIST r => [[t, 4000000000000, [n, 2]]]"
    );
    script(client, &commands).await;
}
