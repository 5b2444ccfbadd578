//! `weir group create`, `weir job`, `weir pending` and `weir ack`.

use super::{lines, received, says};
use crate::listing::write;
use serde_json::json;
use weir_harness::connection::Connection;
use weir_harness::testing::{PLAIN, ask, ask_until, assert_has, call, column, plain, run_weir, start};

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
