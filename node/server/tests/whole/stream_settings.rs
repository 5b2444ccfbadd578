//! The `stream-*` settings, which travel in the log with the commands that they affect.

use crate::connection::{Client, Server};
use crate::scripts::eval;

async fn idmp(c: &mut Client, key: &str) -> String {
    let info = c.ask(&format!("XINFO STREAM {key}")).await;
    let field = |name| info.split(' ').skip_while(|word| *word != name).nth(1).expect("a field");
    format!("{} {}", field("idmp-duration"), field("idmp-maxsize"))
}

#[tokio::test]
async fn a_stream_keeps_the_deduplication_settings_that_it_was_created_with() {
    let server = Server::start_with(&[("stream-idmp-duration", "1h")]).await;
    let mut c = server.connect().await;
    c.ask("XADD old * f v").await;
    assert_eq!(c.ask("CONFIG SET stream-idmp-duration 7 stream-idmp-maxsize 1").await, "OK");
    c.ask("XADD old * f v").await;
    c.ask("XGROUP CREATE grouped g $ MKSTREAM").await;
    eval(&mut c, "return redis.call('XADD', KEYS[1], '*', 'f', 'v')", "scripted").await;
    c.send("MULTI\nXADD queued ACKED MAXLEN 5 * f v\nEXEC").await;
    c.answers(3).await;
    assert_eq!(idmp(&mut c, "old").await, "3600 100");
    for key in ["grouped", "scripted", "queued"] {
        assert_eq!(idmp(&mut c, key).await, "7 1", "{key}");
    }
    for id in ["a", "a", "b", "a"] {
        c.ask(&format!("XADD new IDMP producer {id} * f v")).await;
    }
    assert_eq!(c.ask("XLEN new").await, "3", "only the last id is remembered");
    assert!(c.ask("CONFIG SET stream-idmp-maxsize 0").await.ends_with("between 1 and 10000 inclusive"));
}

#[tokio::test]
async fn block_limits_decide_what_an_approximate_trim_removes() {
    let server = Server::start().await;
    let mut c = server.connect().await;
    for (entries, removed) in [(100, "0"), (4, "4"), (100, "0")] {
        assert_eq!(c.ask(&format!("CONFIG SET stream-node-max-entries {entries}")).await, "OK");
        c.send(&format!("DEL s\n{}", "XADD s * f v\n".repeat(10))).await;
        c.answers(11).await;
        assert_eq!(c.ask("XTRIM s MAXLEN ~ 5").await, removed, "blocks of {entries}");
    }
}
