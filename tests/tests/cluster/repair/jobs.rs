//! `weir group create`, `weir job`, `weir pending` and `weir ack`.

use super::{lines, received, says};
use crate::dlq::take;
use crate::listing::write;
use serde_json::json;
use weir_harness::connection::Connection;
use weir_harness::testing::{
    PLAIN, ask, ask_until, assert_has, call, column, plain, prepare, run_weir, start, wait_until,
};

const ERROR: &str = "ValueError: no card\nTraceback:\n  \x1b[2Jpay.py";

async fn take_and_settle(c: &mut Connection, action: &str) {
    let job = ask(c, "XTAKE s g worker BLOCK 10000").await;
    let receipt = job.split(", ").skip_while(|word| *word != "receipt").nth(1).unwrap();
    assert_eq!(
        call(c, &["XSETTLE", "s", "g", action, "ERROR", ERROR, "RECEIPTS", "1", receipt]).await,
        "[ok]"
    );
}

#[tokio::test]
async fn a_job_is_traced_through_its_states_at_the_url_of_an_application() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    let at = |command: &str| format!("{command} --url redis://127.0.0.1:{}/1", cluster.plain_port(0));
    let create =
        "group create s g --ack-wait 30m --backoff 1h --max-deliver 10 --dead-letter {s}:d --key-field key";
    says(&cluster, &at(create), 0, "Created group g on the new stream s").await;
    write(c, r#"SELECT 1; XCFGSET s RETAIN-UNACKED yes; XADD s 1 data {"z":1,"a":"C:\\t"}; XADD s 2 key b; XADD s 3 key c; XADD s 4 key b"#).await;
    take_and_settle(c, "FATAL").await;
    take_and_settle(c, "FAIL").await;
    write(
        c,
        "XTAKE s g slow; XCLAIM s g slow 0 3-0 IDLE 1200000 JUSTID; XSCHEDULE ADD s job:later IN 1h a 1",
    )
    .await;
    write(c, "XSCHEDULE ADD s 2026-12 IN 1h a 1").await;
    ask_until(c, "XLEN {s}:d", |length| length == "1").await;

    let page = run_weir(&cluster, 0, &at("job s 1-0"), 0).await.stdout;
    for part in ["dead\n", "no card\n", "  \\x1b[2Jpay.py\n", "  \"z\": 1,\n"] {
        assert_has(&page, part);
    }
    let dead = &lines(&cluster, &at("job s g 1-0")).await[0];
    assert_eq!((&dead["data"]["a"], &dead["groups"][0]["error"]), (&json!(r"C:\t"), &json!(ERROR)));
    let pending = &lines(&cluster, &at("pending s")).await[0]["jobs"];
    assert_eq!(
        (column(pending, "state"), column(pending, "stuck")),
        (json!(["retrying", "running"]), json!([false, false]))
    );
    for (command, code, text) in [
        (
            &*format!("job {{s}}:d {}", dead["groups"][0]["dead_letter"]["id"].as_str().unwrap()),
            0,
            "Job 1-0 of s",
        ),
        ("dlq list {s}:d", 0, "fatal: ValueError: no card  "),
        ("pending s --state retrying", 0, "ValueError: no card\n"),
        ("pending s g -n 1", 0, "--from 3-0"),
        ("job s 2-0", 0, "1 of 10"),
        ("job s 4-0", 0, "job 2-0 of the same key (backoff)"),
        ("job s later", 0, "scheduled"),
        ("job s 2026-12", 0, "scheduled"),
        ("job {s}:d 1-0", 1, "has no entry 1-0"),
        (
            &*format!("job s {}", dead["groups"][0]["dead_letter"]["id"].as_str().unwrap()),
            1,
            "the dead letter of job 1-0",
        ),
        ("job s 9-0", 1, "has no job 9-0"),
        ("ack s g 2-0", 1, "pass --yes"),
        ("ack s g 2-0 --dry-run", 0, "Acknowledges 1 entry"),
        ("ack s g 2-0 4-0 --yes", 1, "Acknowledged 1 entry of group g. Not pending: 4-0."),
        ("job s 2-0", 0, "gone"),
        ("group create s g --ack-wait 1ms", 1, "exists already"),
        ("group create s g --if-missing", 0, "was not changed"),
        ("group create s late --from 4-0", 0, "Created group late on stream s"),
        ("pending s", 1, "such as g, late"),
        ("status", 0, "n1"),
    ] {
        says(&cluster, &at(command), code, text).await;
    }
    let replay = page.lines().find_map(|line| line.split_once("  weir ")).unwrap().1.replace('\'', "");
    says(&cluster, &format!("{replay} --yes"), 0, "Replayed 1").await;
    assert_eq!(received(c).await, ["1-0", "4-0"]);

    write(c, "XREADGROUP GROUP late c STREAMS s >; XCLAIM s late c 0 4-0 IDLE 1200000 JUSTID").await;
    assert_eq!(column(&lines(&cluster, &at("pending s late")).await[0]["jobs"], "stuck"), json!([true]));
}

