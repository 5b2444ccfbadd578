//! A standby at format level 7, whose primary uses receipts.

use super::{caught_up, status};
use crate::dlq::take;
use crate::listing::write;
use crate::upgrade::unpack;
use weir_harness::testing::*;

#[tokio::test]
async fn a_standby_at_level_7_follows_without_receipts_but_stops_at_a_held_payload() {
    let (east, mut west) = (start(1, &format!("{PLAIN} --shards 2")).await, prepare(1, PLAIN));
    unpack(7, west.dir.path()).unwrap();
    west.start_node(0).await.unwrap();
    write(&mut plain(&west, 0).await, "FLUSHALL").await;
    // The cluster map may still have the port of the recording.
    let follow = format!("standby start {} --advertise {} --yes", east.url(0), west.url(0));
    run_weir(&west, 0, &follow, 0).await;
    let (primary, standby) = (&mut plain(&east, 0).await, &mut plain(&west, 0).await);

    write(primary, "XGROUP CREATE s g 0 MKSTREAM; XGROUP POLICY s g ACKWAIT 1h; XADD s 1-0 n 1").await;
    let failed = take(primary).await;
    write(primary, &format!("XSETTLE s g FAIL ERROR declined RECEIPTS 1 {failed}")).await;
    let live = take(primary).await;
    script_eventually(standby, "XPENDING s g - + 9 => [[1-0, c, ?, 2]]").await;

    write(primary, "XADD t MAXLEN 0 1-0 n 1; XGROUP CREATE t g $; XGROUP POLICY t g ACKWAIT 1h").await;
    script_eventually(standby, "XPENDING t g - + 9 => []").await;
    write(primary, "XGROUP REPLAY t g 1-0 n again").await;
    wait_until("the standby says why it has stopped", async || {
        status(&west).await.to_string().contains("a replayed dead letter")
    })
    .await;
    script(standby, "XPENDING t g - + 9 => []").await;

    // The receipts arrive too, although their stream has not changed since it was copied.
    west.operate(0, "upgrade finalize").await.unwrap();
    ask_until(standby, "XINFO ENTRY s g 1-0", |entry| entry.contains("declined")).await;
    caught_up(&west).await;
    run_weir(&west, 0, "standby verify", 0).await;
    run_weir(&west, 0, "standby promote", 0).await;
    let promoted = &mut plain(&west, 0).await;
    script(promoted, &format!("XSETTLE s g DONE RECEIPTS 1 {live} => [ok]")).await;
    script(promoted, "XREADGROUP GROUP g c STREAMS t > => [[t, [[1-0, [n, again]]]]]").await;
}
