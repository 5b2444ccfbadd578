//! A planned stop answers every command that had an effect, and a blocked XREAD keeps its position when its leader goes.

use std::time::Duration;
use weir_harness::connection::{Connection, show, words};
use weir_harness::process::{Cluster, name};
use weir_harness::testing::{PLAIN, ask, ask_until, connect, key_led_by, plain, receive, start};
use weir_resp::Value;

const PATIENCE: Duration = Duration::from_secs(30);
const JOBS: usize = 10_000;

/// Sends `command` in pipelines of `depth` until the connection closes. Returns the number of successful replies.
async fn repeat(mut connection: Connection, command: String, depth: usize) -> usize {
    let pipeline = format!("{command}\r\n").repeat(depth);
    let mut count = 0;
    while connection.send_raw(pipeline.as_bytes()).await.is_ok() {
        for _ in 0..depth {
            let Ok(reply) = connection.receive().await else { return count };
            let text = show(&reply);
            assert!(text != "nil" && !text.starts_with("-UNBLOCKED"), "{command}: {text}");
            count += usize::from(!matches!(reply, Value::Error(_)));
        }
    }
    count
}

/// Stops node 0 under producers and workers, with one list for each node that leads and each port of node 0 that serves it.
async fn stop_under_load(nodes: u16) {
    let mut cluster = start(nodes, PLAIN).await;
    let mut queues = Vec::new();
    for (leader, is_plain) in [(0, false), (0, true), (cluster.len() - 1, true)] {
        let key = format!("{{{}}}{}", key_led_by(&cluster, leader).await, queues.len());
        let open = async || if is_plain { plain(&cluster, 0).await } else { connect(&cluster, 0).await };
        let producer = tokio::spawn(repeat(open().await, format!("LPUSH {key} job"), 10));
        let mut workers = Vec::new();
        for depth in 1..=10 {
            let pop = format!("BLMOVE {key} {key}:taken RIGHT LEFT 0");
            workers.push(tokio::spawn(repeat(open().await, pop, depth)));
        }
        ask_until(&mut open().await, &format!("EXISTS {key}:taken"), |reply| reply == "1").await;
        queues.push((key, producer, workers));
    }
    cluster.terminate(0).await.expect("a clean exit");
    cluster.start_node(0).await.expect("restarted");

    let mut c = plain(&cluster, 0).await;
    for (key, producer, workers) in queues {
        let pushed = producer.await.expect("the producer");
        let mut taken = 0;
        for worker in workers {
            taken += worker.await.expect("a worker");
        }
        assert_eq!(ask(&mut c, &format!("LLEN {key}:taken")).await, taken.to_string(), "pops of {key}");
        assert_eq!(
            ask(&mut c, &format!("LLEN {key}")).await,
            (pushed - taken).to_string(),
            "pushes to {key}"
        );
    }
}

#[tokio::test]
async fn a_stopping_node_answers_every_push_and_pop_that_it_leads_or_forwards() {
    stop_under_load(3).await;
}

#[tokio::test]
async fn a_stopping_node_without_a_successor_answers_every_push_and_pop() {
    stop_under_load(1).await;
}

#[tokio::test]
async fn a_stop_cancels_a_blocked_pop_and_runs_nothing_behind_it() {
    let mut cluster = start(3, PLAIN).await;
    let key = key_led_by(&cluster, 1).await;
    let (mut worker, mut other) = (plain(&cluster, 0).await, plain(&cluster, 1).await);
    worker.send_raw(format!("BRPOP {key} 0\r\nSET behind 1\r\n").as_bytes()).await.expect("sent");
    ask_until(&mut other, "CLIENT LIST", |list| list.contains("flags=b")).await;
    cluster.terminate(0).await.expect("a clean exit");

    assert!(worker.call(&["PING"], PATIENCE).await.is_err(), "the pop has no reply");
    assert_eq!(ask(&mut other, "EXISTS behind").await, "0");
    assert_eq!(ask(&mut other, &format!("LPUSH {key} job")).await, "1");
    assert_eq!(ask(&mut other, &format!("RPOP {key}")).await, "job");
}

