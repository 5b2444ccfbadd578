//! A writer that keeps appending to every shard while a test changes the cluster.

use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use weir_harness::client::ClusterClient;
use weir_harness::connection::{show, words};
use weir_harness::process::Cluster;
use weir_harness::slots::{SLOTS, slot_of};

const STREAMS: u16 = 10;
const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Writer {
    /// How often it has written to all streams. Dropping the receiver stops it.
    rounds: watch::Receiver<u64>,
    task: JoinHandle<()>,
}

impl Writer {
    /// Returns once every shard has data. Nodes that join later must already be part of `cluster`.
    pub(crate) async fn start(cluster: &Cluster) -> Self {
        let client = ClusterClient::new(&cluster.addresses(), Duration::from_secs(10));
        let (progress, rounds) = watch::channel(0);
        let mut writer = Self { rounds, task: tokio::spawn(write(client, progress)) };
        writer.reaches_every_shard().await;
        writer
    }

    /// Waits until every shard has acknowledged a write that was sent after this call.
    pub(crate) async fn reaches_every_shard(&mut self) {
        let goal = *self.rounds.borrow() + 2;
        self.rounds.wait_for(|rounds| *rounds >= goal).await.expect("the writer is running");
    }

    /// Asserts that every shard accepts writes and holds exactly the acknowledged entries.
    pub(crate) async fn assert_nothing_lost(mut self) {
        self.reaches_every_shard().await;
        drop(self.rounds);
        self.task.await.expect("the streams are complete");
    }
}

async fn write(mut client: ClusterClient, progress: watch::Sender<u64>) {
    let key_in = |part| {
        (0..10_000).map(|n| format!("s{n}")).find(|key| slot_of(key.as_bytes()) / (SLOTS / STREAMS) == part)
    };
    let mut streams: Vec<_> = (0..STREAMS).map(|part| (key_in(part).expect("a key"), Vec::new())).collect();
    while !progress.is_closed() {
        for (key, acknowledged) in &mut streams {
            let n = acknowledged.len();
            let command = words(&format!("XADD {key} IDMP writer {n} * n {n}"));
            let id = client.insist(key, &command, TIMEOUT).await.expect("an acknowledgement");
            acknowledged.push(format!("[{}, [n, {n}]]", show(&id)));
        }
        progress.send_modify(|rounds| *rounds += 1);
        // Keeps a delayed attempt within the deduplication window of 100 entries.
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    for (key, acknowledged) in streams {
        let stored = client.insist(&key, &["XRANGE", &key, "-", "+"], TIMEOUT).await.expect("the entries");
        assert_eq!(show(&stored), format!("[{}]", acknowledged.join(", ")), "{key}");
    }
}
