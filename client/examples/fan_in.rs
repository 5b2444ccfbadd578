//! Appends entries by key to a topic with twelve partitions, and reads all partitions as one stream.
//!
//! ```sh
//! cargo run -p weir-client --example fan_in -- 127.0.0.1:7001
//! ```

use weir_client::{Client, Error, GroupStart};

#[tokio::main]
async fn main() -> Result<(), Error> {
    let addr = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:7001".to_owned());
    let client = Client::connect([addr]).await?;
    let topic = client.topic("visits", 12).await?;
    let streams = (0..topic.partitions()).map(|partition| (topic.stream_of(partition), GroupStart::New));
    let mut entries = client.read_many(streams).await?;
    let producer = topic.producer();
    let producing = async {
        for n in 0..1000 {
            producer.append(format!("visitor-{}", n % 50), [("n", n.to_string())]).await?;
        }
        Ok::<(), Error>(())
    };
    // `read_many` started at the end of each stream and never repeats an entry, so counting is enough.
    let reading = async {
        for _ in 0..1000 {
            let (stream, entry) = entries.next().await?.ok_or(Error::Closed)?;
            println!("{} {} {:?}", String::from_utf8_lossy(&stream), entry.id, entry.get_str("n"));
        }
        Ok(())
    };
    tokio::try_join!(producing, reading)?;
    Ok(())
}
