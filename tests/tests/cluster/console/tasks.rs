//! Lists of jobs, filtered and counted by task.

use super::Http;
use crate::dlq::take;
use crate::listing::write;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use weir_harness::testing::{PLAIN, column, plain, script, start};

/// The replies to all parts of a list. `cursor` is the parameter that takes `next`.
async fn parts(http: &Http, route: &str, cursor: &str) -> Vec<Value> {
    let mut parts = vec![http.get(route).await.ok()];
    while let Some(next) = parts.last().unwrap()["next"].as_str() {
        parts.push(http.get(&format!("{route}&{cursor}={next}")).await.ok());
    }
    parts
}

/// One column of all `rows` in `parts`.
fn joined(parts: &[Value], rows: &str, name: &str) -> String {
    let rows = parts.iter().flat_map(|part| part[rows].as_array().unwrap());
    Vec::from_iter(rows.map(|row| row[name].as_str().unwrap())).join(" ")
}

/// The counts of all `parts` by task, with `-` for jobs without a task and `?` for unknown ones.
fn sums(parts: &[Value]) -> Value {
    let mut sums = BTreeMap::<&str, u64>::new();
    for part in parts {
        let tasks = part["tasks"].as_array().unwrap().iter();
        let named = tasks.map(|task| (task["value"].as_str().unwrap(), &task["count"]));
        for (name, count) in named.chain([("-", &part["unnamed"]), ("?", &part["unknown"])]) {
            *sums.entry(name).or_default() += count.as_u64().unwrap();
        }
    }
    sums.retain(|_, count| *count > 0);
    json!(sums)
}

#[tokio::test]
async fn each_list_is_filtered_and_counted_by_task() {
    let cluster = start(1, PLAIN).await;
    let (c, http) = (&mut plain(&cluster, 0).await, Http::new(&cluster, 0));
    write(c, "SELECT 2; XGROUP CREATE s g 0 MKSTREAM; XGROUP POLICY s g ACKWAIT 1h BACKOFF 1h").await;
    for (id, task) in (1..).zip("a b a a b a b ab a".split(' ')) {
        write(c, &format!("XADD s {id} data x name {task}")).await;
    }
    write(c, "XADD s 10 data x; XTAKE s g c COUNT 6; XNACK s g FAIL IDS 3 1-0 2-0 3-0; XDEL s 6").await;
    for (state, counts, of_a, unknown) in [
        ("retrying", json!({"a": 2, "b": 1}), "1-0 3-0", 0),
        ("running", json!({"a": 1, "b": 1, "?": 1}), "4-0", 1),
        ("waiting", json!({"a": 1, "ab": 1, "b": 1, "-": 1}), "9-0", 0),
    ] {
        let list = format!("db=2&key=s&group=g&state={state}");
        assert_eq!(sums(&parts(&http, &format!("job-tasks?{list}"), "min_id").await), counts, "{state}");
        let pages = parts(&http, &format!("jobs?{list}&task=a&count=1"), "min_id").await;
        assert_eq!(joined(&pages, "jobs", "id"), of_a, "{state}");
        assert_eq!(pages.iter().map(|page| page["unknown"].as_u64().unwrap()).sum::<u64>(), unknown);
    }

    write(c, "DEL s; XGROUP CREATE s g 0 MKSTREAM; XGROUP POLICY s g ACKWAIT 1h").await;
    for (n, task) in "a b b a a".split(' ').enumerate() {
        write(c, &format!("XSCHEDULE ADD s t{n} AT {} name {task}", 9_000_000_000_000 + n / 4)).await;
        write(c, &format!("XSUBMIT s g held{n} IN {}h FIELDS 1 name {task}", n + 1)).await;
        write(c, &format!("XSUBMIT s g done{n} NOTE name {task} FIELDS 1 name {task}")).await;
        let receipt = take(c).await;
        write(c, &format!("XSETTLE s g DONE RECEIPTS 1 {receipt}")).await;
    }
    for (kind, list, name, of_a) in [
        ("timer", "", "token", "t0 t3 t4"),
        ("record", "&state=scheduled", "id", "held0 held3 held4"),
        ("record", "&state=ended", "id", "done4 done3 done0"),
    ] {
        let counts = parts(&http, &format!("{kind}-tasks?db=2&key=s{list}"), "from").await;
        assert_eq!(sums(&counts), json!({"a": 3, "b": 2}), "{kind}{list}");
        let pages = parts(&http, &format!("{kind}s?db=2&key=s{list}&task=a&count=1"), "from").await;
        assert_eq!(joined(&pages, &format!("{kind}s"), name), of_a);
    }

    for (id, task) in (1..).zip(["a", "b", "a"]) {
        let origin = format!("dead-stream s dead-group g dead-id {id}-0 dead-deliveries 1 dead-reason nack");
        write(c, &format!("XADD dead {id} name {task} {origin}")).await;
    }
    let summary = http.get("dead-letter-summary?db=2&key=dead").await.ok();
    assert_eq!(column(&summary["tasks"], "value"), json!(["a", "b"]));
    assert_eq!(column(&summary["tasks"], "count"), json!([2, 1]));
    assert_eq!(http.get("dead-letter-summary?db=2&key=dead&task=b").await.ok()["total"], 1);
    let pages = parts(&http, "dead-letters?db=2&key=dead&task=a&count=1", "min_id").await;
    assert_eq!(joined(&pages, "letters", "id"), "1-0 3-0");
    let preview = http.post("actions/purge", &json!({"db": 2, "key": "dead", "task": "a"})).await.ok();
    assert_eq!(http.post("actions/purge", &preview["request"]).await.ok()["affected"], 2);
    script(c, "XLEN dead => 1").await;
}

#[tokio::test]
async fn a_long_list_is_counted_in_parts_that_add_up() {
    let cluster = start(1, PLAIN).await;
    let (c, http) = (&mut plain(&cluster, 0).await, Http::new(&cluster, 0));
    // Twelve of these jobs exceed the bytes of one request.
    let data = "x".repeat(900_000);
    write(c, "XGROUP CREATE s g 0 MKSTREAM").await;
    for n in 1..=12 {
        write(c, &format!("XADD s {n} name a data {data}")).await;
        write(c, &format!("XSCHEDULE ADD s t{n} AT 9000000000000 name a data {data}")).await;
    }
    write(c, "XADD s 13 name b; XSCHEDULE ADD s last AT 9000000000000 name b").await;
    for (kind, list, cursor, name, of_b) in
        [("job", "&group=g&state=waiting", "min_id", "id", "13-0"), ("timer", "", "from", "token", "last")]
    {
        let counts = parts(&http, &format!("{kind}-tasks?key=s{list}"), cursor).await;
        assert!(counts.len() > 1, "{counts:?}");
        assert_eq!(sums(&counts), json!({"a": 12, "b": 1}), "{kind}");
        let pages = parts(&http, &format!("{kind}s?key=s{list}&task=b"), cursor).await;
        assert!(pages.len() > 1, "{pages:?}");
        assert_eq!(joined(&pages, &format!("{kind}s"), name), of_b);
    }
}
