//! Imports from real servers that the tests start.

mod disruptions;

use super::{check, import};
use crate::rdb::system::from_conda;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::TempDir;
use weir_harness::certificates::{Authority, Good};
use weir_harness::connection::{Connection, show, words};
use weir_harness::operator::{Output, Running};
use weir_harness::ports::free_ports;
use weir_harness::process::{Cluster, Process, Signal};
use weir_harness::testing::{
    PATIENCE, PLAIN, ask, connect_to, leader_of, plain, script, start, wait_for, wait_until,
};
use weir_resp::Value;

/// Commands that Redis rewrites for its replicas. Those after a `?` are missing from some versions.
const WRITES: &str = "
    XADD s MAXLEN ~ 150 LIMIT 200 * f v
    XREADGROUP GROUP g alice COUNT 3 STREAMS s >
    XREADGROUP GROUP quiet bob COUNT 2 NOACK STREAMS s >
    XAUTOCLAIM s g carol 0 0 COUNT 1
    XADD fresh * f v
    XGROUP CREATE fresh g 0
    XREADGROUP GROUP g dave STREAMS fresh >
    XADD fresh * f v
    XREADGROUP GROUP g dave STREAMS fresh >
    SET relative v EX 5000
    GETEX text PX 5000000
    INCRBYFLOAT float 0.1
    SADD {t}set a b c d e f
    SPOP {t}set
    SPOP {t}set 2
    SMOVE other-set moved x
    SUNIONSTORE {t}copy {t}set
    RPUSH {t}list 1 2 3
    BLMOVE {t}list {t}done LEFT RIGHT 0
    ZADD z 1 a 2 b
    BZPOPMIN z 0
    MSET a 1 b 2 c 3 d 4
    UNLINK a b missing
    EVAL redis.call('INCR','one');return(redis.call('SET','two',redis.call('TIME')[2])) 0
    PUBLISH channel message
    HSET h f 1 g 2 e 3
    HINCRBYFLOAT h f 0.5
    ? HEXPIRE h 5000 FIELDS 1 f
    ? HGETEX h EX 5000 FIELDS 1 g
    ? HSETEX h EX 5000 FIELDS 1 new v
    ? HPEXPIREAT h 1 FIELDS 1 e
    ? MSETEX 2 c 5 e 6 EX 5000
    ? XADD once IDMP producer 1 * f v
    ? XADD once IDMPAUTO producer * f w
    ? XADD once IDMP producer 1 * f v
    ? XADD once IDMPAUTO producer MAXLEN 0 * f w
    ? XREADGROUP GROUP g erin COUNT 1 CLAIM 0 STREAMS fresh >
    ? XTRIM s MAXLEN = 190 ACKED";

struct Redis {
    port: u16,
    connection: Connection,
    process: Process,
    directory: TempDir,
}

impl Redis {
    async fn start(program: &Path, settings: &str) -> Redis {
        Redis::start_in(tempfile::tempdir().expect("a directory"), free_ports(1), program, settings).await
    }

    /// Kills the server, and starts it again with the data that it last saved.
    async fn restart(self, program: &Path) -> Redis {
        drop(self.process);
        let address = format!("127.0.0.1:{}", self.port);
        wait_for("Redis has exited", async || Connection::open(&address, PATIENCE).await.err()).await;
        Redis::start_in(self.directory, self.port, program, "").await
    }

    async fn start_in(directory: TempDir, port: u16, program: &Path, settings: &str) -> Redis {
        let dir = directory.path().display();
        let arguments =
            format!("--bind 127.0.0.1 --port {port} --dir {dir} --repl-diskless-sync-delay 0 {settings}");
        let process =
            Process::spawn(program, &words(&arguments), &directory.path().join("log")).expect("it starts");
        let address = format!("127.0.0.1:{port}");
        let connection =
            wait_for("Redis listens", async || Connection::open(&address, PATIENCE).await.ok()).await;
        Redis { port, connection, process, directory }
    }

    fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port)
    }

    async fn call(&mut self, command: &[&str]) -> String {
        show(&self.connection.call(command, PATIENCE).await.expect("a reply"))
    }

    async fn run(&mut self, lines: &str) {
        for line in lines.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let reply = ask(&mut self.connection, line.trim_start_matches('?')).await;
            assert!(line.starts_with('?') || !reply.starts_with('-'), "{line}: {reply}");
        }
    }
}

