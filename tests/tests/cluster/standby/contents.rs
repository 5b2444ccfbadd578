//! A standby equals a state that its primary had, or says that it does not.

use super::*;
use weir_harness::proxy::{Filter, serve_filtered};

const SMALL_BATCHES: &str = "--batch-bytes-max 4096";

/// Writes `count` keys with values of 1,000 times `letter`.
async fn fill(cluster: &Cluster, database: u8, count: usize, letter: &str) {
    let mut connection = plain(cluster, 0).await;
    script(&mut connection, &format!("SELECT {database} => OK")).await;
    let program = "for i = 1, ARGV[1] do redis.call('SET', 'k' .. i, string.rep(ARGV[2], 1000)) end";
    assert_eq!(call(&mut connection, &["EVAL", program, "0", &count.to_string(), letter]).await, "nil");
}

#[tokio::test]
async fn a_forced_promotion_in_the_middle_of_a_round_keeps_no_half_of_a_command() {
    let (Pair { mut east, west }, link) = Pair::with_shards([1, 1], SMALL_BATCHES).await.link().await;
    let mut primary = plain(&east, 0).await;
    script(&mut primary, "RPUSH {b}ready job => 1").await;
    fill(&east, 1, 500, "a").await;
    fill(&east, 2, 500, "b").await;
    caught_up(&west).await;

    link.set_cut(true);
    script(&mut primary, "LMOVE {b}ready {a}active LEFT RIGHT => job\n SWAPDB 1 2 => OK").await;
    // Its slot lies between those of the two lists, and database 1 follows them.
    script(&mut primary, "SETRANGE {c}filler 199999 x => 200000").await;
    link.deliver_only(900_000).await;
    east.kill(0).await.unwrap();
    west.operate(0, "standby promote --force").await.unwrap();
    let before = "LLEN {b}ready => 1\n LLEN {a}active => 0\n SELECT 1 => OK\n GETRANGE k1 0 0 => a\n SELECT 2 => OK\n \
                  GETRANGE k1 0 0 => b";
    script(&mut plain(&west, 0).await, before).await;

    link.set_cut(false);
    east.start_node(0).await.unwrap();
    let export = format!("export {}/lost.rdb --unreplicated", east.dir.path().display());
    let output = run_weir(&east, 0, &export, 0).await.stdout;
    assert!(output.contains("1,002") && !output.contains("carries all data"), "{output}");
}

#[tokio::test]
async fn a_standby_with_more_shards_needs_consent_and_says_what_it_cannot_keep_together() {
    let Pair { mut east, mut west } = Pair::with_shards([1, 3], "").await;
    let follow = format!("standby start {}", east.url(0));
    assert_has(&refusal(&west, &follow).await, "--accept-crossslot-errors");
    assert_eq!(status(&west).await["role"], "detached");
    run_weir(&west, 0, &format!("{follow} --accept-crossslot-errors"), 0).await;
    run_weir(&west, 0, &follow, 0).await;
    const NOTE: &str = "spread over several shards of the standby";
    for (cluster, command) in [(&east, "standby status"), (&west, "standby status"), (&west, "status")] {
        assert_has(&run_weir(cluster, 0, command, 0).await.stdout, NOTE);
    }
    east.kill(0).await.unwrap();
    west.kill(0).await.unwrap();
    west.start_node(0).await.unwrap();
    assert_has(&refusal(&west, "standby promote --force").await, NOTE);
}

#[tokio::test]
async fn yes_starts_a_standby_with_more_shards_and_warns() {
    let Pair { east, west } = &Pair::with_shards([1, 3], "").await;
    let follow = format!("standby start {} --yes", east.url(0));
    assert_has(&run_weir(west, 0, &follow, 0).await.stderr, "CROSSSLOT");
    assert_eq!(status(west).await["role"], "standby");
}

#[tokio::test]
async fn a_swap_of_databases_with_equal_versions_reaches_a_standby_that_was_stopped() {
    let Pair { east, mut west } = Pair::with_shards([3, 3], "").await;
    fill(&east, 1, 100, "a").await;
    fill(&east, 2, 100, "b").await;
    east.operate(0, "rebalance --shards 1").await.unwrap();
    run_weir(&west, 0, &format!("standby start {} --accept-crossslot-errors", east.url(0)), 0).await;
    west.terminate(0).await.unwrap();
    script(&mut plain(&east, 0).await, "SWAPDB 1 2 => OK").await;
    west.start_node(0).await.unwrap();
    run_weir(&west, 0, "standby promote", 0).await;
    let swapped = "SELECT 1 => OK\n GETRANGE k1 0 0 => b\n SELECT 2 => OK\n GETRANGE k100 0 0 => a";
    script(&mut plain(&west, 0).await, swapped).await;
}

