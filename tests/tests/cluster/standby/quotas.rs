//! A standby at format level 8, whose primary is short of memory.

use super::caught_up;
use crate::dlq::take;
use crate::listing::write;
use crate::upgrade::unpack;
use weir_harness::testing::*;

#[tokio::test]
async fn a_standby_at_level_8_follows_and_verifies_a_group_with_a_quota() {
    let (east, mut west) = (start(1, PLAIN).await, prepare(1, PLAIN));
    unpack(8, west.dir.path()).unwrap();
    west.start_node(0).await.unwrap();
    write(&mut plain(&west, 0).await, "FLUSHALL").await;
    let primary = &mut plain(&east, 0).await;

    // The replayed entry uses up the pool, so the group gets a quota.
    write(primary, "XGROUP CREATE s g 0 MKSTREAM; XGROUP POLICY s g ACKWAIT 1h").await;
    write(primary, "XADD s 2-0 n 2").await;
    write(primary, &format!("XGROUP REPLAY s g 1-0 n {}", "x".repeat(4 << 20))).await;
    write(primary, "CONFIG SET maxmemory 3mb").await;
    let follow =
        format!("standby start {} --advertise {} --accept-crossslot-errors --yes", east.url(0), west.url(0));
    run_weir(&west, 0, &follow, 0).await;
    let standby = &mut plain(&west, 0).await;
    take(primary).await;
    script_eventually(standby, "XPENDING s g - + 9 => [[1-0, c, ?, 1]]").await;
    caught_up(&west).await;
    run_weir(&west, 0, "standby verify", 0).await;

    west.operate(0, "upgrade finalize").await.unwrap();
    write(primary, "XACK s g 1-0").await;
    script_eventually(standby, "XPENDING s g - + 9 => []").await;
    run_weir(&west, 0, "standby verify", 0).await;
}
