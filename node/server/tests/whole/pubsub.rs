//! Pub/Sub on one node. The expected replies are those of Redis 8.10.

use crate::connection::{Client, Server, script};

/// Returns the next `count` push messages.
async fn heard(c: &mut Client, count: usize) -> Vec<String> {
    c.answers(count).await
}

#[tokio::test]
async fn a_resp2_subscriber_receives_messages_and_may_send_few_commands() {
    let server = Server::start().await;
    let (mut c, mut other) = (server.connect().await, server.connect().await);
    c.send("SUBSCRIBE a b").await;
    assert_eq!(heard(&mut c, 2).await, ["[subscribe a 1]", "[subscribe b 2]"]);
    assert_eq!(c.ask("PSUBSCRIBE a*").await, "[psubscribe a* 3]");
    assert_eq!(c.ask("SSUBSCRIBE {x}1").await, "[ssubscribe {x}1 1]");
    assert_eq!(other.ask("PUBLISH a hello").await, "2");
    assert_eq!(heard(&mut c, 2).await, ["[message a hello]", "[pmessage a* a hello]"]);
    assert_eq!(other.ask("SPUBLISH {x}1 m").await, "1");
    assert_eq!(other.ask("SPUBLISH a m").await, "0", "another world of channels");
    assert_eq!(heard(&mut c, 1).await, ["[smessage {x}1 m]"]);
    let context = "only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context";
    assert_eq!(c.ask("GET x").await, format!("-ERR Can't execute 'get': {context}"));
    assert_eq!(c.ask("CLIENT INFO").await, format!("-ERR Can't execute 'client|info': {context}"));
    assert_eq!(c.ask("HELLO 3").await, format!("-ERR Can't execute 'hello': {context}"));
    assert_eq!(c.ask("GET").await, "-ERR wrong number of arguments for 'get' command");
    assert_eq!(c.ask("PING").await, "[pong ]");
    assert_eq!(c.ask("PING hi").await, "[pong hi]");
    assert_eq!(c.ask("UNSUBSCRIBE nosuch").await, "[unsubscribe nosuch 3]");
    c.send("UNSUBSCRIBE").await;
    assert_eq!(heard(&mut c, 2).await, ["[unsubscribe a 2]", "[unsubscribe b 1]"]);
    assert_eq!(c.ask("UNSUBSCRIBE").await, "[unsubscribe nil 1]");
    assert_eq!(c.ask("PUNSUBSCRIBE a*").await, "[punsubscribe a* 0]");
    assert_eq!(c.ask("SUNSUBSCRIBE").await, "[sunsubscribe {x}1 0]");
    assert_eq!(c.ask("GET x").await, "nil", "it listens no longer");
    assert_eq!(c.ask("SUBSCRIBE a").await, "[subscribe a 1]");
    assert_eq!(c.ask("RESET").await, "RESET");
    assert_eq!(other.ask("PUBLISH a m").await, "0");
    assert_eq!(c.ask("PING").await, "PONG");
}

#[tokio::test]
async fn a_resp3_subscriber_may_send_any_command() {
    let server = Server::start().await;
    let mut c = server.connect().await;
    assert!(c.ask("HELLO 3").await.starts_with("{server: redis"));
    c.send("SUBSCRIBE a\nPUBLISH a 1\nSET k v\nPUBLISH a 2\nGET k").await;
    let answers = heard(&mut c, 7).await;
    let without = |what: &str| answers.iter().filter(|a| !a.contains(what)).cloned().collect::<Vec<_>>();
    assert_eq!(without("message"), ["[subscribe a 1]", "1", "OK", "1", "v"]);
    let messages: Vec<_> = answers.iter().filter(|a| a.contains("message")).collect();
    assert_eq!(messages, ["[message a 1]", "[message a 2]"]);
    c.send("CLIENT REPLY OFF\nSET k 2\nPUBLISH a 3\nCLIENT REPLY ON").await;
    let mut last = heard(&mut c, 2).await;
    last.sort();
    assert_eq!(last, ["OK", "[message a 3]"], "messages are no answers");
}

