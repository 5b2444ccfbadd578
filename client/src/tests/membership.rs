//! Following a cluster whose nodes change.

use crate::testing::{Act, World, say};
use parking_lot::Mutex;
use std::sync::Arc;
use weir_env::time::{Duration, sleep};

/// A scripted node on port 1 whose slot map can change.
struct Node(Arc<Mutex<&'static str>>);

impl Node {
    /// `map` names the replicas of the only shard, leader first. Each is a node ID whose first letter is its host.
    fn start(world: &World, host: &str, map: &'static str) -> Node {
        let map = Arc::new(Mutex::new(map));
        let node = Node(map.clone());
        world.node(&format!("{host}:1"), move |words| match (*map.lock(), words[0].as_str()) {
            ("", _) => Act::Close,
            (_, "HELLO") => say("%0|"),
            (map, "CLUSTER") => {
                let nodes: Vec<_> = map.split(' ').map(|id| format!("*3|+{}|:1|+{id}|", &id[..1])).collect();
                say(format!("*1|*{}|:0|:16383|{}", nodes.len() + 2, nodes.concat()))
            }
            _ => say(":7|"),
        });
        node
    }

    fn list(&self, map: &'static str) {
        *self.0.lock() = map;
    }

    fn stop(&self) {
        self.list("");
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_client_follows_the_cluster_and_closes_connections_to_former_nodes() {
    let world = World::default();
    let a = Node::start(&world, "a", "a");
    let client = world.connect(&["a:1"]).await.unwrap();
    let b = Node::start(&world, "b", "b");
    a.list("b");
    sleep(Duration::from_secs(2)).await;
    a.stop();
    Node::start(&world, "c", "c");
    b.list("c");
    sleep(Duration::from_secs(90)).await;
    assert_eq!(client.nodes(), ["c:1"]);
    // After this, only an open connection keeps b's script alive.
    world.silent("b:1");
    assert_eq!(Arc::strong_count(&b.0), 1, "a connection to b is still open");
    assert_eq!(client.xlen("foo").await, Ok(7));
    assert_eq!(world.log(), ["c:1 XLEN foo"]);
}

#[tokio::test(start_paused = true)]
async fn the_map_of_an_isolated_node_does_not_hide_the_others() {
    let world = World::default();
    let [a, b] = ["a", "b"].map(|host| Node::start(&world, host, "a b"));
    let client = world.connect(&["a:1"]).await.unwrap();
    a.list("a");
    b.stop();
    sleep(Duration::from_secs(35)).await;
    assert_eq!(client.nodes(), ["a:1"]);
    a.stop();
    b.list("b");
    assert_eq!(client.xlen("foo").await, Ok(7));
}

#[tokio::test(start_paused = true)]
async fn the_map_of_an_isolated_node_does_not_replace_that_of_the_majority() {
    let world = World::default();
    let [a, b, c] = ["a", "b", "c"].map(|host| Node::start(&world, host, "b a c"));
    let client = world.connect(&["a:1"]).await.unwrap();
    a.list("b c");
    [&b, &c].into_iter().for_each(|node| node.list("b c"));
    sleep(Duration::from_secs(31)).await;
    a.list("a");
    for _ in 0..25 {
        sleep(Duration::from_secs(1)).await;
        assert_eq!(client.nodes(), ["b:1", "c:1"]);
    }
}

#[tokio::test(start_paused = true)]
async fn another_cluster_at_a_former_address_is_only_the_last_resort() {
    let world = World::default();
    let [a, b] = ["a", "b"].map(|host| Node::start(&world, host, "b a"));
    let client = world.connect(&["a:1"]).await.unwrap();
    a.list("a-new");
    b.list("b");
    for _ in 0..200 {
        sleep(Duration::from_secs(1)).await;
        assert_eq!(client.leader_of("foo").as_deref(), Some("b:1"));
    }
    b.stop();
    assert_eq!(client.xlen("foo").await, Ok(7));
}
