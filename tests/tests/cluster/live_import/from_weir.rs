//! Imports from another Weir cluster, through its export.

use super::import;
use weir_harness::testing::{PLAIN, ask, plain, script, start};

const QUEUE: &str = "
    SELECT 5                                                       => OK
    XADD q 1-1 f v                                                 => 1-1
    XIDMPRECORD q p 1 1-1                                          => OK
    XGROUP CREATE q g 0                                            => OK
    XCFGSET q RETAIN-UNACKED yes RETAIN-BYTES 900000               => OK
    XGROUP POLICY q g BACKOFF 3600000 MAXDELIVER 5 DEADLETTER dead => OK
    XREADGROUP GROUP g c STREAMS q >                               => [[q, [[1-1, [f, v]]]]]
    XNACK q g FAIL IDS 1 1-1                                       => 1
    XSCHEDULE ADD q token IN 3600000 f later                       => 1";

#[tokio::test]
async fn a_queue_arrives_whole_and_verify_sees_each_part() {
    let shards = format!("{PLAIN} --shards 3");
    let (source, target) = tokio::join!(start(1, &shards), start(1, PLAIN));
    let (mut old, mut new) = (plain(&source, 0).await, plain(&target, 0).await);
    script(&mut old, &format!("SET k v => OK{QUEUE}")).await;
    let url = format!("redis://127.0.0.1:{}", source.plain_port(0));
    let (verify, replace) = (format!("{url} --verify"), format!("{} --replace", source.url(0)));

    import(&target, &format!("{url}/5 --dry-run"), 0, "DEADLETTER key is in another slot").await;
    import(&target, &format!("{url} --scan"), 0, "DUMP omits retention, timers").await;
    import(&target, &verify, 1, "different: q in database 5").await;
    import(&target, &replace, 0, "Imported 2 keys").await;
    script(&mut new, "GET k => v\nSELECT 5 => OK").await;
    for command in ["XINFO STREAM q FULL", "XINFO POLICY q g", "XSCHEDULE LEN q"] {
        let expected = ask(&mut old, command).await;
        assert!(!expected.starts_with('-'), "{command}: {expected}");
        assert_eq!(ask(&mut new, command).await, expected, "{command}");
    }
    for (change, aspect) in [
        ("XSCHEDULE ADD q other IN 3600000 f v => 1", "(value)"),
        ("XGROUP POLICY q g MAXDELIVER 6 => OK", "(groups)"),
        ("XCLAIM q g c 0 1-1 JUSTID RETRYCOUNT 1 => [1-1]\nXNACK q g FAIL IDS 1 1-1 => 1", "(times)"),
        ("XIDMPRECORD q p 2 1-1 => OK", "(idempotence)"),
    ] {
        import(&target, &verify, 0, "2 identical").await;
        script(&mut old, change).await;
        import(&target, &verify, 1, aspect).await;
        import(&target, &url, 1, "pass --replace").await;
        import(&target, &replace, 0, "Imported 2 keys").await;
    }
    script(&mut old, "ACL SETUSER app on >secret ~* +@all -weir => OK").await;
    import(&target, &replace.replace("//", "//app:secret@"), 0, "DUMP omits retention").await;
}
