//! Reads on followers, and the roles that cluster clients see with and without replica ports.

use std::collections::{BTreeMap, BTreeSet};
use weir_client::{Client, Options, Tls};
use weir_harness::certificates::{Authority, Good};
use weir_harness::connection::{Connection, show};
use weir_harness::testing::{
    TestCluster, ask, ask_until, ask_value, call, connect, connect_to, http_get, key_led_by, leader_of,
    metric_in, plain, prepare, script, start, wait_for, wait_until,
};
use weir_resp::Value;

async fn follower_reads(cluster: &TestCluster, node: usize) -> f64 {
    let (_, page) = http_get(cluster.port(node) + 20_000, "/metrics").await;
    let lines = page.lines().filter_map(|line| metric_in(line, "weir_follower_reads_total", &[]));
    lines.sum()
}

fn items(value: &Value) -> &[Value] {
    value.array().unwrap_or_else(|| panic!("{value:?}"))
}

#[tokio::test]
async fn after_readonly_a_follower_serves_everything_that_changes_nothing() {
    let cluster = start(3, "").await;
    let key = key_led_by(&cluster, 0).await;
    let (mut leader, mut follower) = (connect(&cluster, 0).await, connect(&cluster, 1).await);
    let library = "#!lua name=lib\nredis.register_function{function_name='length', flags={'no-writes'}, \
                   callback=function(keys) return redis.call('XLEN', keys[1]) end}";
    assert_eq!(call(&mut leader, &["FUNCTION", "LOAD", library]).await, "lib");
    let setup = "SET {KEY}ttl v EX 1000 => OK
        XADD KEY 1-0 f v => 1-0
        XGROUP CREATE KEY g 0 => OK
        XREADGROUP GROUP g c STREAMS KEY > => [[KEY, [[1-0, [f, v]]]]]";
    script(&mut leader, &setup.replace("KEY", &key)).await;
    let length = "return redis.call('XLEN', KEYS[1])";
    let sha = call(&mut leader, &["SCRIPT", "LOAD", length]).await;
    ask_until(&mut follower, &format!("SCRIPT EXISTS {sha}"), |reply| reply == "[1]").await;

    let flagged = format!("#!lua flags=no-writes\n{length}");
    let reads: [&[&str]; 11] = [
        &["XPENDING", &key, "g"],
        &["XINFO", "GROUPS", &key],
        &["XINFO", "STREAM", &key],
        &["XINFO", "STREAM", &key, "NONSENSE"],
        &["XREAD", "STREAMS", &key, "not-an-id"],
        &["EVAL_RO", length, "1", &key],
        &["EVALSHA_RO", &sha, "1", &key],
        &["EVAL", &flagged, "1", &key],
        &["EVAL_RO", "return redis.call('XLEN', ARGV[1])", "0", &key],
        &["FCALL_RO", "length", "1", &key],
        &["FCALL", "length", "1", &key],
    ];
    for read in reads {
        assert!(call(&mut follower, read).await.starts_with("-MOVED "), "{read:?} without READONLY");
    }
    assert_eq!(follower_reads(&cluster, 1).await, 0.0);

    assert_eq!(ask(&mut follower, "READONLY").await, "OK");
    ask_until(&mut follower, &format!("XPENDING {key} g"), |reply| reply.starts_with("[1, ")).await;
    let before = follower_reads(&cluster, 1).await;
    for read in reads {
        let expected = call(&mut leader, read).await;
        assert!(!expected.starts_with("-MOVED "), "{read:?}");
        assert_eq!(call(&mut follower, read).await, expected, "{read:?}");
    }
    assert_eq!(follower_reads(&cluster, 1).await - before, reads.len() as f64);
    let refused = call(&mut follower, &["EVAL_RO", "return redis.call('DEL', KEYS[1])", "1", &key]).await;
    assert!(refused.contains("Write commands are not allowed"), "{refused}");

    // Time advances although nothing is written.
    let number = |reply: &str, at: usize| reply.split(", ").nth(at).and_then(|n| n.parse::<u64>().ok());
    ask_until(&mut follower, &format!("XINFO CONSUMERS {key} g"), |reply| number(reply, 5) > Some(20)).await;
    ask_until(&mut follower, &format!("XPENDING {key} g - + 1"), |reply| number(reply, 2) > Some(20)).await;
    ask_until(&mut follower, &format!("PTTL {{{key}}}ttl"), |reply| {
        number(reply, 0).is_some_and(|ms| ms < 999_980)
    })
    .await;

    let transactions = "MULTI => OK
        XLEN KEY => QUEUED
        EVALSHA_RO DIGEST 1 KEY => QUEUED
        PING => QUEUED
        EXEC => [1, 1, PONG]
        MULTI => OK
        XLEN KEY => QUEUED
        XADD KEY 2-0 f v => MOVED
        EXEC => -EXECABORT Transaction discarded because of previous errors.
        EVALSHA DIGEST 1 KEY => MOVED
        XCLAIM KEY g c not-a-number 1-0 => MOVED
        WATCH KEY => MOVED
        READWRITE => OK
        XPENDING KEY g => MOVED
        MULTI => OK
        XLEN KEY => MOVED";
    let moved = format!("-MOVED ? {}", cluster.address(0));
    script(
        &mut follower,
        &transactions.replace("KEY", &key).replace("DIGEST", &sha).replace("MOVED", &moved),
    )
    .await;
}