/// `WEIR_TEST_REDIS` names another version to try.
fn system_redis() -> PathBuf {
    std::env::var_os("WEIR_TEST_REDIS").unwrap_or_else(|| "redis-server".into()).into()
}

async fn follow(cluster: &Cluster, arguments: &str) -> Running {
    let running = cluster.spawn_weir(0, &format!("import --follow {arguments}")).expect("weir starts");
    wait_until("the import has caught up", async || {
        let progress = running.stderr().expect("its output");
        assert!(!progress.contains("error"), "{progress}");
        progress.contains("Caught up")
    })
    .await;
    running
}

async fn cut_over(running: Running) -> Output {
    running.signal(Signal::Terminate).expect("it is running");
    running.finish().await.expect("its output")
}

async fn follows_every_kind_of_write(program: &Path, settings: &str) {
    let (cluster, mut redis) = tokio::join!(start(3, PLAIN), Redis::start(program, settings));
    redis.call(&["EVAL", "for i = 1, 300 do redis.call('XADD', 's', i, 'f', i) end", "0"]).await;
    redis.run("XGROUP CREATE s g 250\nXGROUP CREATE s quiet 250\nSET text v\nSADD other-set x y").await;
    let running = follow(&cluster, &redis.url()).await;
    redis.run(WRITES).await;
    let library = "#!lua name=library\nredis.register_function('one', function() return 1 end)";
    let has_functions = redis.call(&["FUNCTION", "LOAD", library]).await == "library";
    let Value::Bulk(payload) = redis.connection.call(&["DUMP", "z"], PATIENCE).await.expect("a reply") else {
        panic!("no payload")
    };
    redis
        .connection
        .call(&[b"RESTORE", &b"restored"[..], b"5000000", &payload], PATIENCE)
        .await
        .expect("a reply");
    let output = cut_over(running).await;
    check(&output, 0, "The cluster has all writes");
    assert!(!output.stderr.contains("full sync"), "{output}");

    import(
        &cluster,
        &format!("{} --verify", redis.url()),
        0,
        "0 different, 0 missing, 0 only in the cluster",
    )
    .await;
    let mut weir = plain(&cluster, 0).await;
    for command in ["DBSIZE", "XPENDING s g", "XRANGE s - + COUNT 1", "GET two", "EXISTS restored"] {
        assert_eq!(ask(&mut weir, command).await, ask(&mut redis.connection, command).await, "{command}");
    }
    assert_eq!(ask(&mut weir, "FCALL one 0").await == "1", has_functions);
    if ask(&mut weir, "XLEN once").await == "2" {
        ask(&mut weir, "XADD once IDMP producer 1 * f v").await;
        ask(&mut weir, "XADD once IDMPAUTO producer * f w").await;
        script(&mut weir, "XLEN once => 2").await;
    }
}

#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn follows_the_system_s_redis_after_a_sync_from_disk() {
    follows_every_kind_of_write(&system_redis(), "--repl-diskless-sync no").await;
}

#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn follows_redis_8() {
    follows_every_kind_of_write(&from_conda("redis-server"), "--repl-diskless-sync yes").await;
}

#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn follows_valkey() {
    follows_every_kind_of_write(&from_conda("valkey-server"), "--repl-diskless-sync yes").await;
}

#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn each_write_is_applied_once_through_a_failover_and_a_broken_link() {
    let program = system_redis();
    let (mut cluster, mut redis) = tokio::join!(start(3, PLAIN), Redis::start(&program, ""));
    let running = follow(&cluster, &redis.url()).await;
    let (leader, mut writer) = (leader_of(&cluster, "counter").await, connect_to(redis.port).await);
    let writing = tokio::spawn(async move {
        loop {
            ask(&mut writer, "INCR counter").await;
        }
    });
    script(&mut redis.connection, "SET marker 1 => OK\nWAIT 1 0 => 1\nCLIENT KILL TYPE replica => 1").await;
    cluster.kill(leader).await.expect("it runs");
    script(&mut redis.connection, "INCR counter => ?\nWAIT 1 0 => 1").await;
    writing.abort();
    redis.run("CLIENT KILL TYPE normal").await;
    let output = cut_over(running).await;
    check(&output, 0, "resumed the stream");
    let mut weir = connect_to(cluster.plain_port((leader + 1) % 3)).await;
    assert_eq!(ask(&mut weir, "GET counter").await, ask(&mut redis.connection, "GET counter").await);
}

