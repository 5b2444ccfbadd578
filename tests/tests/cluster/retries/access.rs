//! Who may use the commands, and with which keys: ACLs, slots, databases and the format level.

use super::{assert_error, dead_letter, deliver_one};
use crate::upgrade::unpack;
use anyhow::Result;
use weir_harness::connection::Connection;
use weir_harness::process::Cluster;
use weir_harness::testing::{
    PLAIN, ask, connect, leader_of, plain, prepare, script, script_eventually, start,
};

#[tokio::test]
async fn a_policy_needs_permissions_on_both_keys() {
    let cluster = start(1, "--shards 1").await;
    let (admin, user) = (&mut connect(&cluster, 0).await, &mut connect(&cluster, 0).await);
    deliver_one(admin, "jobs", "MAXDELIVER 1").await;
    let set = "XGROUP POLICY jobs g RATE 9 1s DEADLETTER {jobs}:dead";
    let scripted = "EVAL return(redis.call('XGROUP','POLICY',KEYS[1],'g','DEADLETTER','{jobs}:dead')) 1 jobs";
    // The dead-letter stream would reveal the entries to a user who may only write the source.
    for keys in ["~jobs", "~jobs %R~{jobs}:dead", "%W~jobs ~{jobs}:dead", "%R~jobs ~{jobs}:dead"] {
        script(admin, &format!("ACL SETUSER app reset on >pw +@all {keys} => OK")).await;
        script(user, "AUTH app pw => OK").await;
        assert_error(user, set, "NOPERM").await;
        assert_error(user, scripted, "No permissions to access").await;
    }
    assert!(ask(admin, "XINFO POLICY jobs g").await.contains("deadletter, nil"));

    script(admin, "ACL SETUSER app reset on >pw +@read ~jobs => OK").await;
    script(user, "XSCHEDULE LIST jobs => []\nXSCHEDULE LEN jobs => 0").await;
    assert!(ask(user, "XINFO POLICY jobs g").await.contains("maxdeliver, 1"));
    for command in [
        "XSCHEDULE ADD jobs t IN 1 n 1",
        "XSCHEDULE CANCEL jobs t",
        "XSCHEDULE LIST other",
        "XINFO POLICY other g",
        "XGROUP POLICY jobs g RESET",
        "XGROUP PAUSE jobs g",
        "XGROUP RESUME jobs g",
        "XINFO KEYS other g",
        "XINFO FLOW other g",
        "XCFGSET jobs RETAIN-UNACKED yes",
    ] {
        assert_error(user, command, "NOPERM").await;
    }

    script(admin, "ACL SETUSER app reset on >pw +@stream ~jobs %W~{jobs}:dead => OK").await;
    assert_error(user, "XSCHEDULE ADD other t IN 1 n 1", "NOPERM").await;
    script(user, &format!("{set} => OK\nXSCHEDULE ADD jobs t IN 3600000 n 1 => 1")).await;
    // The policy outlives the user who set it.
    script(admin, "ACL DELUSER app => 1\nXNACK jobs g FAIL IDS 1 1-1 => 1").await;
    script_eventually(admin, &format!("XRANGE {{jobs}}:dead - + => {}", dead_letter("jobs", 1, "nack")))
        .await;
}

#[tokio::test]
async fn submitting_a_job_needs_write_access_and_reading_its_record_needs_read_access() {
    let cluster = start(1, "--shards 1").await;
    let (admin, user) = (&mut connect(&cluster, 0).await, &mut connect(&cluster, 0).await);
    let commands = [
        "XSUBMIT jobs g a FIELDS 1 n 1",
        "XJOB jobs NOTES IDS 1 a",
        "XINFO JOBS jobs",
        "XCANCEL jobs IDS 1 a",
        "XPROMOTE jobs a",
    ];
    for (rules, allowed) in [
        ("+@stream ~jobs", [true; 5]),
        ("+@stream ~other", [false; 5]),
        ("+xadd +xrange +xdel ~jobs", [false; 5]),
        ("+@stream %W~jobs", [true, false, false, false, false]),
        ("+@stream %R~jobs", [false, true, true, false, false]),
        ("+@read ~jobs", [false, true, true, false, false]),
        ("+@write ~jobs", [true, false, false, true, true]),
    ] {
        script(admin, &format!("ACL SETUSER app reset on >pw +eval {rules} => OK")).await;
        script(user, "AUTH app pw => OK").await;
        for (command, is_allowed) in commands.into_iter().zip(allowed) {
            for line in [command.to_owned(), format!("EVAL return(redis.call(unpack(ARGV))) 0 {command}")] {
                let reply = ask(user, &line).await;
                let is_expected =
                    if is_allowed { !reply.starts_with('-') } else { reply.contains("permissions") };
                assert!(is_expected, "{rules}: {line}: {reply}");
            }
        }
    }
}

