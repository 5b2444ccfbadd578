//! `weir import redis://...`. The tests here import from Weir; those in `system` from Redis and Valkey.

mod from_weir;
mod system;

use weir_harness::operator::Output;
use weir_harness::process::Cluster;
use weir_harness::testing::{PLAIN, ask, plain, script, start};

fn check(output: &Output, code: i32, text: &str) {
    assert!(
        output.code == Some(code) && output.to_string().contains(text),
        "expected {text:?}, got {output}"
    );
}

async fn import(cluster: &Cluster, arguments: &str, code: i32, text: &str) -> Output {
    let output = cluster.weir(0, &format!("import {arguments}")).await.expect("weir starts");
    check(&output, code, text);
    output
}

#[tokio::test]
async fn a_scanned_source_keeps_active_times() {
    let (source, target) = tokio::join!(start(3, PLAIN), start(1, PLAIN));
    let mut old = plain(&source, 0).await;
    let data = "
        XADD s 1-1 f v                     => 1-1
        XGROUP CREATE s g 0                => OK
        XGROUP CREATECONSUMER s g never    => 1
        XREADGROUP GROUP g c STREAMS s >   => [[s, [[1-1, [f, v]]]]]
        SET expiring v PXAT 4102444800000  => OK";
    script(&mut old, data).await;
    for number in 0..30 {
        ask(&mut old, &format!("RPUSH list:{number} a b")).await;
    }
    let url = source.url(0);
    import(&target, &format!("{url} --follow"), 1, "--follow needs replication").await;
    let url = format!("{url} --scan");
    import(&target, &url, 0, "Imported 32 keys").await;
    let mut new = plain(&target, 0).await;
    for command in ["XINFO STREAM s FULL", "PEXPIRETIME expiring", "LRANGE list:29 0 -1"] {
        assert_eq!(ask(&mut new, command).await, ask(&mut old, command).await, "{command}");
    }
    import(&target, &format!("{url} --verify"), 0, "32 identical").await;
    script(&mut old, "XACK s g 1-1 => 1").await;
    import(&target, &format!("{url} --verify"), 1, "different: s (pending)").await;

    script(&mut new, "XADD s 9-1 f v => 9-1").await;
    import(&target, &format!("{url} --replace"), 0, "Imported 32 keys").await;
    for arguments in [format!("{url} --verify"), url.clone()] {
        import(&target, &arguments, 1, "1 stream has a higher last ID").await;
    }
    script(&mut new, "DEL s => 1").await;
    import(&target, &url, 0, "Imported 1 key").await;
    import(&target, &format!("{url} --verify"), 0, "32 identical").await;

    script(&mut old, "SELECT 5 => OK\nSET s five => OK").await;
    import(&target, &url, 0, "to copy all databases, pass the source's plain port").await;
    import(&target, &format!("redis://127.0.0.1:{} --scan", source.plain_port(0)), 0, "Imported 1 key").await;
    script(&mut new, "SELECT 5 => OK\nGET s => five").await;
    import(&target, "dump.rdb --follow", 1, "--follow needs a redis://").await;
}