#[tokio::test]
async fn a_submitted_job_is_found_by_its_id_and_cancelled() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    write(c, "XGROUP CREATE s g 0 MKSTREAM; XGROUP POLICY s g ACKWAIT 1h BACKOFF 1h").await;
    for id in ["7", "failed", "busy", "hung"] {
        write(c, &format!(r#"XSUBMIT s g {id} UNIQUE {id} FIELDS 1 data {{"doc":{{"id":"{id}"}}}}"#)).await;
    }
    let receipt = take(c).await;
    write(c, &format!("XSETTLE s g DONE NOTE result [42] NOTE progress 1 RECEIPTS 1 {receipt}")).await;
    take_and_settle(c, "FAIL").await;
    write(c, "XTAKE s g worker COUNT 2; XSUBMIT s g twin UNIQUE busy FIELDS 1 data 0").await;
    write(c, "XSUBMIT s g bind AFTER 2 7 busy FIELDS 1 data 5; XSUBMIT s new early FIELDS 1 data 6").await;
    write(c, "XSCHEDULE ADD s timer IN 1h a 1").await;

    let done = &lines(&cluster, "job s 7").await[0];
    assert_eq!(json!([done["record"]["state"], done["result"], done["progress"]]), json!(["done", [42], 1]));
    assert_eq!(column(&lines(&cluster, "find s doc.id=7").await, "id"), json!([done["record"]["entry"]]));
    let blocked = &lines(&cluster, "job s bind").await[0];
    assert_eq!(json!([column(&blocked["awaited"], "id"), blocked["data"]]), json!([["busy"], 5]));
    let pending = &lines(&cluster, "pending s").await[0]["jobs"];
    assert_eq!(column(pending, "record_id"), json!(["failed", "busy", "hung"]));
    let [failed, busy, hung] = [0, 1, 2].map(|at| pending[at]["id"].as_str().unwrap());
    for (command, code, text) in [
        ("job s 7", 0, "Ran for"),
        ("job s twin", 0, "merged into job busy"),
        ("job s busy", 0, "Running for"),
        ("job s failed", 0, &*format!("weir give-back s g --id {failed}")),
        ("job s early", 0, "has no group new"),
        ("job s invented", 1, "nor the id of a record"),
        ("job s 7 --cancel", 1, "is done already"),
        ("job s timer --cancel", 1, "only a submitted job"),
        ("job s bind --cancel", 1, "pass --yes"),
        ("job s bind --cancel --dry-run", 0, "which is blocked"),
        ("job s bind --cancel --yes", 0, "Cancelled job bind."),
        ("job s bind --cancel", 0, "is cancelled already"),
        (&*format!("job s {busy} --cancel --yes"), 0, "once its worker stops"),
        (&*format!("ack s g {failed} {hung} --yes"), 0, "Acknowledged 2 entries"),
        ("job s failed", 0, "cancelled\n"),
        ("job s hung", 0, "cancelled\n"),
    ] {
        says(&cluster, command, code, text).await;
    }
}

#[tokio::test]
async fn a_replay_reopens_a_record_or_keeps_its_letter() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    write(c, "XGROUP CREATE s g 0 MKSTREAM; XGROUP POLICY s g ACKWAIT 1h DEADLETTER {s}:dead").await;
    write(c, "XCFGSET s RETAIN-UNACKED yes; XSUBMIT s g report FIELDS 1 data 7").await;
    take_and_settle(c, "FATAL").await;
    ask_until(c, "XLEN {s}:dead", |length| length == "1").await;
    let dead = &lines(&cluster, "job s report").await[0];
    assert_eq!(json!([dead["record"]["state"], dead["data"]]), json!(["dead", 7]));

    write(c, "XGROUP POLICY s g RESET").await;
    says(&cluster, "dlq replay {s}:dead --all-groups --yes", 1, "would lose the job's record").await;
    write(c, "XGROUP POLICY s g ACKWAIT 1h").await;
    says(&cluster, "dlq replay {s}:dead --all-groups --yes", 0, "Replayed 1").await;
    assert_has(&ask(c, "XTAKE s g worker").await, "job, report");
}

#[tokio::test]
async fn a_replay_is_suggested_until_the_job_has_expired_by_the_nodes_clock() {
    // The node's clock is two hours behind, so by the CLI's clock the job expires at once.
    let mut cluster = prepare(1, PLAIN);
    let clock = cluster.log(0).with_extension("clock");
    std::fs::write(&clock, "-7200000").unwrap();
    cluster.set_variable(0, "WEIR_TEST_CLOCK", &clock.display().to_string());
    cluster.start_all().await.unwrap();
    let c = &mut plain(&cluster, 0).await;
    write(c, "XGROUP CREATE s g 0 MKSTREAM; XGROUP POLICY s g ACKWAIT 1h DEADLETTER {s}:dead").await;
    write(c, "XSUBMIT s g report EXPIRE 3600000 FIELDS 1 data 7").await;
    take_and_settle(c, "FATAL").await;
    ask_until(c, "XLEN {s}:dead", |length| length == "1").await;
    says(&cluster, "job s report", 0, "weir dlq replay").await;
    std::fs::write(&clock, "0").unwrap();
    let is_expired =
        async || run_weir(&cluster, 0, "job s report", 0).await.stdout.contains("the job has expired");
    wait_until("the replay is no longer suggested", is_expired).await;

    write(c, "ACL SETUSER timeless on >secret +@all -time ~*").await;
    let url = format!("redis://timeless:secret@127.0.0.1:{}", cluster.plain_port(0));
    says(&cluster, &format!("job s report --url {url}"), 0, "weir dlq replay").await;
}
