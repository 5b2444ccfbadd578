//! A client that is reported as blocked has its place: it gets the next entry, and CLIENT UNBLOCK finds it.

use weir_harness::connection::{Connection, words};
use weir_harness::testing::*;

const ROUNDS: usize = 8;

/// Does not sleep between attempts, so that it sees the report as early as possible.
async fn await_report(admin: &mut Connection, command: &str, report: &str) {
    let polling = async { while !ask(admin, command).await.contains(report) {} };
    tokio::time::timeout(PATIENCE, polling)
        .await
        .unwrap_or_else(|_| panic!("{command} never shows {report}"));
}

#[tokio::test]
async fn a_client_is_reported_as_blocked_only_once_it_waits() {
    let cluster = start(3, PLAIN).await;
    let key = key_led_by(&cluster, 0).await;
    let mut writer = connect(&cluster, 0).await;
    // Other reads make an XREAD wait for the next quorum round.
    let (mut other, read) = (connect(&cluster, 0).await, format!("XLEN {key}"));
    let load = tokio::spawn(async move {
        loop {
            ask(&mut other, &read).await;
        }
    });
    let (xread, blpop) = (format!("XREAD BLOCK 0 STREAMS {key} $"), format!("BLPOP {{{key}}}list 0"));
    for (reader_port, admin_port) in [
        (cluster.port(0), cluster.port(0)),
        (cluster.plain_port(0), cluster.plain_port(0)),
        (cluster.plain_port(1), cluster.port(1)),
        (cluster.plain_port(1), cluster.plain_port(2)),
    ] {
        let (mut reader, mut admin) = (connect_to(reader_port).await, connect_to(admin_port).await);
        let id = ask(&mut reader, "CLIENT ID").await;
        let (list, unblock) = (format!("CLIENT LIST ID {id}"), format!("CLIENT UNBLOCK {id}"));
        for _ in 0..ROUNDS {
            for command in [&xread, &blpop] {
                reader.send(&words(command)).await.unwrap();
                await_report(&mut admin, &list, " flags=b ").await;
                assert_eq!(ask(&mut admin, &unblock).await, "1", "{command}");
                assert_eq!(receive(&mut reader).await, "nil");
            }
            for (command, report) in [(&*list, " flags=b "), ("INFO clients", "blocked_clients:1")] {
                reader.send(&words(&xread)).await.unwrap();
                let observer = if command == list { &mut admin } else { &mut writer };
                await_report(observer, command, report).await;
                let entry = ask(&mut writer, &format!("XADD {key} * n 1")).await;
                assert_eq!(receive(&mut reader).await, format!("[[{key}, [[{entry}, [n, 1]]]]]"));
            }
        }
        assert_has(&ask(&mut admin, &list).await, " flags=N ");
        reader.send(&words(&xread)).await.unwrap();
        await_report(&mut admin, &list, " flags=b ").await;
        script(&mut admin, &format!("MULTI => OK\n {list} => QUEUED")).await;
        assert_has(&ask(&mut admin, "EXEC").await, " flags=b ");
        assert_eq!(ask(&mut admin, &unblock).await, "1");
    }
    load.abort();
}
