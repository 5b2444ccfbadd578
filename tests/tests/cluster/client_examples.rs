//! The shortest example of the client is what people copy, so it has to do what it says.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use weir_client::{Client, EntryId, GroupStart};
use weir_harness::process::example_binary;
use weir_harness::testing::{leader_of, start};

#[tokio::test]
async fn the_survivor_handles_its_backlog_and_all_new_entries_through_a_failover() {
    const BACKLOG: usize = 10;
    let example = example_binary("survivor").expect("built");
    let mut cluster = start(3, "").await;
    let client = Client::connect(cluster.addresses()).await.expect("connected");
    for _ in 0..BACKLOG {
        client.xadd("orders").field("number", "old").await.expect("added");
    }
    client.xgroup_create("orders", "billing", GroupStart::First).await.expect("a group");
    client.xreadgroup("billing", "billing-1").new_of("orders").count(3).await.expect("left pending");

    let leader = leader_of(&cluster, "orders").await;
    let mut survivor =
        Command::new(example).args(cluster.addresses()).stdout(Stdio::piped()).spawn().expect("it runs");
    let mut lines = BufReader::new(survivor.stdout.take().expect("a pipe")).lines().map_while(Result::ok);
    let mut printed: Vec<String> = lines.by_ref().take(BACKLOG + 20).collect();
    cluster.kill(leader).await.expect("killed");
    printed.extend(lines);
    assert!(survivor.wait().expect("an end").success(), "{:?}", printed.last());

    let entries = client.xrange("orders", EntryId::MIN, EntryId::MAX).await.expect("a stream");
    let numbers =
        entries[BACKLOG..].iter().map(|entry| entry.get_str("number").expect("a number").to_owned());
    assert!(numbers.eq((0..1000).map(|number| number.to_string())), "each once and in order");
    let handled: BTreeSet<&str> = printed.iter().filter_map(|line| line.split(' ').next()).collect();
    for entry in &entries {
        assert!(handled.contains(entry.id.to_string().as_str()), "{} was not handled", entry.id);
    }
    let group = &client.xinfo_groups("orders").await.expect("groups")[0];
    assert_eq!((group.pending, group.lag), (0, Some(0)));
}
