//! `CLUSTER MIGRATION`. The expected replies are those of Redis 8.8.

use super::fill;
use anyhow::Result;
use weir_harness::testing::{ask, ask_until, connect, script, start};

const ARITY: &str = "-ERR wrong number of arguments for 'cluster|migration' command";

#[tokio::test]
async fn bad_requests_get_the_errors_of_redis() {
    let cluster = start(1, "--shards 2").await;
    let mut connection = connect(&cluster, 0).await;
    for (arguments, reply) in [
        ("IMPORT 1", ARITY),
        ("IMPORT 1 2 3", ARITY),
        ("IMPORT a b", "-ERR Invalid or out of range slot"),
        ("IMPORT 5 16384", "-ERR Invalid or out of range slot"),
        ("IMPORT 9 5", "-ERR start slot number 9 is greater than end slot number 5"),
        ("IMPORT 9000 9005 9003 9010", "-ERR Slot 9003 specified multiple times"),
        ("IMPORT 1 5", "-ERR this node is already the owner of the slot range"),
        ("EXPORT 1", "-ERR unknown argument"),
        ("STATUS", ARITY),
        ("STATUS some", "-ERR unknown argument"),
        ("STATUS ALL x", ARITY),
        ("STATUS ID", ARITY),
        ("STATUS ID x y", ARITY),
        ("STATUS ID x", "[]"),
        ("STATUS ALL", "[]"),
        ("CANCEL some x", "-ERR unknown argument"),
        ("CANCEL ID x", "0"),
        ("CANCEL ALL", "0"),
    ] {
        script(&mut connection, &format!("CLUSTER MIGRATION {arguments} => {reply}")).await;
    }
}

#[tokio::test]
async fn a_node_imports_slots_of_several_sources_and_cancels_tasks() -> Result<()> {
    let mut cluster = start(3, "--replicas 1").await;
    let spare = cluster.join(0, "").await?;
    let refusal = "CLUSTER MIGRATION IMPORT 0 0 => -ERR slot migration not allowed on replica.";
    script(&mut connect(&cluster, spare).await, refusal).await;
    fill(&cluster, "b", 30).await;
    let (mut source, mut destination) = (connect(&cluster, 1).await, connect(&cluster, 2).await);
    script(&mut source, "SET c 1 => OK").await;
    let (from, to) = (ask(&mut source, "CLUSTER MYID").await, ask(&mut destination, "CLUSTER MYID").await);

    let task = ask(&mut destination, "CLUSTER MIGRATION IMPORT 7000 7999 0 0 8000 8100 16000 16001").await;
    let status = format!("CLUSTER MIGRATION STATUS ID {task}");
    for (connection, operation) in [(&mut destination, "import"), (&mut source, "migrate")] {
        ask_until(connection, &status, |reply| reply.contains("completed")).await;
        let expected = format!(
            "{status} => [[id, {task}, slots, 0-0 7000-8100, source, {from}, dest, {to}, operation, {operation}, state, \
             completed, last_error, , retries, ?, create_time, ?, start_time, ?, end_time, ?, write_pause_ms, ?]]"
        );
        script(connection, &expected).await;
    }
    script(&mut source, &format!("GET c => -MOVED 7365 {}", cluster.address(2))).await;
    script(&mut destination, "GET c => 1").await;
    assert!(ask(&mut source, "CLUSTER NODES").await.contains("connected 0 7000-8100 10922-16383"));

    cluster.operate(2, "slots move --key b --to 2 --rate 20kb --no-wait").await?;
    let overlap =
        "CLUSTER MIGRATION IMPORT 3000 4000 => -ERR overlapping import exists for slot range: 3000-4000";
    script(&mut destination, overlap).await;
    let waiting = ask(&mut destination, "CLUSTER MIGRATION IMPORT 5 9").await;
    let status = format!("CLUSTER MIGRATION STATUS ID {waiting}");
    let reply = ask(&mut destination, &status).await;
    assert!(reply.contains("state, none") && reply.contains("start_time, -1, end_time, -1"), "{reply}");
    assert!(ask(&mut destination, "CLUSTER INFO").await.contains("cluster_slot_migration_active_tasks:2"));
    script(&mut destination, &format!("CLUSTER MIGRATION CANCEL ID {waiting} => 1")).await;
    assert!(ask(&mut destination, &status).await.contains("state, canceled"));
    script(&mut source, "CLUSTER MIGRATION CANCEL ALL => 1").await;
    ask_until(&mut source, "CLUSTER MIGRATION STATUS ALL", |reply| {
        reply.matches("state, canceled").count() == 2
    })
    .await;
    script(&mut connect(&cluster, 0).await, "STRLEN {b}0 => 100000").await;
    Ok(())
}
