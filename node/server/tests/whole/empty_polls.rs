//! The log entries that jobs and empty polls cost, and what clients see of a poll that is not logged.

use crate::connection::{Client, Server};
use weir_env::time::{Duration, Instant, sleep};
use weir_stream::key_slot;

const POLL: &str = "XREADGROUP GROUP g c COUNT 1 STREAMS s >";

async fn with_consumer() -> (Server, Client) {
    let server = Server::start().await;
    let mut client = server.connect().await;
    assert_eq!(client.ask("XGROUP CREATE s g $ MKSTREAM").await, "OK");
    assert_eq!(client.ask(POLL).await, "nil");
    (server, client)
}

fn entries(server: &Server) -> u64 {
    server.shard_of(key_slot(b"s")).applied()
}

#[tokio::test]
async fn a_job_costs_two_log_entries_and_an_empty_poll_none() {
    let (server, mut worker) = with_consumer().await;
    let mut producer = server.connect().await;
    let (before, started) = (entries(&server), Instant::now());
    for job in 1..=30 {
        worker.send("XREADGROUP GROUP g c BLOCK 0 STREAMS s >").await;
        server.parked(1).await;
        producer.ask(&format!("XADD s {job} f v")).await;
        assert_eq!(worker.answer().await, format!("[[s [[{job}-0 [f v]]]]]"));
        assert_eq!(worker.ask(&format!("XACK s g {job}")).await, "1");
        for poll in [
            POLL,
            "XREADGROUP GROUP g c STREAMS s >",
            "XREADGROUP GROUP g c BLOCK 1 STREAMS s >",
            "BLPOP {s}list 0.002",
            "BLMOVE {s}list {s}other LEFT LEFT 0.002",
            "BZPOPMIN {s}set 0.002",
        ] {
            assert_eq!(worker.ask(poll).await, "nil", "{poll}");
        }
    }
    // Seen times get an entry of their own at most once a second.
    let logged = entries(&server) - before;
    assert!((60..=60 + started.elapsed().as_secs()).contains(&logged), "{logged}");
}

#[tokio::test]
async fn a_poll_keeps_its_place_in_a_pipeline() {
    let (_server, mut client) = with_consumer().await;
    for job in 1..=20 {
        client.send(POLL).await;
        for _ in 0..job {
            tokio::task::yield_now().await;
        }
        client.send(&format!("XADD s {job} f v\n{POLL}\n{POLL}")).await;
        let (id, delivered) = (format!("{job}-0"), format!("[[s [[{job}-0 [f v]]]]]"));
        assert_eq!(client.answers(4).await, ["nil", &id, &delivered, "nil"]);
    }
}

#[tokio::test]
async fn the_idle_time_is_exact_alone_in_a_transaction_and_in_a_script() {
    let (server, mut client) = with_consumer().await;
    for lines in [
        "XINFO CONSUMERS s g",
        "MULTI\nXINFO CONSUMERS s g\nEXEC",
        "EVAL return(redis.call('XINFO','CONSUMERS','s','g')) 1 s",
    ] {
        sleep(Duration::from_millis(200)).await;
        let polled = Instant::now();
        assert_eq!(client.ask(POLL).await, "nil");
        client.send(lines).await;
        let reply = client.answers(lines.lines().count()).await.concat();
        let idle_ms: u128 =
            reply.split(' ').skip_while(|word| *word != "idle").nth(1).unwrap().parse().unwrap();
        assert!(idle_ms <= polled.elapsed().as_millis() + 20, "{lines}: {reply}");
    }
    // An idle shard logs the time too.
    let before = entries(&server);
    assert_eq!(client.ask(POLL).await, "nil");
    client.ask_until("BLPOP {s}list 0.05", |_| entries(&server) > before).await;
}

#[tokio::test]
async fn a_script_that_deletes_the_stream_ends_a_blocked_read_in_its_own_entry() {
    let (server, mut worker) = with_consumer().await;
    let mut other = server.connect().await;
    let (before, started) = (entries(&server), Instant::now());
    worker.send("XREADGROUP GROUP g c BLOCK 0 STREAMS s >").await;
    server.parked(1).await;
    assert_eq!(other.ask("EVAL return(redis.call('DEL','s')) 1 s").await, "1");
    let reply = worker.answer().await;
    assert!(reply.contains("NOGROUP"), "{reply}");
    // A second entry would repeat the read, which could by then find a new stream.
    let logged = entries(&server) - before;
    assert!(logged <= 1 + started.elapsed().as_secs(), "{logged}");
}