#[tokio::test]
async fn pubsub_introspection_and_invalid_commands() {
    let server = Server::start().await;
    let mut c = server.connect().await;
    c.send("SUBSCRIBE news.1 news.2\nPSUBSCRIBE n*\nSSUBSCRIBE sh").await;
    heard(&mut c, 4).await;
    script(
        &server,
        "
        PUBSUB CHANNELS => [news.1 news.2]
        PUBSUB CHANNELS *2 => [news.2]
        PUBSUB CHANNELS N* => []
        PUBSUB NUMSUB => []
        PUBSUB NUMSUB news.1 nosuch => [news.1 1 nosuch 0]
        PUBSUB NUMPAT => 1
        PUBSUB SHARDCHANNELS => [sh]
        PUBSUB SHARDNUMSUB sh news.1 => [sh 1 news.1 0]
        PUBSUB CHANNELS a b => -ERR unknown subcommand or wrong number of arguments for 'CHANNELS'. Try PUBSUB HELP.
        PUBSUB NOSUCH => -ERR unknown subcommand 'NOSUCH'. Try PUBSUB HELP.
        PUBSUB => -ERR wrong number of arguments for 'pubsub' command
        PUBLISH a => -ERR wrong number of arguments for 'publish' command
        SUBSCRIBE => -ERR wrong number of arguments for 'subscribe' command
        SSUBSCRIBE a b => -CROSSSLOT Keys in request don't hash to the same slot
        COMMAND GETKEYS SPUBLISH a b => -ERR The command has no key arguments
        SUNSUBSCRIBE => [sunsubscribe nil 0]
        UNSUBSCRIBE => [unsubscribe nil 0]
        ",
    )
    .await;
    let listed = server.connect().await.ask("CLIENT LIST TYPE pubsub").await;
    assert!(listed.contains(" flags=P ") && listed.contains(" sub=2 psub=1 ssub=1 "), "{listed}");
    assert_eq!(listed.lines().count(), 1, "{listed}");
    let info = server.connect().await.ask("INFO").await;
    for line in ["pubsub_clients:1", "pubsub_channels:2", "pubsub_patterns:1", "pubsubshard_channels:1"] {
        assert!(info.lines().any(|l| l == line), "{line}\n{info}");
    }
    drop(c);
    let mut c = server.connect().await;
    while c.ask("PUBSUB NUMPAT").await != "0" {}
    assert_eq!(c.ask("PUBSUB CHANNELS").await, "[]", "a connection takes its subscriptions along");
}

#[tokio::test]
async fn a_transaction_publishes_only_after_it_has_been_applied() {
    let server = Server::start().await;
    let (mut c, mut ear) = (server.connect().await, server.connect().await);
    assert_eq!(ear.ask("SUBSCRIBE a").await, "[subscribe a 1]");
    c.send("SET {t}k 1\nWATCH {t}k\nMULTI\nSET {t}k 2\nPUBLISH a done\nPUBSUB NUMSUB a\nEXEC").await;
    assert_eq!(c.answers(7).await[6], "[OK 1 [a 1]]");
    assert_eq!(heard(&mut ear, 1).await, ["[message a done]"]);
    c.send("WATCH {t}k\nSET {t}k 3\nMULTI\nSET {t}k 4\nPUBLISH a no\nEXEC").await;
    assert_eq!(c.answers(6).await[5], "nil");
    assert_eq!(c.ask("PUBLISH a yes").await, "1");
    assert_eq!(heard(&mut ear, 1).await, ["[message a yes]"], "nothing of the transaction that was given up");
}

#[tokio::test]
async fn a_transaction_subscribes_and_unsubscribes_only_if_it_is_applied() {
    let server = Server::start().await;
    let mut c = server.connect().await;
    c.send("WATCH {t}k\nSET {t}k 1\nMULTI\nSET {t}k 2\nSUBSCRIBE a\nEXEC").await;
    assert_eq!(c.answers(6).await[5], "nil");
    assert_eq!(c.ask("PUBSUB NUMSUB a").await, "[a 0]", "it was given up");
    c.send("MULTI\nSET {t}k 3\nSUBSCRIBE a\nPUBLISH a x\nPING\nSSUBSCRIBE {t}\nEXEC").await;
    let refused = "-ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client";
    assert_eq!(c.answers(7).await[6], format!("[OK [subscribe a 1] 1 [pong ] {refused}]"));
    assert_eq!(heard(&mut c, 1).await, ["[message a x]"]);
    assert!(c.ask("GET {t}k").await.starts_with("-ERR Can't execute 'get'"));
    assert_eq!(c.ask("UNSUBSCRIBE").await, "[unsubscribe a 0]");
    c.send("MULTI\nSUBSCRIBE a\nUNSUBSCRIBE a\nEXEC").await;
    assert_eq!(c.answers(4).await[3], "[[subscribe a 1] [unsubscribe a 0]]");
}

