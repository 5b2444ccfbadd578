//! A real server saves a file, Weir imports and exports it, and the server loads the result. All three must agree.

use super::{FILES, expect};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use weir_harness::connection::{Connection, show};
use weir_harness::ports::free_ports;
use weir_harness::process::Process;
use weir_harness::testing::{PATIENCE, PLAIN, ask, ask_value, plain, script, start, wait_for};
use weir_resp::Value;

const LIBRARY: &str = "#!lua name=library\nredis.register_function('one', function() return 1 end)";

/// What commands return, by key and property.
type View = BTreeMap<String, String>;

#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn the_system_s_redis_gets_its_data_back() {
    round_trip("redis-server".into(), 10).await;
}

#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn redis_8_gets_its_data_back() {
    round_trip(from_conda("redis-server"), 14).await;
}

#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn valkey_9_gets_its_data_back() {
    round_trip(from_conda("valkey-server"), 80).await;
}

/// The versions of the other tests are those that the servers write themselves.
#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn newer_servers_load_every_older_version() {
    let (cluster, directory) = (start(1, PLAIN).await, tempfile::tempdir().expect("a directory"));
    expect(&cluster, &format!("import {FILES}/redis-8.10.rdb --database 0 --skip-unsupported"), 0, &[]).await;
    let original = view(&mut plain(&cluster, 0).await).await;
    let (redis, valkey) = (from_conda("redis-server"), from_conda("valkey-server"));
    for (program, version) in (9..=13).map(|version| (&redis, version)).chain([(&valkey, 11)]) {
        let export = format!("export {}/dump.rdb --yes --rdb-version {version}", directory.path().display());
        expect(&cluster, &export, 0, &[]).await;
        let (_server, mut server) = start_server(program, directory.path()).await;
        let copy = view(&mut server).await;
        for property in
            ["hash:expiring:large value", "stream entries", "stream workers pel-count", "zset:large value"]
        {
            assert_eq!(copy[property], original[property], "{property} in version {version}");
        }
        let active = "stream workers idle active-time";
        assert_eq!(copy[active] == original[active], version >= 11, "version {version}");
        assert_eq!(copy["stream workers weir-released pel-count"], "2");
    }
}

async fn round_trip(program: PathBuf, version: u16) {
    let (cluster, directory) = (start(3, PLAIN).await, tempfile::tempdir().expect("a directory"));
    let (server, mut connection) = start_server(&program, directory.path()).await;
    for setting in ["hash-max-ziplist-entries", "zset-max-ziplist-entries", "set-max-listpack-entries"] {
        ask(&mut connection, &format!("CONFIG SET {setting} 4")).await;
    }
    let data = std::fs::read_to_string(format!("{FILES}/data.lua")).expect("the script");
    // Servers differ in how they encode a string of this length.
    let boundary = "x".repeat(16_378);
    for command in [&["EVAL", &data, "0", "3000"][..], &["XADD", "stream", "*", "f", &boundary], &["SAVE"]] {
        let reply = connection.call(command, PATIENCE).await.expect("a reply");
        assert!(!matches!(reply, Value::Error(_)), "{}: {}", command[0], show(&reply));
    }
    // Redis 6.2 has no functions.
    connection.call(&["FUNCTION", "LOAD", LIBRARY], PATIENCE).await.expect("a reply");
    script(&mut connection, "SELECT 2 => OK\nSET string two => OK\nSELECT 0 => OK\nSAVE => OK").await;
    let original = view(&mut connection).await;
    assert!(original.len() > 80, "{original:?}");
    drop(server);

    let file = directory.path().join("dump.rdb").display().to_string();
    expect(&cluster, &format!("import {file}"), 0, &["Imported 24 keys."]).await;
    assert_includes(&view(&mut plain(&cluster, 0).await).await, &original);
    expect(&cluster, &format!("import {file} --verify"), 0, &["24 identical"]).await;

    expect(&cluster, &format!("export {file} --yes --rdb-version {version}"), 0, &[]).await;
    let (_server, mut connection) = start_server(&program, directory.path()).await;
    let copy = view(&mut connection).await;
    assert_includes(&copy, &original);
    assert_includes(&original, &copy);
    script(&mut connection, "SELECT 2 => OK\nKEYS * => [string]\nGET string => two").await;
}