#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn a_second_follower_is_refused_and_a_slow_writer_is_noticed() {
    let program = system_redis();
    let (cluster, mut redis) = tokio::join!(start(3, PLAIN), Redis::start(&program, ""));
    let running = follow(&cluster, &redis.url()).await;
    import(&cluster, &format!("{} --follow", redis.url()), 1, "another import is following").await;
    redis.run("INCR counter").await;
    let writing = async {
        loop {
            redis.run("INCR forgotten").await;
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
    };
    tokio::select! {
        output = cut_over(running) => check(&output, 0, "clients are still writing"),
        () = writing => {}
    }
    script(&mut plain(&cluster, 0).await, "GET counter => 1").await;
}

#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn a_late_follower_keeps_a_key_whose_ttl_was_extended() {
    let program = system_redis();
    let (cluster, mut redis) = tokio::join!(start(1, PLAIN), Redis::start(&program, ""));
    let running = follow(&cluster, &redis.url()).await;
    let mut weir = plain(&cluster, 0).await;
    script(&mut weir, "SET own v PX 50 => OK").await;
    running.signal(Signal::Stop).expect("it is running");
    redis.run("MULTI\nSET late v PX 50\nPEXPIRE late 5000000\nSET lapsed v PX 100\nEXEC").await;
    wait_until("the deadlines have passed", async || redis.call(&["EXISTS", "lapsed"]).await == "0").await;
    script(&mut weir, "GET own => v").await;
    running.signal(Signal::Continue).expect("it is running");
    check(&cut_over(running).await, 0, "The cluster has all writes");
    script(&mut weir, "GET late => v\nGET lapsed => nil").await;
    wait_until("expiry has resumed", async || ask(&mut weir, "EXISTS own").await == "0").await;
}

#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn a_write_that_cannot_be_carried_stops_the_import() {
    let program = system_redis();
    let (cluster, mut redis) = tokio::join!(start(3, PLAIN), Redis::start(&program, ""));
    let url = format!("{}/0 --replace", redis.url());
    for (writes, cause) in [
        (
            "GEOADD {p}all 1 1 a\nGEOSEARCHSTORE {p}near {p}all FROMMEMBER a BYRADIUS 1 m",
            "`GEOSEARCHSTORE {p}near`: Weir does not have this command",
        ),
        ("SET a 1\nRENAME a b", "different shards"),
        ("SELECT 1\nSET elsewhere v\nSELECT 0", "--skip-unsupported"),
    ] {
        let running = follow(&cluster, &url).await;
        redis.run(writes).await;
        let output = running.finish().await.expect("its output");
        check(&output, 1, cause);
        check(&output, 1, "; the cluster lacks the source's latest writes");
    }
    let running = follow(&cluster, &format!("{url} --skip-unsupported")).await;
    redis.run("SELECT 1\nSET elsewhere w\nSELECT 0\nSET here v").await;
    check(&cut_over(running).await, 0, "Left behind: writes to other databases (1)");
    script(&mut plain(&cluster, 0).await, "MGET here => [v]\nEXISTS elsewhere => 0").await;
}

#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn follows_every_database_into_its_destination() {
    let program = system_redis();
    let (cluster, mut redis) = tokio::join!(start(3, PLAIN), Redis::start(&program, ""));
    redis.run("SET a 0\nSELECT 2\nSET a 2\nXADD s * f v\nXADD s * f w\nXGROUP CREATE s g 0").await;
    // Weir's databases 1 and 4 share a shard, and 2 is in another.
    let url = format!("{} --map-db 0=1", redis.url());
    let running = follow(&cluster, &url).await;
    redis.run("XREADGROUP GROUP g c COUNT 1 STREAMS s >\nSELECT 0\nRENAME a b\nRPUSH x 1 2\nLMOVE x y LEFT LEFT").await;
    redis.run("MULTI\nCOPY b c DB 0\nCOPY b d DB 4\nMOVE y 4\nSELECT 15\nSET a 15\nEXEC").await;
    check(&cut_over(running).await, 0, "The cluster has all writes");
    let expected = "
        DBSIZE => 0
        SELECT 1 => OK
        MGET a b c => [nil, 0, 0]
        SELECT 2 => OK
        GET a => 2
        SELECT 4 => OK
        LRANGE y 0 -1 => [1]
        SELECT 15 => OK
        GET a => 15";
    script(&mut plain(&cluster, 0).await, expected).await;
    for method in ["", "--scan"] {
        import(
            &cluster,
            &format!("{url} --verify {method}"),
            0,
            "8 identical, 0 different, 0 missing, 0 only",
        )
        .await;
    }
    let running = follow(&cluster, &url).await;
    redis.run("SELECT 0\nMOVE b 2").await;
    check(&running.finish().await.expect("its output"), 1, "different shards");
}