#[tokio::test]
async fn libraries_that_assume_one_role_per_address_are_not_offered_a_master_as_a_replica() {
    let cluster = start(3, "").await;
    let most_addresses = async |introduction: &str| {
        let mut connection = connect(&cluster, 0).await;
        assert_eq!(ask(&mut connection, introduction).await, "OK");
        let rows = ask_value(&mut connection, "CLUSTER SLOTS").await;
        items(&rows).iter().map(|row| items(row).len() - 2).max()
    };
    assert_eq!(most_addresses("CLIENT SETINFO LIB-NAME redis-py").await, Some(3));
    assert_eq!(most_addresses("CLIENT SETINFO LIB-NAME node-redis(my-framework)").await, Some(1));
    assert_eq!(most_addresses("CLIENT SETNAME ioredis-cluster(refresher):my-service").await, Some(1));
}

async fn check_keyless_reads(replica: &mut Connection, only_key: &str) {
    let slot = ask(replica, &format!("CLUSTER KEYSLOT {only_key}")).await;
    let reads = format!(
        "DBSIZE => 1
        KEYS * => [{only_key}]
        SCAN 0 => [0, [{only_key}]]
        RANDOMKEY => {only_key}
        CLUSTER COUNTKEYSINSLOT {slot} => 1
        CLUSTER GETKEYSINSLOT {slot} 5 => [{only_key}]"
    );
    script(replica, &reads).await;
}

#[tokio::test]
async fn after_readonly_a_node_that_leads_nothing_lists_the_keys_of_its_replicas() {
    let cluster = start(3, "--shards 1").await;
    let leader = leader_of(&cluster, "k").await;
    assert_eq!(ask(&mut connect(&cluster, leader).await, "SET k v").await, "OK");
    let mut follower = connect(&cluster, (leader + 1) % 3).await;
    script(&mut follower, "DBSIZE => 0\nREADONLY => OK").await;
    ask_until(&mut follower, "GET k", |value| value == "v").await;
    check_keyless_reads(&mut follower, "k").await;
}

/// The ID of every address by port, and the master of every replica.
#[derive(Debug, Default, PartialEq)]
struct Topology {
    ids: BTreeMap<u16, String>,
    masters: BTreeMap<u16, u16>,
}