/// Weir reports the properties of the newest Redis, so it may have more than the reference.
fn assert_includes(view: &View, reference: &View) {
    for (property, value) in reference {
        assert_eq!(view.get(property), Some(value), "{property}");
    }
}

pub(crate) fn from_conda(package: &str) -> PathBuf {
    let install = Path::new(env!("CARGO_MANIFEST_DIR")).join("../ops/conda-install");
    let output = std::process::Command::new(install).arg(package).output().expect("ops/conda-install starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Path::new(String::from_utf8_lossy(&output.stdout).trim()).join(package)
}

/// The server loads `dump.rdb` from `directory`, and checks every listpack in it.
async fn start_server(program: &Path, directory: &Path) -> (Process, Connection) {
    let port = free_ports(1).to_string();
    let dir = directory.to_str().expect("UTF-8");
    let arguments = ["--bind", "127.0.0.1", "--port", &port, "--dir", dir, "--sanitize-dump-payload", "yes"];
    let server =
        Process::spawn(program, &arguments.map(str::to_owned), &directory.join("log")).expect("it starts");
    let connection = wait_for("the server has loaded its file", async || {
        assert!(!server.output().to_lowercase().contains("error"), "{}", server.tail());
        let mut connection = Connection::open(&format!("127.0.0.1:{port}"), PATIENCE).await.ok()?;
        (!ask(&mut connection, "DBSIZE").await.starts_with('-')).then_some(connection)
    });
    let connection = connection.await;
    (server, connection)
}

async fn view(server: &mut Connection) -> View {
    let mut view = View::new();
    for key in items(ask_value(server, "KEYS *").await) {
        let Value::Bulk(key) = key else { panic!("{key:?}") };
        let name = key.escape_ascii().to_string();
        let mut call = async |before: &str, after: &str| {
            let words =
                |text: &str| text.split_whitespace().map(|w| Bytes::from(w.to_owned())).collect::<Vec<_>>();
            server
                .call(&[words(before), vec![key.clone()], words(after)].concat(), PATIENCE)
                .await
                .expect("a reply")
        };
        let kind = show(&call("TYPE", "").await);
        let mut properties = vec![("deadline", call("PEXPIRETIME", "").await)];
        match &*kind {
            "string" => properties.push(("value", call("GET", "").await)),
            "list" => properties.push(("value", call("LRANGE", "0 -1").await)),
            "zset" => properties.push(("value", call("ZRANGE", "0 -1 WITHSCORES").await)),
            "set" => properties.push(("value", sorted(call("SMEMBERS", "").await, 1))),
            "hash" => properties.extend([
                ("value", sorted(call("HGETALL", "").await, 2)),
                ("field deadlines", call("HPEXPIRETIME", "FIELDS 3 f1 f2 f3").await),
            ]),
            _ => flatten(&name, call("XINFO STREAM", "FULL COUNT 0").await, &mut view),
        }
        // Older servers lack some of the commands.
        properties.retain(|(_, reply)| !show(reply).starts_with("-ERR unknown command"));
        view.extend(
            properties.iter().map(|(property, reply)| (format!("{name} {property}"), format!("{reply:?}"))),
        );
        view.insert(format!("{name} type"), kind);
    }
    let result = ask(server, "FCALL one 0").await;
    view.extend((!result.starts_with("-ERR unknown command")).then_some(("function".to_owned(), result)));
    view
}

/// Adds the properties of a stream, group or consumer.
fn flatten(path: &str, info: Value, view: &mut View) {
    for pair in items(info).chunks(2) {
        match &*show(&pair[0]) {
            "radix-tree-keys" | "radix-tree-nodes" => {}
            "groups" | "consumers" => {
                for inner in items(pair[1].clone()) {
                    flatten(&format!("{path} {}", show(&items(inner.clone())[1])), inner, view);
                }
            }
            property => _ = view.insert(format!("{path} {property}"), show(&pair[1])),
        }
    }
}

fn items(value: Value) -> Vec<Value> {
    let Value::Array(items) = value else { panic!("not an array: {}", show(&value)) };
    items
}

fn sorted(value: Value, width: usize) -> Value {
    let mut rows: Vec<_> = items(value).chunks(width).map(<[Value]>::to_vec).collect();
    rows.sort_by_cached_key(|row| show(&row[0]));
    Value::Array(rows.concat())
}