#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn a_managed_redis_is_scanned_over_tls() {
    let (directory, authority, port) =
        (tempfile::tempdir().expect("a directory"), Authority::new(), free_ports(1));
    let (ca, pair) = (
        authority.write(directory.path(), "ca"),
        authority.sign(directory.path(), "redis", &["127.0.0.1"], Good::Now),
    );
    let (ca, cert, key) = (ca.display(), pair.cert.display(), pair.key.display());
    let settings =
        format!("--tls-port {port} --tls-cert-file {cert} --tls-key-file {key} --tls-auth-clients no");
    let program = system_redis();
    let (cluster, mut redis) = tokio::join!(start(1, PLAIN), Redis::start(&program, &settings));
    redis.call(&["EVAL", "for i = 1, 3000 do redis.call('SET', 'key:' .. i, i, 'EX', 5000) end", "0"]).await;
    redis.run("ACL SETUSER app on >secret ~* +@all -psync -sync -replconf\nSELECT 3\nSET elsewhere v").await;
    let url = format!("rediss://app:secret@127.0.0.1:{port}");
    let refused = import(&cluster, &url, 1, "--source-tls-ca-cert").await;
    assert!(!refused.to_string().contains("secret"));
    let url = format!("{url} --source-tls-ca-cert {ca}");
    import(&cluster, &url.replace("secret", "wrong"), 1, "rejected the user or password").await;
    import(&cluster, &format!("{url} --database 0 --dry-run"), 0, "in database 3").await;
    script(&mut plain(&cluster, 0).await, "DBSIZE => 0").await;
    import(&cluster, &url, 0, "SCAN and DUMP").await;
    import(&cluster, &format!("{} --verify", redis.url()), 0, "3001 identical").await;
    import(&cluster, &format!("{}/3 --skip-unsupported", redis.url()), 0, "Imported 1 key").await;
}

#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn follows_every_primary_of_a_cluster() {
    let (program, settings) = (system_redis(), "--cluster-enabled yes --cluster-require-full-coverage no");
    let (cluster, mut low, mut high) =
        tokio::join!(start(3, PLAIN), Redis::start(&program, settings), Redis::start(&program, settings));
    for (redis, slots) in [(&mut low, 0..8000), (&mut high, 8000..16384)] {
        redis.run(&slots.fold("CLUSTER ADDSLOTS".to_owned(), |line, slot| format!("{line} {slot}"))).await;
    }
    low.run(&format!("CLUSTER MEET 127.0.0.1 {}", high.port)).await;
    for redis in [&mut low, &mut high] {
        wait_until("the cluster has formed", async || {
            let info = redis.call(&["CLUSTER", "INFO"]).await;
            info.contains("cluster_state:ok") && info.contains("slots_ok:16384")
        })
        .await;
    }
    // The slots of a and b are 15495 and 3300.
    low.run("RPUSH b 1").await;
    high.run("RPUSH a 1").await;
    let running = follow(&cluster, &low.url()).await;
    low.run("RPUSH b 2").await;
    high.run("MULTI\nRPUSH a 3\nLMOVE a {a}2 LEFT LEFT\nEXEC").await;
    check(&cut_over(running).await, 0, "The cluster has all writes");
    script(&mut plain(&cluster, 0).await, "LRANGE b 0 -1 => [1, 2]\nLRANGE a 0 -1 => [3]").await;
    import(&cluster, &format!("{} --verify --scan", high.url()), 0, "3 identical").await;

    let running = follow(&cluster, &low.url()).await;
    high.run("FLUSHALL").await;
    check(&cut_over(running).await, 0, "deleted 2 imported keys");
    script(&mut plain(&cluster, 0).await, "KEYS * => [b]").await;
}
