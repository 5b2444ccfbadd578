//! Settings as people and platforms write them.

use crate::environment::{PATIENCE, on_each_shard, prepare_with, wait_for_log};
use std::process::Command;
use tokio::net::TcpStream;
use weir_harness::client::{ClusterClient, slot_map};
use weir_harness::connection::{Connection, words};
use weir_harness::ports::free_ports;
use weir_harness::process::{Process, READY_WITHIN, weir_binary};
use weir_harness::testing::{ask, assert_has, connect, http_get, prepare, script, start};

/// Runs `weir` to a successful exit and returns its standard output and standard error.
fn run(arguments: &str) -> (String, String) {
    let output = Command::new(weir_binary().expect("weir")).args(words(arguments)).output().expect("it runs");
    assert!(output.status.success(), "{output:?}");
    (String::from_utf8(output.stdout).expect("text"), String::from_utf8(output.stderr).expect("text"))
}

#[tokio::test]
async fn service_links_and_foreign_variables_are_ignored() {
    let launcher = r#"LATIN1=$(printf 'caf\351') WEIR_MAXMEMORY= WEIR_CONFIG= exec "$@""#;
    let (_dir, mut cluster) = prepare_with("127.0.0.1", launcher, "");
    for service in ["WEIR", "WEIR_ADMIN", "WEIR_PLAIN", "WEIR_TLS", "WEIR_TEST", "WEIR_0"] {
        for (suffix, value) in [
            ("PORT", "tcp://192.0.2.1:7001"),
            ("PORT_7001_TCP", "tcp://192.0.2.1:7001"),
            ("PORT_7001_TCP_PORT", "7001"),
            ("SERVICE_HOST", "192.0.2.1"),
            ("SERVICE_PORT", "7001"),
            ("SERVICE_PORT_CLIENT", "7001"),
            ("NAME", "/app/weir"),
            ("ENV_WEIR_PORT", "7001"),
        ] {
            cluster.set_variable(0, &format!("{service}_{suffix}"), value);
        }
    }
    cluster.start_all().await.expect("ready");
    let output = cluster.process(0).expect("runs").output();
    assert!(!output.contains("WEIR_"), "{output}");
}

#[tokio::test]
async fn units_and_booleans_work_in_files_flags_variables_and_config_set() {
    let mut cluster = prepare(3, "--slowlog-log-slower-than -1 --protected-mode no");
    let file = cluster.dir.path().join("weir.toml");
    std::fs::write(
        &file,
        "\u{feff}timeout = \"5m\"\r\nmaxmemory = \"1 GB\"\r\nlog-json = \"no\"\r\ntls-cluster = no\r\n",
    )
    .expect("written");
    cluster.set_variable(0, "WEIR_CONFIG", &file.display().to_string());
    cluster.set_variable(0, "WEIR_QUEUE_BYTES_MAX", "1GiB");
    cluster.start_all().await.expect("ready");
    let before = "
        CONFIG GET timeout maxmemory => [timeout, 300, maxmemory, 1073741824]
        CONFIG GET queue-bytes-max => [queue-bytes-max, 1073741824]
        CONFIG GET slowlog-log-slower-than => [slowlog-log-slower-than, -1]
        CONFIG GET protected-mode => [protected-mode, no]
        CONFIG SET timeout 1h maxmemory 1.5gb => OK
        CONFIG REWRITE => OK";
    script(&mut connect(&cluster, 0).await, before).await;
    cluster.kill(0).await.expect("killed");
    cluster.start_all().await.expect("ready");
    let after = "CONFIG GET timeout maxmemory => [timeout, 3600, maxmemory, 1610612736]";
    script(&mut connect(&cluster, 0).await, after).await;
}

#[tokio::test]
async fn redis_log_levels_and_typos_keep_logging_on() {
    let mut cluster = prepare(3, "--advertise 0.0.0.0");
    for (node, level) in ["warning", "notice", "inof"].into_iter().enumerate() {
        cluster.set_variable(node, "WEIR_LOG", level);
    }
    cluster.start_all().await.expect("ready");
    wait_for_log(&cluster.log(1), " INFO ").await;
    wait_for_log(&cluster.log(2), " INFO ").await;
    wait_for_log(&cluster.log(2), "unknown log level `inof`").await;
    wait_for_log(&cluster.log(0), " WARN advertise").await;
    assert!(!cluster.process(0).expect("runs").output().contains(" INFO "));
}

