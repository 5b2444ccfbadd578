//! The memory and disk that replication needs.

use super::*;
use crate::space::{Mount, random_text};
use weir_harness::connection::Connection;

const MIB: u64 = 1 << 20;

/// Writes 12 MiB in 48 keys.
async fn overwrite(primary: &mut Connection, letter: &str) {
    let program = "redis.call('SET', KEYS[1], string.rep(ARGV[1], 262144))";
    for key in 0..48 {
        assert_eq!(call(primary, &["EVAL", program, "1", &format!("k{key}"), letter]).await, "nil");
    }
}

async fn memory(cluster: &Cluster, field: &str) -> u64 {
    let info = ask(&mut connect(cluster, 0).await, "INFO memory").await;
    info.lines().find_map(|line| line.strip_prefix(&format!("{field}:"))).unwrap().trim().parse().unwrap()
}

#[tokio::test]
async fn old_values_count_as_used_memory_and_a_primary_gives_them_up_at_its_limit() {
    let (Pair { east, west }, link) =
        &Pair::with_shards([1, 1], "--batch-bytes-max 65536").await.link().await;
    let mut primary = plain(east, 0).await;
    overwrite(&mut primary, "a").await;
    caught_up(west).await;
    let (alone, retained) =
        (memory(east, "used_memory").await, async || memory(east, "used_memory_standby").await);

    link.set_cut(true);
    overwrite(&mut primary, "b").await;
    wait_until("the primary counts its clone", async || retained().await >= 12 * MIB).await;
    assert!(memory(east, "used_memory").await >= alone + 12 * MIB);
    script(&mut primary, "CONFIG SET maxmemory 16mb => OK\n SET small v => OK").await;
    wait_until("the primary drops its clone", async || retained().await == 0).await;

    link.deliver_only(8 * MIB).await;
    wait_until("the standby counts both copies", async || {
        memory(west, "used_memory").await > alone + 6 * MIB
    })
    .await;
    script(&mut plain(west, 0).await, "CONFIG SET maxmemory 16mb => OK\n GETRANGE k0 0 0 => a").await;
    link.set_cut(false);
    script_eventually(&mut plain(west, 0).await, "GETRANGE k0 0 0 => b").await;
    assert_eq!(memory(west, "used_memory_standby").await, 0);
}

#[tokio::test]
async fn small_changes_of_a_string_above_the_primary_s_bound_keep_arriving() {
    let Pair { east, west } = &Pair::with_shards([1, 1], "--maxmemory 16mb").await;
    let mut primary = plain(east, 0).await;
    script(&mut primary, "SETRANGE bits 11999999 x => 12000000").await;
    run_weir(west, 0, &format!("standby start {}", east.url(0)), 0).await;
    for bit in 0..3 {
        script(&mut primary, &format!("SETBIT bits {bit} 1 => 0")).await;
        script_eventually(&mut plain(west, 0).await, &format!("GETBIT bits {bit} => 1")).await;
        caught_up(west).await;
    }
    assert_eq!(status(west).await["error"], Json::Null);
}

#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn a_standby_with_a_full_disk_goes_on_once_the_primary_has_deleted_its_data() {
    let arguments = format!("{PLAIN} --shards 1 --wal-segment-bytes 1048576");
    let (east, mut west) = (start(1, &arguments).await, prepare(1, &arguments));
    let _volume = Mount::new(west.data(0), 24 << 20);
    west.start_all().await.unwrap();
    run_weir(&west, 0, &format!("standby start {}", east.url(0)), 0).await;
    let (mut primary, value) = (plain(&east, 0).await, random_text(64 << 10));
    for (count, waits) in [(60, true), (600, false)] {
        for _ in 0..count {
            ask(&mut primary, &format!("XADD {{a}}backlog * f {value}")).await;
        }
        if waits {
            caught_up(&west).await;
        }
    }
    wait_until("the disk is full", async || status(&west).await["error"].to_string().contains("full disk"))
        .await;

    // The new key's slot comes before the deleted one's.
    script(&mut primary, "DEL {a}backlog => 1\n SET {b}new v => OK").await;
    script_eventually(&mut plain(&west, 0).await, "GET {b}new => v\n EXISTS {a}backlog => 0").await;
    script(&mut primary, &format!("SET later {value} => OK")).await;
    script_eventually(&mut plain(&west, 0).await, "STRLEN later => 65536").await;
}
