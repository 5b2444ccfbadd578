//! Job records on nodes that lack memory.

use super::{ONE_SHARD, create_queue, exec, receipts};
use weir_harness::connection::Connection;
use weir_harness::testing::{
    ask, ask_until, ask_value, call, connect, leader_of, metric, plain, run_weir, script, start,
};

const CALL: &str = "return redis.call(unpack(ARGV))";

async fn take(client: &mut Connection) -> String {
    receipts(&ask_value(client, "XTAKE {j} g ann BLOCK 0").await).remove(0)
}

/// The replies to a command on its own, in a transaction, and in a script.
async fn in_each_context(client: &mut Connection, command: &str) -> [String; 3] {
    let eval = Vec::from_iter(["EVAL", CALL, "1", "{j}"].into_iter().chain(command.split(' ')));
    [ask(client, command).await, exec(client, &[command]).await, call(client, &eval).await]
}

#[tokio::test]
async fn full_nodes_refuse_new_jobs_but_repeat_cancel_release_and_finish_the_others() {
    let cluster = start(3, ONE_SHARD).await;
    let client = &mut plain(&cluster, (leader_of(&cluster, "{j}").await + 1) % 3).await;
    create_queue(client).await;
    script(
        client,
        "XGROUP POLICY {j} g KEYFIELD k => OK
         XSUBMIT {j} g page FIELDS 1 k a => [page, added]
         XSUBMIT {j} g unwanted IN 3600000 FIELDS 1 k b => [unwanted, added]
         XSUBMIT {j} g bind AFTER 2 page unwanted FIELDS 1 k c => [bind, added]
         XSUBMIT {j} g late IN 500 AFTER 1 bind FIELDS 1 k d => [late, added]",
    )
    .await;
    for node in 0..3 {
        script(&mut connect(&cluster, node).await, "CONFIG SET maxmemory 1 => OK").await;
    }
    for reply in in_each_context(client, "XSUBMIT {j} g page FIELDS 1 k a").await {
        assert!(reply.contains("[page, repeat]"), "{reply}");
    }
    for reply in in_each_context(client, "XSUBMIT {j} g new FIELDS 1 k a").await {
        assert!(reply.contains("OOM") || reply.contains("EXECABORT"), "{reply}");
    }
    script(client, "XJOB {j} IDS 1 new => [nil]\nXCANCEL {j} IDS 1 unwanted => [cancelled]").await;
    for job in ["page", "bind", "late"] {
        let receipt = take(client).await;
        script(client, &format!("XSETTLE {{j}} g DONE NOTE result 42 RECEIPTS 1 {receipt} => [ok]")).await;
        assert!(ask(client, &format!("XJOB {{j}} IDS 1 {job}")).await.contains("state, done"), "{job}");
    }
}

#[tokio::test]
async fn beyond_the_reserve_progress_is_refused_but_a_result_is_stored() {
    let cluster = start(1, ONE_SHARD).await;
    let client = &mut connect(&cluster, 0).await;
    create_queue(client).await;
    script(
        client,
        "XSUBMIT {j} g a FIELDS 1 k a => [a, added]
         SETRANGE filler 9999999 x => 10000000
         CONFIG SET maxmemory 1mb => OK",
    )
    .await;
    let note = format!("NOTE n {} RECEIPTS 1 {}", "x".repeat(1000), take(client).await);
    for action in ["RENEW", "GUARD RENEW"] {
        for reply in in_each_context(client, &format!("XSETTLE {{j}} g {action} {note}")).await {
            assert!(reply.contains("OOM"), "{reply}");
        }
    }
    let replies = in_each_context(client, &format!("XSETTLE {{j}} g DONE {note}")).await;
    assert_eq!(replies, ["[ok]", "[[repeat]]", "[repeat]"]);
    assert!(ask(client, "XJOB {j} NOTES IDS 1 a").await.contains("[n, xxx"));
}

#[tokio::test]
async fn results_move_to_disk_for_a_follower_with_a_lower_limit() {
    let cluster = start(3, ONE_SHARD).await;
    let follower = (leader_of(&cluster, "{j}").await + 1) % 3;
    let client = &mut plain(&cluster, follower).await;
    create_queue(client).await;
    let result = "x".repeat(100_000);
    for job in 0..60 {
        script(client, &format!("XSUBMIT {{j}} g {job} FIELDS 1 k a => [{job}, added]")).await;
        let receipt = take(client).await;
        script(client, &format!("XSETTLE {{j}} g DONE NOTE result {result} RECEIPTS 1 {receipt} => [ok]"))
            .await;
    }
    script(&mut connect(&cluster, follower).await, "CONFIG SET maxmemory 4mb => OK").await;
    ask_until(client, "SET other 1", |reply| reply == "OK").await;
    for job in [0, 59] {
        assert!(ask(client, &format!("XJOB {{j}} NOTES IDS 1 {job}")).await.contains(&result));
    }
}

#[tokio::test]
async fn a_stream_that_refuses_new_ids_is_reported_although_the_node_is_not_full() {
    const FILL: &str =
        "for n = 1, 100 do redis.call('XSUBMIT', KEYS[1], 'g', ARGV[1] .. n, 'FIELDS', 1, 'k', 'a') end";
    let cluster = start(1, ONE_SHARD).await;
    let client = &mut connect(&cluster, 0).await;
    create_queue(client).await;
    script(client, "CONFIG SET maxmemory 2mb => OK").await;
    let refusals = async || metric(&cluster, 0, "weir_ids_refused_total", &["0"]).await.unwrap();
    let status = async || run_weir(&cluster, 0, "status --json", 0).await.stdout;
    assert!(!status().await.contains("ids-refused"));

    let mut round = 0;
    while call(client, &["EVAL", FILL, "1", "{j}", &format!("{round}-")]).await == "nil" {
        round += 1;
    }
    assert_eq!(refusals().await, 1.0);
    script(client, "CONFIG SET maxmemory 2000kb => OK\nSET other 1 => OK").await;
    for reply in in_each_context(client, "XSUBMIT {j} g new FIELDS 1 k a").await {
        assert!(reply.contains("OOM this stream's"), "{reply}");
    }
    assert_eq!(refusals().await, 4.0);
    assert!(status().await.contains("ids-refused"));
}
