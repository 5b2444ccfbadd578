//! Shared by the tests in `tests/`: small clusters in temporary directories and short calls.

use crate::client::{ClusterClient, slot_map};
use crate::connection::{Connection, show, words};
use crate::operator::Output;
use crate::process::{Cluster, ClusterOptions, weir_binary};
use crate::slots::slot_of;
use std::ops::{Deref, DerefMut};
use std::time::Duration;
use tempfile::TempDir;
use weir_resp::Value;

/// Election timeouts for tests that expect a leader to stay. With the defaults, a node that gets no CPU for 270 ms
/// loses its leadership, which happens on a busy machine.
pub const STEADY_TIMEOUTS: [(&str, &str); 2] =
    [("election-timeout-ms-min", "700"), ("election-timeout-ms-max", "1000")];

/// The arguments that open a node's plain port.
pub const PLAIN: &str = "--plain-port {plain-port}";

/// How long to wait for something that must happen.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// A cluster whose data goes with it.
#[derive(Debug)]
pub struct TestCluster {
    cluster: Cluster,
    /// Where its data and logs are.
    pub dir: TempDir,
}

impl Deref for TestCluster {
    type Target = Cluster;
    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl DerefMut for TestCluster {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }
}

/// Reserves ports and directories for `nodes` nodes with [`STEADY_TIMEOUTS`] and these extra arguments. Starts nothing.
///
/// # Panics
/// The directory cannot be created, or the binary cannot be built.
pub fn prepare(nodes: u16, arguments: &str) -> TestCluster {
    let mut cluster = prepare_with_defaults(nodes, arguments);
    // Two workers exercise concurrency. The default on a large machine would add up to hundreds of threads.
    let large = std::thread::available_parallelism().is_ok_and(|cores| cores.get() > 4);
    for (setting, value) in STEADY_TIMEOUTS.into_iter().chain(large.then_some(("worker-threads", "2"))) {
        let variable = format!("WEIR_{}", setting.to_uppercase().replace('-', "_"));
        (0..cluster.len()).for_each(|node| cluster.set_variable(node, &variable, value));
    }
    cluster
}

/// As [`prepare`], with the server's default settings.
///
/// # Panics
/// As [`prepare`].
pub fn prepare_with_defaults(nodes: u16, arguments: &str) -> TestCluster {
    crate::resources::admit();
    let dir = tempfile::Builder::new().prefix("weir-test-").tempdir().expect("a temporary directory");
    let options = ClusterOptions {
        weir: weir_binary().expect("the weir program"),
        dir: dir.path().to_owned(),
        nodes,
        arguments: words(arguments),
        hosts: Vec::new(),
    };
    TestCluster { cluster: Cluster::prepare(options).expect("a directory"), dir }
}

/// As [`prepare`], running and ready.
///
/// # Panics
/// It does not get ready.
pub async fn start(nodes: u16, arguments: &str) -> TestCluster {
    let mut cluster = prepare(nodes, arguments);
    cluster.start_all().await.expect("the cluster gets ready");
    cluster
}

/// As [`start`], with the server's default settings.
///
/// # Panics
/// It does not get ready.
pub async fn start_with_defaults(nodes: u16, arguments: &str) -> TestCluster {
    let mut cluster = prepare_with_defaults(nodes, arguments);
    cluster.start_all().await.expect("the cluster gets ready");
    cluster
}

