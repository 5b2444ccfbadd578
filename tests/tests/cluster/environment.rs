//! File descriptor limits, broken log pipes and file modes.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use weir_harness::certificates::{Authority, Good};
use weir_harness::client::ClusterClient;
use weir_harness::connection::{Connection, show, words};
use weir_harness::ports::{OFFSETS, free_ports};
use weir_harness::process::{Cluster, ClusterOptions, Host, Process, READY_WITHIN, name, weir_binary};
use weir_harness::resources::{admit, require_open_files};
use weir_harness::testing::{ask, ask_until, connect, http_get, metric, plain};

pub(crate) const PATIENCE: Duration = Duration::from_secs(20);

/// Prepares three nodes on `host`. Each is started by the shell script `launcher`, which gets the command as `"$@"`
/// and a scratch path of its own as `$0`.
pub(crate) fn prepare_with(host: &str, launcher: &str, arguments: &str) -> (TempDir, Cluster) {
    admit();
    let dir = tempfile::tempdir().expect("a directory");
    let first = free_ports(3);
    let host = |node: u16| {
        let data = dir.path().join(name(node.into()));
        let through = vec!["sh".into(), "-c".into(), launcher.into(), format!("{}.scratch", data.display())];
        Host { name: host.into(), port: first + node, data, through, variables: Vec::new() }
    };
    let options = ClusterOptions {
        weir: weir_binary().expect("weir"),
        dir: dir.path().to_owned(),
        nodes: 3,
        arguments: words(arguments),
        hosts: (0..3).map(host).collect(),
    };
    (dir, Cluster::prepare(options).expect("a directory"))
}

pub(crate) async fn wait_for_log(log: &Path, text: &str) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let output = std::fs::read_to_string(log).expect("a log");
        if output.contains(text) {
            return;
        }
        assert!(Instant::now() < deadline, "no {text:?} in:\n{output}");
        sleep(Duration::from_millis(20)).await;
    }
}

/// Runs a command on one key of each shard, following redirects.
pub(crate) async fn on_each_shard(cluster: &Cluster, command: &str, expected: &str) {
    let mut client = ClusterClient::new(&cluster.addresses(), PATIENCE);
    for key in ["a", "b", "c"] {
        let reply = client.insist(key, &words(&command.replace("KEY", key)), PATIENCE).await;
        assert_eq!(show(&reply.expect("a reply")), expected);
    }
}

async fn open_idle(port: u16, count: usize) -> Vec<TcpStream> {
    let mut open = Vec::new();
    for _ in 0..count {
        let connected = timeout(PATIENCE, TcpStream::connect(("127.0.0.1", port))).await;
        open.push(connected.expect("the node keeps accepting").expect("a connection"));
    }
    open
}

async fn assert_refused(port: u16) {
    let mut surplus = Connection::open(&format!("127.0.0.1:{port}"), PATIENCE).await.expect("a connection");
    let reply = timeout(PATIENCE, surplus.receive()).await.expect("the surplus gets a reply");
    assert_eq!(show(&reply.expect("a reply")), "-ERR max number of clients reached");
}

/// The paths at and below `path` that have group or other permissions.
fn exposed(path: &Path) -> Vec<PathBuf> {
    let children = std::fs::read_dir(path).into_iter().flatten().flatten();
    let own =
        path.metadata().is_ok_and(|file| file.permissions().mode() & 0o077 != 0).then(|| path.to_owned());
    children.flat_map(|child| exposed(&child.path())).chain(own).collect()
}