#[tokio::test]
async fn enabled_keyspace_events_reach_subscribers() {
    let server = Server::start().await;
    let (mut c, mut ear) = (server.connect().await, server.connect().await);
    assert_eq!(ear.ask("PSUBSCRIBE __key*__:*").await, "[psubscribe __key*__:* 1]");
    c.send("SET a 1\nCONFIG SET notify-keyspace-events Kg$x\nSET a 1 PX 30\nXADD s * a 1").await;
    c.answers(4).await;
    let heard_first = heard(&mut ear, 3).await;
    let told = |channel: &str, text: &str| format!("[pmessage __key*__:* __key{channel} {text}]");
    assert_eq!(heard_first, ["set", "expire", "expired"].map(|event| told("space@0__:a", event)));
    c.send("CONFIG SET notify-keyspace-events Et\nMULTI\nXADD {a}s * a 1\nSET a 1\nEXEC").await;
    c.answers(5).await;
    assert_eq!(heard(&mut ear, 1).await, [told("event@0__:xadd", "{a}s")]);
}

#[tokio::test]
async fn channel_permissions_are_enforced_and_can_be_revoked() {
    let server = Server::start().await;
    let mut admin = server.connect().await;
    assert_eq!(admin.ask("ACL SETUSER u on nopass +@all ~k* &mine:* &other").await, "OK");
    let mut c = server.connect().await;
    assert_eq!(c.ask("AUTH u x").await, "OK");
    let refused = "-NOPERM No permissions to access a channel";
    for line in [
        "SUBSCRIBE mine:1 theirs",
        "PUBLISH theirs x",
        "SPUBLISH theirs x",
        "PSUBSCRIBE *",
        "PSUBSCRIBE mine:1",
    ] {
        assert_eq!(c.ask(line).await, refused, "{line}");
    }
    assert_eq!(c.ask("SPUBLISH mine:2 x").await, "0", "a channel is no key");
    assert_eq!(c.ask("PSUBSCRIBE mine:*").await, "[psubscribe mine:* 1]");
    assert_eq!(c.ask("SUBSCRIBE other").await, "[subscribe other 2]");
    assert_eq!(admin.ask("ACL SETUSER u resetchannels &mine:* &new").await, "OK");
    assert!(c.next().await.is_none(), "it may not hear `other` any more");
    assert_eq!(admin.ask("PUBLISH mine:1 x").await, "0");
}

#[tokio::test]
async fn a_subscriber_that_does_not_read_is_closed() {
    let server = Server::start_with(&[("pubsub-output-buffer-limit", "100000")]).await;
    let (mut deaf, mut c) = (server.connect().await, server.connect().await);
    assert_eq!(deaf.ask("SUBSCRIBE a").await, "[subscribe a 1]");
    let message = "x".repeat(50_000);
    let mut published = 0;
    // The socket buffers absorb a few megabytes first.
    while c.ask(&format!("PUBLISH a {message}")).await == "1" {
        published += 1;
        assert!(published < 2_000, "it is never closed");
    }
    let info = c.ask("INFO stats").await;
    assert!(info.contains("client_output_buffer_limit_disconnections:1\r\n"), "{info}");
}

#[tokio::test]
async fn subscriptions_count_towards_maxmemory() {
    let server = Server::start_with(&[("maxmemory", "15000")]).await;
    let (mut first, mut second) = (server.connect().await, server.connect().await);
    let name = "x".repeat(10_000);
    assert!(first.ask(&format!("SUBSCRIBE {name}")).await.starts_with("[subscribe "));
    assert!(second.ask(&format!("PSUBSCRIBE {name}")).await.starts_with("-OOM "));
    first.ask("UNSUBSCRIBE").await;
    assert!(second.ask(&format!("PSUBSCRIBE {name}")).await.starts_with("[psubscribe "));
}

#[tokio::test]
async fn key_lifecycle_and_list_events_come_in_the_order_of_redis() {
    let server = Server::start_with(&[("notify-keyspace-events", "KAnoc")]).await;
    let (mut listener, mut c) = (server.connect().await, server.connect().await);
    listener.ask("SUBSCRIBE __keyspace@0__:k").await;
    c.ask("HIMPORT PREPARE fields f").await;
    for (command, events) in [
        ("RPUSH k 1 2 3", "new rpush"),
        ("LTRIM k 0 -1", "ltrim"),
        ("LMOVE k k LEFT RIGHT", "rpush lpop"),
        ("LMOVEM k k LEFT RIGHT COUNT 2 BULK", "lpop rpush"),
        ("SET k 1", "overwritten type_changed set"),
        ("DEL k", "del"),
        ("HIMPORT SET k fields 1", "new hset"),
        ("HIMPORT SET k fields 2", "overwritten hset"),
    ] {
        c.ask(command).await;
        for event in events.split(' ') {
            assert_eq!(
                listener.answers(1).await,
                [format!("[message __keyspace@0__:k {event}]")],
                "{command}"
            );
        }
    }
}
