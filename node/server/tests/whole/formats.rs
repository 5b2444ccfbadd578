//! Log entries that the cluster's format level does not allow, or that this version cannot read.

use bytes::Bytes;
use weir_config::{Config, Sources};
use weir_env::Env;
use weir_raft::Nonce;
use weir_server::runtime::start_node;
use weir_shard::Answer;
use weir_stream::{Batch, Command, Stamp};

fn config(dir: &tempfile::TempDir, level: u32) -> Config {
    weir_harness::resources::admit();
    let port = weir_harness::ports::free_ports(1);
    let flags = [
        ("name", "n1".to_owned()),
        ("dir", dir.path().display().to_string()),
        ("port", port.to_string()),
        ("cluster", format!("n1=127.0.0.1:{port}")),
    ];
    let flags = flags.map(|(key, value)| (key.to_owned(), value)).into();
    Config { bootstrap_level: Some(level), ..Config::load(&Sources { flags, ..Sources::default() }).unwrap() }
}

#[tokio::test]
async fn a_leader_does_not_propose_bytes_above_the_level() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_node(Env::system(), config(&dir, 3)).await.unwrap();
    node.ready().await;
    let shard = node.node().shards.all().remove(0);
    let of_level_4 = Command::ExpireRecords { limit: 1 };
    assert!(matches!(shard.write(of_level_4, None, None).await, Answer::Busy));
    assert!(matches!(shard.write(Command::Flush, None, None).await, Answer::Reply { .. }));
    node.close().await;
}

#[tokio::test]
async fn a_mislabelled_entry_is_applied_and_an_unreadable_one_stops_the_node_with_the_remedy() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(&dir, 1);
    let node = start_node(Env::system(), config.clone()).await.unwrap();
    node.ready().await;
    let shard = node.node().shards.all().remove(0);
    let labelled = |version: u8| {
        let batch = Batch { stamp: Stamp { now_ms: 1 }, commands: vec![Command::Flush] };
        Bytes::from([&[version], &batch.encode()[1..]].concat())
    };
    shard.group().propose(Nonce(u64::MAX), labelled(9)).await.unwrap();
    assert!(matches!(shard.write(Command::Flush, None, None).await, Answer::Reply { .. }));

    shard.group().propose(Nonce(u64::MAX - 1), labelled(200)).await.unwrap();
    let at_once = node.stopped().await.unwrap_err();
    node.release().await;
    drop((node, shard));
    let after_restart = match start_node(Env::system(), config).await {
        Ok(node) => node.stopped().await.unwrap_err(),
        Err(error) => error.to_string(),
    };
    for why in [at_once, after_restart] {
        assert!(
            why.contains("version 200") && why.contains("start this node with the newest version"),
            "{why}"
        );
        assert!(!weir_cluster::Error::of_stop(why).is_damage(), "--replace must keep the data");
    }
}
