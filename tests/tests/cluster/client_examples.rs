//! The shortest example of the client is what people copy, so it has to do what it says.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use weir_client::{Client, EntryId};
use weir_harness::process::example_binary;
use weir_harness::testing::{leader_of, start};

#[tokio::test]
async fn the_survivor_goes_on_when_the_leader_of_its_stream_dies() {
    let example = example_binary("survivor").expect("built");
    let mut cluster = start(3, "").await;
    let leader = leader_of(&cluster, "orders").await;
    let mut survivor =
        Command::new(example).args(cluster.addresses()).stdout(Stdio::piped()).spawn().expect("it runs");
    let mut lines = BufReader::new(survivor.stdout.take().expect("a pipe")).lines().map_while(Result::ok);
    assert_eq!(lines.by_ref().take(20).count(), 20, "it produces and consumes");
    cluster.kill(leader).await.expect("killed");
    let last = lines.last();
    assert!(survivor.wait().expect("an end").success(), "{last:?}");
    let client = Client::connect(cluster.addresses()).await.expect("connected");
    let entries = client.xrange("orders", EntryId::MIN, EntryId::MAX).await.expect("a stream");
    let numbers = entries.iter().map(|entry| entry.get_str("number").expect("a number").to_owned());
    assert!(numbers.eq((0..1000).map(|number| number.to_string())), "each once and in order");
}
