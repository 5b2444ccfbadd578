//! Ends the delays of timers, retries and scheduled records.

use super::Http;
use crate::dlq::take;
use crate::listing::write;
use serde_json::{Value, json};
use weir_harness::testing::{PLAIN, column, plain, script, start};

const DUE_MS: u64 = 9_000_000_000_000;

/// Returns the request that confirms the action.
async fn preview(http: &Http, job: &Value) -> Value {
    let mut preview = http.post("actions/run-now", job).await.ok();
    assert_eq!(json!([preview["done"], preview["affected"]]), json!([false, 1]), "{preview}");
    preview["request"].take()
}

async fn affected(http: &Http, request: &Value) -> Value {
    http.post("actions/run-now", request).await.ok()["affected"].take()
}

#[tokio::test]
async fn a_delayed_job_runs_once_with_its_fields_and_attempts() {
    let cluster = start(1, PLAIN).await;
    let (c, http) = (&mut plain(&cluster, 0).await, Http::new(&cluster, 0));
    write(c, "XGROUP CREATE s g 0 MKSTREAM; XGROUP POLICY s g ACKWAIT 1h BACKOFF 1h; XADD s 1 k v").await;
    let receipt = take(c).await;
    write(c, &format!("XSETTLE s g FAIL ERROR declined RECEIPTS 1 {receipt}")).await;
    write(c, "XSUBMIT s g report IN 1h FIELDS 1 k v; XSCHEDULE ADD s series EVERY 1h k v").await;
    for token in ["cancelled", "reminder"] {
        write(c, &format!("XSCHEDULE ADD s {token} AT {DUE_MS} every day name {token}")).await;
    }
    let retry = json!({"key": "s", "group": "g", "entry": "1-0"});
    let record = json!({"key": "s", "id": "report"});
    let timer = json!({"key": "s", "token": "reminder", "due_ms": DUE_MS});

    write(c, "ACL SETUSER viewer on >pw +@read +eval ~s").await;
    let viewer = http.log_in("viewer", "pw").await;
    for job in [&retry, &record, &timer] {
        let confirmed = preview(&http, job).await;
        assert_eq!(viewer.post("actions/run-now", job).await.refusal(), "403 no-permission");
        assert_eq!(viewer.post("actions/run-now", &confirmed).await.refusal(), "403 no-permission");
    }
    assert_eq!(viewer.get("record?key=s&id=report").await.ok()["may_run_now"], false);
    assert_eq!(http.get("record?key=s&id=report").await.ok()["may_run_now"], true);
    let ambiguous = json!({"key": "s", "id": "report", "token": "reminder", "due_ms": DUE_MS});
    assert_eq!(http.post("actions/run-now", &ambiguous).await.refusal(), "400 invalid");

    // A repeated confirmation neither takes the job from its worker, nor ends its next back-off.
    let confirmed = preview(&http, &retry).await;
    assert_eq!(affected(&http, &confirmed).await, 1);
    let job = http.get("job?key=s&group=g&id=1").await.ok()["job"].take();
    assert_eq!(json!([job["attempt"], job["error_text"]]), json!([1, "declined"]));
    let receipt = take(c).await;
    assert_eq!(affected(&http, &confirmed).await, 0);
    write(c, &format!("XSETTLE s g FAIL DELAY 2h RECEIPTS 1 {receipt}")).await;
    assert_eq!(affected(&http, &confirmed).await, 0);
    let job = http.get("job?key=s&group=g&id=1").await.ok()["job"].take();
    assert!(job["attempt"] == 2 && job["until_ms"].is_u64(), "{job}");

    let confirmed = preview(&http, &record).await;
    assert_eq!(affected(&http, &confirmed).await, 1);
    assert_eq!(affected(&http, &confirmed).await, 0);
    take(c).await;
    assert_eq!(http.get("record?key=s&id=report").await.ok()["record"]["state"], "running");

    let confirmed = preview(&http, &timer).await;
    assert_eq!(affected(&http, &confirmed).await, 1);
    write(c, "XTAKE s g c BLOCK 30000").await;
    assert_eq!(affected(&http, &confirmed).await, 0);
    let newest = http.get("entries?key=s&count=1").await.ok();
    assert_eq!(column(&newest["entries"][0]["fields"], "value"), json!(["day", "reminder"]));
    script(c, "XSCHEDULE ADD s reminder IN 1h k v => 0").await;

    let confirmed = preview(&http, &json!({"key": "s", "token": "cancelled", "due_ms": DUE_MS})).await;
    write(c, "XSCHEDULE CANCEL s cancelled").await;
    assert_eq!(affected(&http, &confirmed).await, 0);
    let series = http.get("timers?key=s").await.ok()["timers"][0].take();
    let request = json!({"key": "s", "token": "series", "due_ms": series["due_ms"], "confirm": true});
    assert_eq!(affected(&http, &request).await, 0);
    assert_eq!(http.get("timers?key=s").await.ok()["timers"], json!([series]));
    script(c, "XLEN s => 3").await;
}
