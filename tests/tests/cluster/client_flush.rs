//! Flushing, closing and dropping a producer.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use weir_client::{Client, Error, Observer, Options};
use weir_harness::testing::{start, wait_for};

type Outcome = anyhow::Result<()>;

#[derive(Clone, Default)]
struct Abandoned(Arc<AtomicU64>);

impl Observer for Abandoned {
    fn abandoned(&self, _: &[u8], entries: u64) {
        self.0.fetch_add(entries, Ordering::SeqCst);
    }
}

#[tokio::test]
async fn flush_and_close_wait_for_the_queue_and_report_failures() -> Outcome {
    let cluster = start(1, "").await;
    let client = Client::connect(cluster.addresses()).await?;
    let producer = client.producer("s").open().await?;
    let clone = producer.clone();
    for _ in 0..300 {
        clone.send([("n", "1")]).await?;
    }
    producer.flush().await?;
    assert_eq!(client.xlen("s").await?, 300);

    client.set("s", "not a stream").await?;
    assert!(producer.append([("n", "1")]).await.is_err());
    assert_eq!(producer.flush().await, Ok(()), "append has reported its own failure");
    clone.send([("n", "1")]).await?;
    for handle in [&producer, &clone] {
        let error = handle.flush().await.unwrap_err();
        assert_eq!(error.server().map(|error| error.code()), Some("WRONGTYPE"));
        assert_eq!(handle.flush().await, Ok(()));
    }

    client.del(["s"]).await?;
    for _ in 0..300 {
        clone.send([("n", "1")]).await?;
    }
    producer.clone().close().await?;
    assert_eq!(client.xlen("s").await?, 300);
    assert_eq!(clone.append([("n", "1")]).await, Err(Error::Closed));
    producer.close().await?;

    let topic = client.topic("t", 2).await?;
    let (producer, unused) = (topic.producer(), topic.producer());
    for n in 0..200 {
        producer.send(n.to_string(), [("n", "1")]).await?;
    }
    producer.close().await?;
    assert_eq!(client.xlen(topic.stream_of(0)).await? + client.xlen(topic.stream_of(1)).await?, 200);
    unused.clone().close().await?;
    assert_eq!(unused.append("k", [("n", "1")]).await, Err(Error::Closed));
    Ok(())
}

#[tokio::test]
async fn entries_lost_without_close_are_reported() -> Outcome {
    let cluster = start(1, "").await;
    let abandoned = Abandoned::default();
    let options = Options::default().observer(abandoned.clone());
    let client = Client::connect_with(cluster.addresses(), options.clone()).await?;

    let addresses = cluster.addresses();
    let main = async move {
        let producer = Client::connect_with(addresses, options).await?.producer("s").open().await?;
        for _ in 0..10 {
            producer.send([("n", "1")]).await?;
        }
        Outcome::Ok(())
    };
    let program = || tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(main);
    tokio::task::spawn_blocking(program).await??;
    assert_eq!(abandoned.0.swap(0, Ordering::SeqCst), 10);

    let producer = client.producer("wrong").open().await?;
    client.set("wrong", "not a stream").await?;
    producer.send([("n", "reported by flush")]).await?;
    assert!(producer.flush().await.is_err());
    assert!(producer.send([("n", "reported by its future")]).await?.await.is_err());
    producer.send([("n", "unnoticed")]).await?;
    drop(producer);
    let count = async || Some(abandoned.0.load(Ordering::SeqCst)).filter(|count| *count > 0);
    assert_eq!(wait_for("the report", count).await, 1);
    Ok(())
}