mod system {
    use super::*;
    use weir_harness::resources::admit_heavy;

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn idle_connections_on_every_port_leave_room_for_files_peers_and_probes() {
        admit_heavy();
        require_open_files(6000);
        let files = tempfile::tempdir().expect("a directory");
        let pair = Authority::new().sign(files.path(), "node", &["127.0.0.1"], Good::Now);
        let arguments = format!(
            "--plain-port {{plain-port}} --tls-port {{tls-port}} --tls-auth-clients no --tls-cert-file {} --tls-key-file {}",
            pair.cert.display(),
            pair.key.display()
        );
        let (_dir, mut cluster) =
            prepare_with("127.0.0.1", r#"ulimit -n 1024; ulimit -Sn 256; exec "$@""#, &arguments);
        cluster.start_all().await.expect("ready");
        let mut early = plain(&cluster, 0).await;
        assert_eq!(ask(&mut early, "SET a 1").await, "OK");
        let mut idle = Vec::new();
        for offset in OFFSETS {
            idle.extend(open_idle(cluster.port(0) + offset, 1100).await);
        }
        assert_refused(cluster.port(0)).await;
        assert_refused(cluster.plain_port(0)).await;
        assert_eq!(http_get(cluster.port(0) + 20_000, "/healthz").await.1, "ok\n");
        assert_eq!(ask(&mut early, "SAVE").await, "OK");
        let refused = ask(&mut early, "CONFIG SET maxclients 10000").await;
        let fitting: usize = refused.rsplit(' ').next().and_then(|n| n.parse().ok()).expect("a limit");
        assert!((700..1024).contains(&fitting), "{refused}");
        assert_eq!(ask(&mut early, "CONFIG GET maxclients").await, format!("[maxclients, {fitting}]"));
        wait_for_log(&cluster.log(0), "ulimit -n").await;

        // The only possible majority is the crowded node and a peer that has to connect to it again.
        cluster.kill(1).await.expect("killed");
        cluster.kill(2).await.expect("killed");
        cluster.start_node(1).await.expect("ready");
        ask_until(&mut early, "SET a 2", |reply| reply == "OK").await;
        drop(idle);
        ask_until(&mut early, "CLIENT LIST", |list| list.matches("laddr=").count() == 1).await;
        assert_eq!(ask(&mut connect(&cluster, 0).await, "PING").await, "PONG");
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn the_nodes_of_dev_share_the_open_file_limit() {
        require_open_files(6000);
        let dir = tempfile::tempdir().expect("a directory");
        let (port, weir) = (free_ports(3), weir_binary().expect("weir"));
        let line = format!(
            "--nofile=1024 {} dev --port {port} --plain-port 0 --dir {}/data",
            weir.display(),
            dir.path().display()
        );
        let mut dev =
            Process::spawn(Path::new("prlimit"), &words(&line), &dir.path().join("log")).expect("started");
        dev.wait_ready(READY_WITHIN).await.expect("ready");
        let mut early = Connection::open(&format!("127.0.0.1:{port}"), PATIENCE).await.expect("open");
        let mut idle = Vec::new();
        for port in port..port + 3 {
            idle.extend(open_idle(port, 400).await);
            assert_refused(port).await;
        }
        assert_eq!(ask(&mut early, "SAVE").await, "OK");
        let log = std::fs::read_to_string(dir.path().join("log")).expect("the log");
        assert!(!log.contains("lowered maxclients"), "{log}");
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn log_lines_that_cannot_be_written_are_dropped_and_counted() {
        let closed_pipe = r#"rm -f "$0"; mkfifo "$0"; exec "$@" 3<>"$0" 2>"$0" 3<&-"#;
        for launcher in [closed_pipe, r#"exec "$@" 2>/dev/full"#] {
            let (_dir, mut cluster) = prepare_with("127.0.0.1", launcher, "");
            cluster.set_variable(0, "WEIR_UNKNOWN", "causes a message before logging starts");
            cluster.start_all().await.expect("ready");
            on_each_shard(&cluster, "SET KEY 1", "OK").await;
            assert!(metric(&cluster, 0, "weir_log_lines_dropped_total", &[]).await > Some(0.0));
        }
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn a_node_serves_and_stops_while_its_output_pipe_is_full() {
        let launcher =
            r#"mkfifo "$0"; exec 3<>"$0"; dd if=/dev/zero of="$0" oflag=nonblock; exec "$@" >&3 2>&3"#;
        let (_dir, mut cluster) = prepare_with("127.0.0.1", launcher, "");
        for node in 0..3 {
            cluster.spawn(node).expect("started");
        }
        on_each_shard(&cluster, "SET KEY 1", "OK").await;
        cluster.terminate(0).await.expect("a clean exit");
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn signals_from_terminals_and_log_rotation_do_not_end_a_node() {
        let mut cluster = weir_harness::testing::start(3, "").await;
        let pid = cluster.process(0).expect("runs").pid().to_string();
        for signal in ["-HUP", "-PIPE", "-USR1", "-USR2", "-XFSZ"] {
            assert!(Command::new("kill").args([signal, &pid]).status().expect("kill runs").success());
            assert_eq!(ask(&mut connect(&cluster, 0).await, "PING").await, "PONG", "{signal}");
        }
    }

    #[test]
    #[ignore = "system: run by `just test-system`"]
    fn exit_codes_are_right_when_output_cannot_be_written() {
        let closed = || Stdio::from(std::io::pipe().expect("a pipe").1);
        let full = Stdio::from(std::fs::File::options().write(true).open("/dev/full").expect("/dev/full"));
        for (argument, stdout, code) in
            [("config", closed(), 0), ("--help", closed(), 0), ("start", closed(), 1), ("config", full, 1)]
        {
            let status = Command::new(weir_binary().expect("weir"))
                .arg(argument)
                .stdout(stdout)
                .stderr(closed())
                .status();
            assert_eq!(status.expect("it runs").code(), Some(code), "{argument}");
        }
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn new_and_existing_data_is_private() {
        let (_dir, mut cluster) = prepare_with("127.0.0.1", r#"umask 0; exec "$@""#, "");
        cluster.start_all().await.expect("ready");
        on_each_shard(&cluster, "SET KEY 1", "OK").await;
        assert_eq!(ask(&mut connect(&cluster, 0).await, "SAVE").await, "OK");
        assert_eq!(exposed(&cluster.data(0)), Vec::<PathBuf>::new());

        cluster.kill(0).await.expect("killed");
        Command::new("chmod").args(["-R", "go+rX"]).arg(cluster.data(0)).status().expect("chmod runs");
        assert!(exposed(&cluster.data(0)).len() > 4);
        cluster.start_all().await.expect("ready");
        assert_eq!(exposed(&cluster.data(0)), Vec::<PathBuf>::new());
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn everysec_starts_and_recovers_without_proc() {
        let launcher = r#"exec unshare -rm sh -c 'mount -t tmpfs none /proc && exec "$@"' sh "$@""#;
        let (_dir, mut cluster) = prepare_with("127.0.0.1", launcher, "--durability everysec");
        cluster.start_all().await.expect("ready");
        on_each_shard(&cluster, "SET KEY 1", "OK").await;
        for node in 0..3 {
            cluster.kill(node).await.expect("killed");
        }
        cluster.start_all().await.expect("ready");
        on_each_shard(&cluster, "GET KEY", "1").await;
    }
}