#[test]
fn a_redis_conf_keeps_its_password_and_tls_and_warns_about_durability() {
    let text = "\u{feff}requirepass secret\r\nappendfsync everysec\r\ntls-replication yes\r\ntls-cluster no\r\n\
                port 0\r\ntls-port 6379\r\ntcp-keepalive 60\r\nmaxmemory 1 GB\r\nbind 127.0.0.1 192.0.2.1\r\n";
    let utf16 = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let latin1_comment = [text.as_bytes(), b"# caf\xe9\n"].concat();
    for bytes in [text.as_bytes().to_vec(), utf16, latin1_comment] {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, bytes).expect("written");
        let (toml, warnings) = run(&format!("config --redis-conf {}", file.path().display()));
        for line in [
            "requirepass = \"secret\"",
            "tls-cluster = true",
            "port = 6379",
            "tcp-keepalive = 60",
            "maxmemory = 1073741824",
            "bind = \"127.0.0.1 192.0.2.1\"",
        ] {
            assert!(toml.lines().any(|found| found == line), "no {line} in:\n{toml}");
        }
        assert!(warnings.contains("can lose acknowledged writes"), "{warnings}");
    }
}

/// Starts a cluster on `host` and checks that every reply with an address names `expected`, which can be dialed.
async fn assert_clients_are_sent_to(host: &str, arguments: &str, expected: &str) {
    let (_dir, mut cluster) = prepare_with(host, r#"exec "$@""#, arguments);
    cluster.start_all().await.expect("ready");
    let addresses: Vec<String> = (0..3).map(|node| format!("{expected}:{}", cluster.port(node))).collect();
    let slots = slot_map(&addresses).await.expect("CLUSTER SLOTS");
    assert!(slots.iter().all(|(.., leader)| addresses.contains(leader)), "{slots:?}");
    let mut redirects = Vec::new();
    for address in &addresses {
        let mut connection = Connection::open(address, PATIENCE).await.expect("a connection");
        assert!(ask(&mut connection, "CLUSTER NODES").await.contains(&format!(" {address}@")));
        assert!(ask(&mut connection, "CLUSTER SHARDS").await.contains(&format!("endpoint, {expected},")));
        redirects
            .extend(ask(&mut connection, "GET a").await.strip_prefix("-MOVED 15495 ").map(str::to_owned));
    }
    assert!(!redirects.is_empty() && redirects.iter().all(|to| addresses.contains(to)), "{redirects:?}");
    on_each_shard(&cluster, "SET KEY 1", "OK").await;
}

#[tokio::test]
async fn consumer_names_cannot_control_the_terminal() {
    let cluster = start(3, "").await;
    let mut client = ClusterClient::new(&cluster.addresses(), PATIENCE);
    client.insist("s", &words("XGROUP CREATE s g 0 MKSTREAM"), PATIENCE).await.expect("a group");
    let name = "é\x1b[2J\n\u{9b}\u{202e}";
    for name in [name, &"x".repeat(70_000)] {
        client
            .insist("s", &["XGROUP", "CREATECONSUMER", "s", "g", name], PATIENCE)
            .await
            .expect("a consumer");
    }
    let (table, _) = run(&format!("consumers s g --at {}", cluster.address(0)));
    assert!(table.contains(r"é\x1b[2J\n\xc2\x9b\xe2\x80\xae "));
    let (json, _) = run(&format!("consumers s g --json --at {}", cluster.address(0)));
    assert!(!json.contains(['\x1b', '\u{9b}', '\u{202e}']));
    assert_eq!(serde_json::from_str::<serde_json::Value>(&json).expect("JSON")[1]["name"], name);
}

mod system {
    use super::*;

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn ipv4_and_host_name_forms_give_clients_an_address_to_dial() {
        assert_clients_are_sent_to("0.0.0.0", "--bind *", "127.0.0.1").await;
        assert_clients_are_sent_to(
            "localhost",
            "--bind localhost 127.0.0.2 --advertise 127.0.0.2:{port}",
            "127.0.0.2",
        )
        .await;
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn ipv6_forms_give_clients_an_address_to_dial() {
        assert_clients_are_sent_to("[::1]", "", "::1").await;
        assert_clients_are_sent_to("::1", "--bind 0.0.0.0,[::] --advertise 127.0.0.1", "127.0.0.1").await;
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn dev_follows_bind_and_the_admin_port_has_its_own_address() {
        let dir = tempfile::tempdir().expect("a directory");
        let port = free_ports(3);
        let admin = port + weir_harness::ports::TLS_OFFSET;
        let line = format!(
            "dev --port {port} --plain-port 0 --bind 127.0.0.2 --admin-bind 127.0.0.1 --admin-port {admin} --dir {}/data",
            dir.path().display()
        );
        let log = dir.path().join("log");
        let mut dev = Process::spawn(&weir_binary().expect("weir"), &words(&line), &log).expect("started");
        dev.wait_ready(READY_WITHIN).await.expect("ready");
        wait_for_log(&log, &format!("redis-cli -c -h 127.0.0.2 -p {port}")).await;
        wait_for_log(&log, &format!("curl localhost:{admin}/metrics")).await;
        for admin in admin..admin + 3 {
            assert_eq!(http_get(admin, "/healthz").await.1, "ok\n");
            assert!(TcpStream::connect(("127.0.0.2", admin)).await.is_err());
        }
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn tcp_keepalive_sets_the_timer_of_new_client_sockets() {
        let cluster = start(3, "--tcp-keepalive 20m").await;
        let mut first = connect(&cluster, 0).await;
        assert_eq!(ask(&mut first, "CONFIG SET tcp-keepalive 0").await, "OK");
        let mut second = connect(&cluster, 0).await;
        assert_eq!(ask(&mut second, "PING").await, "PONG");
        let filter = format!("-Htno state established sport = :{}", cluster.port(0));
        let deadline = tokio::time::Instant::now() + PATIENCE;
        // A socket shows its retransmission timer until the last reply is acknowledged.
        loop {
            let sockets = Command::new("ss").args(words(&filter)).output().expect("ss runs").stdout;
            let sockets = String::from_utf8_lossy(&sockets);
            if sockets.matches("timer:").count() == 1 && sockets.contains("keepalive,19min") {
                break;
            }
            assert!(tokio::time::Instant::now() < deadline, "{sockets}");
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    }
}

#[tokio::test]
async fn the_encoding_limits_of_redis_can_be_read_and_are_those_in_force() {
    let cluster = start(1, "").await;
    let client = &mut connect(&cluster, 0).await;
    for (name, add, item, compact) in [
        ("hash-max-listpack-entries", "HSET", "f# v", "listpack"),
        ("hash-max-ziplist-entries", "HSET", "f# v", "listpack"),
        ("hash-max-listpack-value", "HSET", "f #", "listpack"),
        ("hash-max-ziplist-value", "HSET", "f #", "listpack"),
        ("set-max-intset-entries", "SADD", "#", "intset"),
        ("set-max-listpack-entries", "SADD", "m#", "listpack"),
        ("set-max-listpack-value", "SADD", "#", "listpack"),
        ("zset-max-listpack-entries", "ZADD", "1 m#", "listpack"),
        ("zset-max-ziplist-entries", "ZADD", "1 m#", "listpack"),
        ("zset-max-listpack-value", "ZADD", "1 #", "listpack"),
        ("zset-max-ziplist-value", "ZADD", "1 #", "listpack"),
    ] {
        let reply = ask(client, &format!("CONFIG GET {name}")).await;
        let limit = reply.strip_prefix(&format!("[{name}, ")).and_then(|rest| rest.strip_suffix(']'));
        let limit: usize = limit.unwrap_or_else(|| panic!("{name}: {reply}")).parse().expect("a number");
        for size in [limit, limit + 1] {
            let items = match name.ends_with("value") {
                true => item.replace('#', &"x".repeat(size)),
                false => Vec::from_iter((0..size).map(|n| item.replace('#', &n.to_string()))).join(" "),
            };
            ask(client, &format!("{add} {name} {items}")).await;
            let encoding = ask(client, &format!("OBJECT ENCODING {name}")).await;
            assert_eq!(encoding == compact, size == limit, "{name}: {encoding} at {size}");
        }
        assert_eq!(ask(client, &format!("CONFIG SET {name} {limit}")).await, "OK");
        assert_has(&ask(client, &format!("CONFIG SET {name} 1")).await, "default limits of Redis");
    }
    assert_has(&ask(client, "CONFIG GET *max-*-entries* maxmemory").await, "hash-max-listpack-entries, 512");
    let twice = "CONFIG SET list-max-ziplist-size -2 list-max-listpack-size -2";
    assert_has(&ask(client, twice).await, "duplicate parameter");
    script(
        client,
        "CONFIG GET hll-sparse-max-bytes => [hll-sparse-max-bytes, 3000]
         CONFIG GET slave-read-only => [slave-read-only, yes]
         CONFIG GET cluster-require-full-coverage => [cluster-require-full-coverage, no]
         CONFIG GET tls-replication => [tls-replication, no]
         CONFIG SET tls-replication no stop-writes-on-bgsave-error no appendfsync always => OK",
    )
    .await;
}

#[tokio::test]
async fn an_empty_node_reports_no_zero_that_monitors_divide_by() {
    let cluster = start(1, "").await;
    let client = &mut connect(&cluster, 0).await;
    assert_eq!(ask(client, "CONFIG RESETSTAT").await, "OK");
    let info = ask(client, "INFO").await;
    let field = |name: &str| -> f64 {
        let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok());
        value.unwrap_or_else(|| panic!("no {name} in {info}"))
    };
    for name in
        ["used_memory", "used_memory_rss", "used_memory_peak", "mem_fragmentation_ratio", "maxclients", "hz"]
    {
        assert!(field(name) > 0.0, "{name} in {info}");
    }
    assert_eq!((field("used_memory_dataset"), field("used_memory_startup")), (0.0, field("used_memory")));
    assert_has(&ask(client, "MEMORY STATS").await, &format!("total.allocated, {},", field("used_memory")));
}