/// Starts the primary from an older copy of its data, writes three keys there, and waits until both clusters report it.
async fn roll_back(Pair { mut east, mut west }: Pair) -> Pair {
    script(&mut plain(&east, 0).await, "SET k old => OK").await;
    caught_up(&west).await;
    east.pause(0).unwrap();
    let copy = east.copy_data(0).unwrap();
    east.resume(0).unwrap();
    script(&mut plain(&east, 0).await, "SET k new => OK\n SET {k}added new => OK").await;
    caught_up(&west).await;
    west.kill(0).await.unwrap();
    east.kill(0).await.unwrap();
    east.restore_data(0, &copy).unwrap();
    // Without its standby, it would wait at start-up.
    west.start_node(0).await.unwrap();
    east.start_node(0).await.unwrap();
    script(&mut plain(&east, 0).await, "SET k other => OK\n SET {k}1 x => OK\n SET {k}2 x => OK").await;

    for cluster in [&west, &east] {
        wait_until("the loss is reported", async || status(cluster).await["primary_rolled_back"] == true)
            .await;
        assert_has(&run_weir(cluster, 0, "standby status", 1).await.stdout, "has lost writes");
    }
    Pair { east, west }
}

#[tokio::test]
async fn a_restarted_standby_remembers_that_its_primary_has_lost_writes() {
    let Pair { mut east, mut west } = Box::pin(roll_back(Pair::start("").await)).await;
    east.kill(0).await.unwrap();
    west.kill(0).await.unwrap();
    west.start_node(0).await.unwrap();
    wait_until("the loss is reported", async || status(&west).await["primary_rolled_back"] == true).await;
    assert_has(&run_weir(&west, 0, "standby status", 1).await.stdout, "has lost writes");

    // The old primary's later writes have versions that the standby has already seen.
    west.operate(0, "standby promote --force").await.unwrap();
    east.start_node(0).await.unwrap();
    wait_for_role(&east, "replaced").await;
    let path = east.dir.path().join("lost.rdb");
    run_weir(&east, 0, &format!("export {} --unreplicated", path.display()), 0).await;
    assert_has(&String::from_utf8_lossy(&std::fs::read(path).unwrap()), "other");
}

#[tokio::test]
async fn a_standby_keeps_what_a_primary_has_lost_until_the_operator_gives_it_up() {
    let Pair { east, west } = Box::pin(roll_back(Pair::start("").await)).await;
    let follow = format!("standby start {}", east.url(0));
    assert_has(&refusal(&west, &follow).await, "--yes");
    assert_has(&refusal(&west, "standby promote").await, "has lost writes");
    script(&mut plain(&west, 0).await, "MGET k {k}added => [new, new]").await;
    west.operate(0, &follow).await.unwrap();
    script(&mut plain(&west, 0).await, "MGET k {k}added {k}2 => [other, nil, x]").await;
    wait_until("the report ends", async || status(&west).await["primary_rolled_back"] != true).await;
    run_weir(&west, 0, "standby verify", 0).await;
}

#[tokio::test]
async fn the_reported_moment_covers_functions_and_users() {
    let Pair { east, west } = &Pair::start("").await;
    let (mut primary, mut standby) = (plain(east, 0).await, plain(west, 0).await);
    for name in ["a", "b", "c"] {
        let library = format!("#!lua name={name}\nredis.register_function('{name}', function() end)");
        assert_eq!(call(&mut primary, &["FUNCTION", "LOAD", &library]).await, name);
        script(&mut primary, &format!("ACL SETUSER {name} => OK")).await;
        caught_up(west).await;
        assert_has(&ask(&mut standby, &format!("FUNCTION LIST LIBRARYNAME {name}")).await, "LUA");
        assert_has(&ask(&mut standby, &format!("ACL GETUSER {name}")).await, "flags");
    }
}

/// Each kind of state, in a slot of its own. `WRONG`, 1234.5 and 4000000000000 are changed on the link.
const KINDS: &[&str] = &[
    "SET @ WRONG",
    "SET @WRONG value",
    "SETRANGE @ 20001 WRONG",
    "SET @ value PXAT 4000000000000",
    "HSET @ field WRONG",
    "HSET @ a 1; HPEXPIREAT @ 4000000000000 FIELDS 1 a",
    "SADD @ WRONG",
    "ZADD @ 1 WRONG",
    "ZADD @ 1234.5 member",
    "RPUSH @ a WRONG",
    "XADD @ 1-1 f WRONG",
    "XADD @ 1-1 f v; XSETID @ 4000000000000-0",
    "XGROUP CREATE @ WRONG 0 MKSTREAM",
    "XGROUP CREATE @ g 4000000000000-0 MKSTREAM",
    "XGROUP CREATE @ g 0 MKSTREAM; XGROUP CREATECONSUMER @ g WRONG",
    "XADD @ 1-1 f v; XGROUP CREATE @ g 0; XCLAIM @ g c 0 1-1 FORCE RETRYCOUNT 4000000000000",
    "XADD @ 1-1 f v; XCFGSET @ IDMP-DURATION 7200; XADD @ IDMP p WRONG * f v",
    "XADD @ 1-1 f v; XCFGSET @ RETAIN-MAXLEN 4000000000000",
    "XGROUP CREATE @ g 0 MKSTREAM; XGROUP POLICY @ g MAXDELIVER 3 DEADLETTER @WRONG",
    "XGROUP CREATE @ g 0 MKSTREAM; XGROUP POLICY @ g ACKWAIT 2h KEYFIELD k; XGROUP PAUSE @ g KEY WRONG",
    "XSCHEDULE ADD @ t IN 2h f WRONG",
    "XSCHEDULE ADD @ t AT 4000000000000 f v",
    "XSCHEDULE ADD @ WRONG EVERY 2h f v",
];