impl Topology {
    /// Adds a master and its replicas.
    fn add(&mut self, addresses: &[(u16, String)]) {
        self.ids.extend(addresses.iter().cloned());
        for (replica, _) in &addresses[1..] {
            let master = self.masters.entry(*replica).or_insert(addresses[0].0);
            assert_eq!(*master, addresses[0].0, "{replica} has two masters");
        }
    }

    async fn from_slots(connection: &mut Connection) -> Topology {
        let mut topology = Topology::default();
        for row in items(&ask_value(connection, "CLUSTER SLOTS").await) {
            let address =
                |node: &Value| (show(&items(node)[1]).parse().expect("a port"), show(&items(node)[2]));
            topology.add(&items(row)[2..].iter().map(address).collect::<Vec<_>>());
        }
        topology
    }

    async fn from_shards(connection: &mut Connection) -> Topology {
        let mut topology = Topology::default();
        for shard in items(&ask_value(connection, "CLUSTER SHARDS").await) {
            let address =
                |node: &Value| (show(&items(node)[3]).parse().expect("a port"), show(&items(node)[1]));
            topology.add(&items(&items(shard)[3]).iter().map(address).collect::<Vec<_>>());
        }
        topology
    }

    /// Leaves out failed nodes, as SLOTS does.
    async fn from_nodes(connection: &mut Connection, myself: u16) -> Topology {
        let text = ask(connection, "CLUSTER NODES").await;
        let lines: Vec<Vec<&str>> = text.lines().map(|line| line.split(' ').collect()).collect();
        let port =
            |line: &[&str]| line[1].split([':', '@']).nth(1).and_then(|p| p.parse().ok()).expect("a port");
        let mut topology = Topology::default();
        for line in lines.iter().filter(|line| !line[2].contains("fail")) {
            topology.ids.insert(port(line), line[0].to_owned());
            assert_eq!(line[2].contains("myself"), port(line) == myself, "{text}");
            if let Some(master) = lines.iter().find(|master| master[0] == line[3]) {
                topology.masters.insert(port(line), port(master));
            }
        }
        topology
    }
}

/// Waits until all addresses of `nodes` nodes have the same topology in NODES, then checks every other reply against it.
async fn check_roles(cluster: &TestCluster, nodes: usize) -> Topology {
    let ports: Vec<u16> =
        (0..nodes).flat_map(|node| [cluster.port(node), cluster.plain_port(node)]).collect();
    let topology = wait_for("all nodes to agree", async || {
        let mut seen = Vec::new();
        for port in &ports {
            let mut connection = connect_to(*port).await;
            ask(&mut connection, "CLUSTER INFO").await.contains("cluster_state:ok").then_some(())?;
            seen.push(Topology::from_nodes(&mut connection, *port).await);
        }
        let first = seen.pop()?;
        let complete = first.ids.len() == ports.len() && first.masters.len() == nodes;
        (complete && seen.iter().all(|other| *other == first)).then_some(first)
    })
    .await;
    assert_eq!(topology.ids.values().collect::<BTreeSet<_>>().len(), ports.len(), "{topology:?}");
    for port in ports {
        let mut connection = connect_to(port).await;
        assert_eq!(Topology::from_slots(&mut connection).await, topology);
        let mut shards = Topology::from_shards(&mut connection).await;
        shards.ids.retain(|port, _| topology.ids.contains_key(port));
        shards.masters.retain(|port, _| topology.ids.contains_key(port));
        assert_eq!(shards, topology);
        assert_eq!(ask(&mut connection, "CLUSTER MYID").await, topology.ids[&port]);
        let replicas = ask(&mut connection, &format!("CLUSTER REPLICAS {}", topology.ids[&port])).await;
        let (role, info) =
            (ask(&mut connection, "ROLE").await, ask(&mut connection, "INFO replication").await);
        let hello = ask(&mut connection, "HELLO 2").await;
        if let Some(master) = topology.masters.get(&port) {
            assert_eq!(replicas, "-ERR The specified node is not a master");
            assert!(role.starts_with(&format!("[slave, 127.0.0.1, {master}, connected, ")), "{role}");
            assert!(info.contains("role:slave") && info.contains(&format!("master_port:{master}")), "{info}");
            assert!(hello.contains("role, replica"), "{hello}");
            let shard_id = ask(&mut connection, "CLUSTER MYSHARDID").await;
            assert_eq!(shard_id, ask(&mut connect_to(*master).await, "CLUSTER MYSHARDID").await);
            continue;
        }
        assert!(
            role.starts_with("[master, ") && info.contains("role:master") && hello.contains("role, master")
        );
        for (replica, master) in &topology.masters {
            let listed = [
                replicas.contains(&topology.ids[replica]),
                role.contains(&format!("[127.0.0.1, {replica}, ")),
                info.contains(&format!("port={replica},")),
            ];
            assert_eq!(listed, [*master == port; 3], "{replica} on {port}: {replicas}\n{role}\n{info}");
        }
    }
    topology
}

