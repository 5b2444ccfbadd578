//! The bit commands through the server, and their format level.

use crate::upgrade::unpack;
use anyhow::Result;
use weir_harness::testing::{ask, connect, prepare, script};

#[tokio::test]
async fn bit_commands_are_refused_on_every_path_until_level_4_and_survive_a_restart() -> Result<()> {
    let mut cluster = prepare(1, "");
    unpack(2, cluster.dir.path())?;
    cluster.start_node(0).await?;
    let mut client = connect(&cluster, 0).await;
    let refused = |reply: String| {
        assert!(reply.contains("needs format level 4") && reply.contains("weir upgrade finalize"), "{reply}");
    };
    let eval = "EVAL return(redis.call('SETBIT',KEYS[1],1,1)) 1 {b}k";
    for line in ["SETBIT {b}k 7 1", "GETBIT {b}k 7", "BITOP NOT {b}n {b}k", eval] {
        refused(ask(&mut client, line).await);
    }
    script(&mut client, "MULTI => OK\n SET {b}k x => QUEUED").await;
    refused(ask(&mut client, "BITCOUNT {b}k").await);
    assert!(ask(&mut client, "EXEC").await.contains("EXECABORT"));
    script(&mut client, "EXISTS {b}k => 0").await;

    cluster.operate(0, "upgrade finalize").await?;
    assert_eq!(ask(&mut client, eval).await, "0");
    let lines = "SETBIT {b}k 7 1 => 0\n BITFIELD {b}k INCRBY u8 #1 66 GET i4 0 => [66, 4]
        MULTI => OK\n BITOP XOR {b}n {b}k {b}none => QUEUED\n BITCOUNT {b}n => QUEUED\n EXEC => [2, 4]";
    script(&mut client, lines).await;
    cluster.kill(0).await?;
    cluster.start_node(0).await?;
    let mut client = connect(&cluster, 0).await;
    script(&mut client, "GET {b}n => AB\n BITPOS {b}k 1 1 => 9\n BITFIELD_RO {b}k GET u8 8 => [66]").await;

    script(&mut client, "ACL SETUSER reader on nopass %R~* +@bitmap => OK\n AUTH reader x => OK").await;
    script(&mut client, "BITFIELD {b}k GET u8 0 => [65]").await;
    for line in ["BITFIELD {b}k GET u8 0 SET u8 0 1", "BITOP NOT {b}n {b}k"] {
        assert!(ask(&mut client, line).await.contains("NOPERM"), "{line}");
    }
    Ok(())
}