/// Passes the primary's replies on, with one wrong byte in each marked value while `is_armed`.
#[derive(Clone)]
struct Corrupt {
    is_armed: Arc<AtomicBool>,
    /// An incomplete line or bulk string waits here, because a mark may span two chunks.
    pending: Vec<u8>,
}

impl Filter for Corrupt {
    async fn reply(&mut self, chunk: Vec<u8>) -> Option<Vec<u8>> {
        // 4000000000000 as a varint.
        let number: &[u8] = &[0x80, 0x80, 0xd1, 0x94, 0xb5, 0x74];
        let marks = [b"WRONG".to_vec(), number.to_vec(), 1234.5f64.to_le_bytes().to_vec()];
        self.pending.extend(chunk);
        let mut complete = Vec::new();
        while let Some(newline) = self.pending.iter().position(|&byte| byte == b'\n') {
            let start = newline + 1;
            let line = std::str::from_utf8(&self.pending[..start]).unwrap();
            let length =
                line.strip_prefix('$').map_or(0, |length| length.trim().parse::<usize>().unwrap() + 2);
            let Some(body) = self.pending.get_mut(start..start + length) else { break };
            for mark in marks.iter().filter(|_| self.is_armed.load(Relaxed)) {
                while let Some(at) = body.windows(mark.len()).position(|window| window == mark) {
                    body[at] ^= 1;
                }
            }
            complete.extend(self.pending.drain(..start + length));
        }
        Some(complete)
    }
}

/// A pair whose first copy has one wrong byte in each of [`KINDS`], in a function, and in database 3.
async fn corrupted_pair(arguments: &str) -> (Pair, JoinSet<()>, Vec<String>) {
    let pair = Pair::unpaired(arguments).await;
    let mut primary = plain(&pair.east, 0).await;
    let mut expected = vec!["database 3".to_owned(), "users and functions".to_owned()];
    for (number, kind) in KINDS.iter().enumerate() {
        let tag = format!("{{{number}}}");
        for command in kind.replace('@', &tag).split("; ") {
            assert!(!ask(&mut primary, command).await.starts_with('-'), "{command}");
        }
        expected.push(format!("slot {}", weir_client::key_slot(&tag)));
    }
    let library = "#!lua name=lib\nredis.register_function('f', function() return 'WRONG' end)";
    assert_eq!(call(&mut primary, &["FUNCTION", "LOAD", library]).await, "lib");
    script(&mut primary, "SET intact value => OK\n SELECT 3 => OK\n SET k WRONG => OK").await;

    let (listener, is_armed) =
        (TcpListener::bind("127.0.0.1:0").await.unwrap(), Arc::new(AtomicBool::new(true)));
    let (address, mut proxy) = (listener.local_addr().unwrap(), JoinSet::new());
    let filter = Corrupt { is_armed: is_armed.clone(), pending: Vec::new() };
    proxy.spawn(serve_filtered(listener, pair.east.address(0).parse().unwrap(), filter));
    let follow =
        format!("standby start redis://{address} --advertise {} --no-discovery", pair.west.address(0));
    run_weir(&pair.west, 0, &follow, 0).await;
    is_armed.store(false, Relaxed);
    expected.sort();
    (pair, proxy, expected)
}

#[tokio::test]
async fn verify_finds_one_wrong_byte_in_each_kind_of_state_and_the_standby_repairs_it() {
    let (Pair { east, west }, _proxy, expected) = &corrupted_pair("").await;
    script(&mut plain(west, 0).await, "GET {0} => VRONG").await;
    let found = run_weir(east, 0, "standby verify --json", 1).await.json().unwrap();
    assert_eq!(found["differences"], serde_json::json!(expected));
    let count = metric(west, 0, "weir_standby_differences_total", &[]).await;
    assert_eq!(count, Some(expected.len() as f64));

    assert_has(&run_weir(west, 0, "standby verify", 0).await.stdout, "equals its primary");
    run_weir(west, 0, "standby promote", 0).await;
    script(&mut plain(west, 0).await, "GET {0} => WRONG\n FCALL f 0 => WRONG").await;
}

#[tokio::test]
async fn the_background_verification_repairs_a_standby() {
    let (Pair { west, .. }, _proxy, _) = &corrupted_pair("--checksum-interval-ms 1000").await;
    script_eventually(&mut plain(west, 0).await, "GET {0} => WRONG").await;
    wait_until("all slots are verified", async || status(west).await["verified_ms"].is_u64()).await;
    assert!(metric(west, 0, "weir_standby_differences_total", &[]).await > Some(0.0));
}