#[tokio::test]
async fn a_blocked_xread_keeps_its_position_when_its_leader_stops_or_dies() {
    for is_planned in [true, false] {
        let mut cluster = start(3, PLAIN).await;
        let tag = key_led_by(&cluster, 1).await;
        let mut writer = plain(&cluster, 2).await;
        assert_eq!(ask(&mut writer, &format!("XADD {{{tag}}}old 1-1 n 1")).await, "1-1");
        let mut readers = Vec::new();
        for (name, id) in [("old", "$"), ("new", "$"), ("last", "+")] {
            let (key, mut reader) = (format!("{{{tag}}}{name}"), plain(&cluster, 0).await);
            reader.send(&words(&format!("XREAD COUNT 1 BLOCK 0 STREAMS {key} {id}"))).await.expect("sent");
            readers.push((key, reader));
        }
        ask_until(&mut writer, "CLIENT LIST", |list| list.matches("flags=b").count() == 3).await;
        if is_planned {
            cluster.terminate(1).await.expect("a clean exit");
        } else {
            cluster.kill(1).await.expect("killed");
        }

        for (key, mut reader) in readers {
            let add = format!("XADD {key} 2-1 n 2");
            ask_until(&mut writer, &add, |reply| reply == "2-1" || reply.starts_with("-ERR")).await;
            assert_eq!(ask(&mut writer, &format!("XADD {key} 3-1 n 3")).await, "3-1");
            assert_eq!(receive(&mut reader).await, format!("[[{key}, [[2-1, [n, 2]]]]]"));
        }
    }
}

/// Starts workers on `node` that need five commands to record a job, and waits until they are busy.
async fn start_recording_workers(cluster: &Cluster, node: usize) {
    let mut c = plain(cluster, 0).await;
    assert_eq!(ask(&mut c, &format!("LPUSH jobs{}", " job".repeat(JOBS))).await, JOBS.to_string());
    for _ in 0..5 {
        let mut worker = plain(cluster, node).await;
        tokio::spawn(async move {
            let job = ["BRPOP jobs 0", "INCR a", "INCR b", "INCR c", "INCR d", "INCR recorded"];
            for command in job.into_iter().cycle() {
                if matches!(worker.call(&words(command), PATIENCE).await, Err(_) | Ok(Value::Error(_))) {
                    return;
                }
            }
        });
    }
    ask_until(&mut c, "EXISTS recorded", |reply| reply == "1").await;
}

async fn assert_all_recorded(cluster: &Cluster) {
    let mut c = plain(cluster, 0).await;
    let left: usize = ask(&mut c, "LLEN jobs").await.parse().expect("a length");
    assert_eq!(ask(&mut c, "GET recorded").await, (JOBS - left).to_string());
}

#[tokio::test]
async fn workers_record_their_jobs_before_their_node_is_removed() {
    let cluster = start(4, &format!("{PLAIN} --shards 1")).await;
    start_recording_workers(&cluster, 3).await;
    cluster.operate(0, &format!("node remove {}", name(3))).await.expect("removed");
    assert_all_recorded(&cluster).await;
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn workers_record_their_jobs_before_a_stop_on_slow_links() {
    use weir_harness::slow::{Conditions, Quality};
    let mut cluster = weir_harness::testing::prepare(3, &format!("{PLAIN} --shards 1"));
    let conditions = Conditions::attach(&mut cluster).await.expect("attached");
    conditions.set_links(Quality { delay: Duration::from_millis(100), ..Quality::default() });
    cluster.start_all().await.expect("ready");
    start_recording_workers(&cluster, 2).await;
    cluster.terminate(2).await.expect("a clean exit");
    assert_all_recorded(&cluster).await;
}

#[tokio::test]
async fn a_node_answers_every_write_before_its_removal_even_right_after_another() {
    let mut cluster = start(5, &format!("{PLAIN} --shards 1")).await;
    for node in [3, 4] {
        cluster.operate(0, &format!("node drain {}", name(node))).await.expect("drained");
    }
    let mut producers = Vec::new();
    for depth in 1..=10 {
        producers.push(tokio::spawn(repeat(plain(&cluster, 3).await, "INCR n".to_owned(), depth)));
    }
    let mut c = plain(&cluster, 0).await;
    let plan = ask(&mut c, &format!("WEIR REMOVE {}", name(4))).await;
    assert!(!plan.starts_with('-'), "{plan}");
    // The frozen node delays the second removal's health survey until after the wait for the first has ended.
    tokio::time::sleep(Duration::from_millis(1500)).await;
    // On a slow machine, it may have exited already.
    let _ = cluster.pause(4);
    let plan = ask(&mut c, &format!("WEIR REMOVE {}", name(3))).await;
    assert!(!plan.starts_with('-'), "{plan}");
    let mut answered = 0;
    for producer in producers {
        answered += producer.await.expect("a producer");
    }
    assert_eq!(ask(&mut c, "GET n").await, answered.to_string());
}