#[tokio::test]
async fn the_target_shares_the_slot_or_the_database_and_the_plain_port_forwards() {
    let cluster = start(3, PLAIN).await;
    let leader = leader_of(&cluster, "jobs").await;
    let other = (leader + 1) % 3;
    let (direct, forwarded) = (&mut connect(&cluster, leader).await, &mut plain(&cluster, other).await);
    deliver_one(forwarded, "jobs", "MAXDELIVER 1 DEADLETTER {jobs}:dead").await;
    for client in [&mut *direct, &mut *forwarded] {
        assert_error(client, "XGROUP POLICY jobs g DEADLETTER dead", "-CROSSSLOT the dead-letter stream")
            .await;
    }
    for command in
        ["XGROUP POLICY jobs g", "XINFO POLICY jobs g", "XSCHEDULE LIST jobs", "XSCHEDULE CANCEL jobs t"]
    {
        assert_error(&mut connect(&cluster, other).await, command, "-MOVED").await;
        assert_eq!(ask(forwarded, command).await, ask(direct, command).await);
    }
    for database in 1..=3 {
        use_untagged_keys(&cluster, database).await;
    }
    script(forwarded, "EXISTS dead => 0\nXLEN jobs => 1\nXPENDING jobs g - + 9 => [[1-1, ann, ?, 1]]").await;
}

async fn use_untagged_keys(cluster: &Cluster, database: usize) {
    let client = &mut plain(cluster, database % 3).await;
    script(client, &format!("SELECT {database} => OK")).await;
    deliver_one(client, "jobs", "ACKWAIT 50 MAXDELIVER 1 DEADLETTER dead").await;
    script(client, "XSCHEDULE ADD jobs t IN 50 n 2 => 1").await;
    let letter = dead_letter("jobs", 1, "ack-timeout");
    script_eventually(client, &format!("XRANGE dead - + => {letter}\nXLEN jobs => 2")).await;
    let policy = ask(client, "XGROUP POLICY jobs g").await;
    assert!(policy.contains("deadletter, dead,"), "{policy}");
}

#[tokio::test]
async fn below_level_6_the_commands_are_refused_on_every_path() -> Result<()> {
    let mut cluster = prepare(1, PLAIN);
    unpack(5, cluster.dir.path())?;
    cluster.start_node(0).await?;
    let client = &mut plain(&cluster, 0).await;
    script(client, "XGROUP CREATE s g 0 MKSTREAM => OK").await;
    let commands = [
        ("XGROUP POLICY s g ACKWAIT 1000", "OK"),
        ("XSCHEDULE ADD s t IN 3600000 n 1", "1"),
        ("XSCHEDULE CANCEL s t", "1"),
        ("XCFGSET s RETAIN-UNACKED yes", "OK"),
        ("XCFGSET s RETAIN-MAXLEN 5 RETAIN-UNACKED no", "OK"),
    ];
    for (command, _) in commands {
        assert_needs_level_6(client, command).await;
        assert_needs_level_6(client, &format!("EVAL return(redis.call(unpack(ARGV))) 1 s {command}")).await;
        script(client, "MULTI => OK").await;
        assert_needs_level_6(client, command).await;
        assert_error(client, "EXEC", "EXECABORT").await;
    }

    cluster.operate(0, "rebalance --cancel").await?;
    cluster.operate(0, "upgrade finalize").await?;
    for (command, reply) in commands {
        assert_eq!(ask(client, command).await, reply, "{command}");
    }
    Ok(())
}

#[tokio::test]
async fn the_original_rules_last_until_finalize_and_then_an_idle_shard_switches() -> Result<()> {
    let mut cluster = prepare(1, PLAIN);
    unpack(6, cluster.dir.path())?;
    cluster.start_node(0).await?;
    cluster.operate(0, "rebalance --cancel").await?;
    let client = &mut plain(&cluster, 0).await;
    deliver_one(client, "full", "MAXPENDING 1").await;
    script(
        client,
        "XNACK full g FATAL IDS 1 1-1 => 1
         XADD full MAXLEN 1 2-1 n 2 => 2-1
         XREADGROUP GROUP g ann STREAMS full > => nil",
    )
    .await;
    let replace = "XSCHEDULE ADD full t REPLACE IN 1h n 3";
    for command in
        [replace, "XGROUP POLICY full g RATE 1 1", "XGROUP PAUSE full g", "XSCHEDULE ADD full u EVERY 1h n 1"]
    {
        assert_error(client, command, "needs format level 7").await;
    }

    for command in [
        "XSUBMIT full g a FIELDS 1 n 1",
        "XCANCEL full IDS 1 a",
        "XCFGSET full JOBS-DURATION 1h",
        "XSETTLE full g DONE NOTE n v RECEIPTS 1 1-1:1",
    ] {
        assert_error(client, command, "needs format level 9").await;
    }

    cluster.operate(0, "upgrade finalize").await?;
    script_eventually(client, "XPENDING full g - + 9 => []").await;
    script(client, "XREADGROUP GROUP g ann STREAMS full > => [[full, [[2-1, [n, 2]]]]]").await;
    assert_eq!(ask(client, replace).await, "1");
    Ok(())
}

async fn assert_needs_level_6(client: &mut Connection, command: &str) {
    let reply = ask(client, command).await;
    assert!(
        reply.contains("needs format level 6") && reply.contains("weir upgrade finalize"),
        "{command}: {reply}"
    );
}
