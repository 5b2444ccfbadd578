//! The RESP3 types and the contents of introspection replies.

use crate::connection::{Server, script};
use weir_resp::Value;

#[tokio::test]
async fn reports_are_verbatim_strings() {
    let server = Server::start().await;
    let mut c = server.connect().await;
    let reports = [
        "INFO server",
        "CLIENT INFO",
        "CLIENT LIST",
        "CLUSTER INFO",
        "CLUSTER NODES",
        "LATENCY DOCTOR",
        "MEMORY DOCTOR",
        "MEMORY MALLOC-STATS",
    ];
    for (hello, verbatim) in [("HELLO 2", false), ("HELLO 3", true)] {
        c.ask(hello).await;
        for command in reports {
            c.send(command).await;
            match c.next().await {
                Some(Value::Verbatim(format, _)) if verbatim => assert_eq!(format, "txt"),
                Some(Value::Bulk(_)) if !verbatim => {}
                other => panic!("{hello}, {command}: {other:?}"),
            }
        }
    }
    c.send("MULTI\nINFO server\nEXEC").await;
    c.answers(2).await;
    assert!(
        matches!(c.next().await, Some(Value::Array(replies)) if matches!(replies[..], [Value::Verbatim(..)]))
    );
}

#[tokio::test]
async fn command_info_has_the_sets_and_flags_of_redis() {
    let server = Server::start().await;
    let mut c = server.connect().await;
    c.ask("HELLO 3").await;
    c.send("COMMAND INFO get").await;
    let Some(Value::Array(commands)) = c.next().await else { panic!("not an array") };
    let Value::Array(fields) = &commands[0] else { panic!("{commands:?}") };
    let sets: Vec<_> = (0..fields.len()).filter(|at| matches!(fields[*at], Value::Set(_))).collect();
    assert_eq!(sets, [2, 6, 7, 8, 9]);

    let destination =
        "[flags [OW update] begin_search [type index spec [index 1]] find_keys [type range spec [lastkey 0";
    let sources =
        "[flags [RO access] begin_search [type index spec [index 2]] find_keys [type range spec [lastkey -1";
    let union = server.connect().await.ask("COMMAND INFO sunionstore").await;
    assert!(union.contains(destination) && union.contains(sources), "{union}");
    script(
        &server,
        "
        COMMAND INFO multi => [[multi 1 [noscript loading stale fast allow_busy] *
        COMMAND INFO blpop => [[blpop -3 [write blocking] *
        COMMAND INFO role => [[role 1 [noscript loading stale fast] *
        ZRANDMEMBER z -9223372036854775807 WITHSCORES => -ERR value is out of range
        ",
    )
    .await;
    assert!(c.ask("COMMAND LIST").await.contains(" config|get "));
}