/// Polls until `check` returns a value. `what` describes the condition.
///
/// # Panics
/// It returns none for 30 s.
pub async fn wait_for<T>(what: &str, mut check: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = tokio::time::Instant::now() + PATIENCE;
    loop {
        if let Some(value) = check().await {
            return value;
        }
        assert!(tokio::time::Instant::now() < deadline, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// As [`wait_for`], until `condition` holds.
pub async fn wait_until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    wait_for(what, async || condition().await.then_some(())).await;
}

/// As [`wait_until`], with its own time limit, which also ends a `condition` that hangs.
pub async fn wait_within(limit: Duration, what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let poll = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    assert!(tokio::time::timeout(limit, poll).await.is_ok(), "timed out waiting until {what}");
}

/// A connection to a node.
///
/// # Panics
/// It is refused.
pub async fn connect(cluster: &Cluster, node: usize) -> Connection {
    Connection::open(&cluster.address(node), Duration::from_secs(5)).await.expect("a connection")
}

/// As [`connect`], to a port on the loopback address.
pub async fn connect_to(port: u16) -> Connection {
    Connection::open(&format!("127.0.0.1:{port}"), PATIENCE).await.expect("a connection")
}

/// As [`connect`], to the node's plain port.
pub async fn plain(cluster: &Cluster, node: usize) -> Connection {
    connect_to(cluster.plain_port(node)).await
}

/// A cluster client whose seeds are all nodes except `node`.
pub fn client_without(cluster: &Cluster, node: usize) -> ClusterClient {
    let others: Vec<String> = (0..cluster.len()).filter(|n| *n != node).map(|n| cluster.address(n)).collect();
    ClusterClient::new(&others, Duration::from_secs(6))
}

/// A reply in one line (see [`show`]) to a command line without spaces in its arguments.
///
/// # Panics
/// No reply within 30 s.
pub async fn ask(connection: &mut Connection, command: &str) -> String {
    show(&ask_value(connection, command).await)
}

/// As [`ask`], as a value.
///
/// # Panics
/// No reply within 30 s.
pub async fn ask_value(connection: &mut Connection, command: &str) -> Value {
    let reply = connection.call(&words(command), PATIENCE).await;
    reply.unwrap_or_else(|error| panic!("{command}: {error}"))
}

/// As [`ask`], for arguments that may contain spaces.
pub async fn call(connection: &mut Connection, command: &[&str]) -> String {
    show(&connection.call(command, PATIENCE).await.expect("a reply"))
}

/// As [`ask`], for a pushed message or the reply to a command that was already sent.
pub async fn receive(connection: &mut Connection) -> String {
    show(&tokio::time::timeout(PATIENCE, connection.receive()).await.expect("in time").expect("a reply"))
}

/// Runs a `weir` subcommand against a node, and asserts its exit code.
pub async fn run_weir(cluster: &Cluster, node: usize, command: &str, code: i32) -> Output {
    let output = cluster.weir(node, command).await.expect("weir starts");
    assert_eq!(output.code, Some(code), "weir {command}: {output}");
    output
}

/// Asserts that `text` contains `part`.
#[track_caller]
pub fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in:\n{text}");
}

/// One field of every object in a JSON array. Panics if `rows` is not an array.
pub fn column(rows: &serde_json::Value, field: &str) -> serde_json::Value {
    rows.as_array().expect("an array").iter().map(|row| row[field].clone()).collect()
}

/// Asks again and again until the reply is as wanted.
///
/// # Panics
/// It is not, for 30 s.
pub async fn ask_until(connection: &mut Connection, command: &str, wanted: impl Fn(&str) -> bool) -> String {
    let deadline = tokio::time::Instant::now() + PATIENCE;
    loop {
        let reply = ask(connection, command).await;
        if wanted(&reply) {
            return reply;
        }
        assert!(tokio::time::Instant::now() < deadline, "{command} still answers {reply}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// One HTTP GET; status line and body.
///
/// # Panics
/// No answer within 5 s.
pub async fn http_get(port: u16, path: &str) -> (String, String) {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let exchange = async {
        let mut stream = tokio::net::TcpStream::connect(("127.0.0.1", port)).await?;
        let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await?;
        std::io::Result::Ok(answer)
    };
    let answer =
        tokio::time::timeout(Duration::from_secs(5), exchange).await.expect("in time").expect("an answer");
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
    (head.lines().next().unwrap_or_default().to_owned(), body.to_owned())
}

/// A key whose slot is led by `node`.
///
/// # Panics
/// It leads nothing.
pub async fn key_led_by(cluster: &Cluster, node: usize) -> String {
    let rows = wait_for("the node leads a shard", async || {
        let rows = slot_map(&cluster.addresses()).await.ok()?;
        rows.iter().any(|(_, _, at)| *at == cluster.address(node)).then_some(rows)
    })
    .await;
    let leads = |key: &String| {
        let slot = slot_of(key.as_bytes());
        rows.iter().any(|(first, last, at)| (*first..=*last).contains(&slot) && *at == cluster.address(node))
    };
    (0..10_000).map(|n| format!("k{n}")).find(leads).expect("each node leads something")
}

/// The node that leads the slot of this key.
///
/// # Panics
/// None does.
pub async fn leader_of(cluster: &Cluster, key: &str) -> usize {
    wait_for("the key has a leader", async || {
        let rows = slot_map(&cluster.addresses()).await.ok()?;
        let slot = slot_of(key.as_bytes());
        let row = rows.iter().find(|(first, last, _)| (*first..=*last).contains(&slot));
        row.and_then(|(_, _, at)| cluster.node_at(at))
    })
    .await
}

/// A number on the page of `/metrics` of a node, by its name and label values (in the order of the page).
///
/// # Panics
/// No page.
pub async fn metric(cluster: &Cluster, node: usize, name: &str, labels: &[&str]) -> Option<f64> {
    let (_, page) = http_get(cluster.port(node) + 20_000, "/metrics").await;
    metric_in(&page, name, labels)
}

/// As [`metric`], from a page.
pub fn metric_in(page: &str, name: &str, labels: &[&str]) -> Option<f64> {
    let fits = |line: &&str| {
        let rest = line.strip_prefix(name);
        rest.is_some_and(|rest| {
            rest.starts_with(['{', ' ']) && labels.iter().all(|v| rest.contains(&format!("=\"{v}\"")))
        })
    };
    page.lines().find(fits)?.rsplit(' ').next()?.parse().ok()
}

/// Plays a script of lines `COMMAND => REPLY`, the reply in the notation of [`show`]; a `?` stands for any number.
///
/// # Panics
/// A reply differs.
pub async fn script(connection: &mut Connection, text: &str) {
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (command, expected) = line.split_once(" => ").unwrap_or_else(|| panic!("no `=>` in {line:?}"));
        let reply = ask(connection, command.trim()).await;
        assert!(
            fits(expected.trim(), &reply),
            "{}\n  expected {}\n  got      {reply}",
            command.trim(),
            expected.trim()
        );
    }
}

/// As [`script`], but repeats each command until its reply is as expected.
///
/// # Panics
/// A reply still differs after 30 s.
pub async fn script_eventually(connection: &mut Connection, text: &str) {
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (command, expected) = line.split_once(" => ").unwrap_or_else(|| panic!("no `=>` in {line:?}"));
        ask_until(connection, command, |reply| fits(expected.trim(), reply)).await;
    }
}

/// Whether a reply is as expected, where each `?` may be any run of digits.
fn fits(expected: &str, reply: &str) -> bool {
    match expected.split_once('?') {
        None => expected == reply,
        Some((before, after)) => reply.strip_prefix(before).is_some_and(|rest| {
            let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
            digits > 0 && fits(after, &rest[digits..])
        }),
    }
}
