//! `--dry-run` fails where the real run does.

use super::says;
use crate::dlq::letter;
use crate::listing::write;
use weir_harness::testing::{PLAIN, ask, plain, start};

#[tokio::test]
async fn a_dry_run_reports_the_errors_of_the_real_run_and_changes_nothing() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    write(c, "XGROUP CREATE s g 0 MKSTREAM; XADD s 1 a 1; XREADGROUP GROUP g c STREAMS s >; SET {s}:text x")
        .await;
    write(c, "ACL SETUSER reader on nopass +@read +multi ~*; ACL SETUSER single on nopass +@all -multi ~*")
        .await;
    write(c, &letter("{s}:d", "s", "g", "1-0")).await;
    for (command, cause) in [
        ("policy s g --dead-letter dead", "such as {s}:dead"),
        ("policy s g --dead-letter s", "another stream"),
        ("policy s g --dead-letter {s}:text", "not a stream"),
        ("policy s g --ack-wait 366d", "ACKWAIT must be between"),
        ("group create s new --dead-letter dead", "same slot"),
        ("pause s g --key a", "has no keys"),
        ("publish typo a=1", "does not exist"),
        ("publish {s}:text a=1", "not a stream"),
        ("timers s --cancel typo", "no waiting timer"),
        ("give-back s g --all --ack-wait 366d", "ACKWAIT must be between"),
        ("ack s g 1-0 --user reader", "'xack'"),
        ("dlq purge {s}:d --all --user reader", "'xdel'"),
    ] {
        for flag in ["--dry-run", "--yes"] {
            says(&cluster, &format!("{command} {flag}"), 1, cause).await;
        }
    }
    says(&cluster, "publish s a=1 --dry-run", 0, "nothing was changed").await;
    says(&cluster, "publish s a=1 --dry-run --user single", 0, "needs +multi").await;
    assert_eq!(
        [ask(c, "XLEN s").await, ask(c, "XINFO POLICY s g").await, ask(c, "XGROUP DESTROY s new").await],
        ["1", "nil", "0"]
    );
}
