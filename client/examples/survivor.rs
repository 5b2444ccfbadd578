//! Appends 1,000 entries and waits until a consumer group has handled all of them.
//!
//! Pass the address of one or more nodes. Kill a node while it runs to see a failover.
//!
//! ```sh
//! cargo run -p weir-client --example survivor -- 127.0.0.1:7001 127.0.0.1:7002
//! ```

use std::time::Duration;
use weir_client::{Client, EntryId, Error, GroupInfo};

#[tokio::main]
async fn main() -> Result<(), Error> {
    let client = Client::connect(std::env::args().skip(1)).await?;
    let worker = client
        .worker("orders", "billing", "billing-1")
        .run(|delivery| async move {
            println!("{} {:?}", delivery.entry.id, delivery.entry.get_str("number"));
            Ok::<(), Error>(())
        })
        .await?;
    let producer = client.producer("orders").open().await?;
    let mut last = EntryId::MIN;
    for number in 0..1000 {
        last = producer.append([("number", number.to_string())]).await?;
    }
    // Wait until the group has received and acknowledged every entry.
    let done = |g: &GroupInfo| g.name == "billing" && g.last_delivered_id >= last && g.pending == 0;
    while !client.xinfo_groups("orders").await?.iter().any(done) {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    println!("{:?}", worker.stop().await?);
    Ok(())
}