#[tokio::test]
async fn with_replica_ports_every_address_has_one_role_in_all_replies() {
    let mut cluster = start(3, "--replica-port {plain-port}").await;
    let key = key_led_by(&cluster, 0).await;
    let topology = check_roles(&cluster, 3).await;
    assert_eq!(topology.masters.values().collect::<BTreeSet<_>>().len(), 3, "{topology:?}");
    assert_eq!(topology.masters[&cluster.plain_port(1)], cluster.port(0));

    assert_eq!(ask(&mut connect(&cluster, 0).await, &format!("SET {key} v")).await, "OK");
    let mut replica = plain(&cluster, 1).await;
    let moved = format!("-MOVED ? {}", cluster.address(0));
    script(&mut replica, &format!("GET {key} => {moved}\nREADONLY => OK\nSET {key} w => {moved}")).await;
    ask_until(&mut replica, &format!("GET {key}"), |value| value == "v").await;
    assert!(follower_reads(&cluster, 1).await > 0.0);
    // Commands without keys cover the master's shard, and not the one that this node leads.
    let own = key_led_by(&cluster, 1).await;
    assert_eq!(ask(&mut connect(&cluster, 1).await, &format!("SET {own} v")).await, "OK");
    check_keyless_reads(&mut replica, &key).await;
    assert_eq!(ask(&mut replica, "FLUSHALL").await, "-READONLY You can't write against a read only replica.");

    // One of the remaining nodes leads two shards.
    cluster.kill(2).await.expect("killed");
    check_roles(&cluster, 2).await;
}

#[tokio::test]
async fn tls_clients_are_given_the_tls_replica_port() {
    let files = tempfile::tempdir().expect("a directory");
    let authority = Authority::new();
    let ca = authority.write(files.path(), "ca");
    authority.sign(files.path(), "node", &["127.0.0.1"], Good::Now);
    let dir = files.path().display();
    let arguments = format!(
        "--tls-port {{tls-port}} --tls-replica-port {{plain-port}} --tls-auth-clients no \
         --tls-cert-file {dir}/node.crt --tls-key-file {dir}/node.key"
    );
    let mut cluster = prepare(3, &arguments);
    cluster.start_all().await.expect("ready");

    let seed = format!("127.0.0.1:{}", cluster.plain_port(1));
    let client =
        Client::connect_with([seed], Options::default().tls(Tls::trusting(&ca))).await.expect("let in");
    client.xadd("s").field("f", "v").await.expect("added");
    let expected: BTreeSet<_> = (0..3)
        .flat_map(|node| [cluster.tls_port(node), cluster.plain_port(node)])
        .map(|port| format!("127.0.0.1:{port}"))
        .collect();
    wait_until("the TLS ports of both roles", async || BTreeSet::from_iter(client.nodes()) == expected).await;
    let plaintext = Topology::from_slots(&mut connect(&cluster, 0).await).await;
    assert_eq!((plaintext.ids.len(), plaintext.masters.len()), (3, 0), "{plaintext:?}");
}
