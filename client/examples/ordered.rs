//! Handles each customer's events in order, with four concurrent handlers and one failure.
//!
//! ```sh
//! cargo run -p weir-client --example ordered -- 127.0.0.1:7001
//! ```

use std::time::Duration;
use weir_client::{Client, Error, GroupStart, Policy};

const EVENTS: &str = "example-events";

#[tokio::main]
async fn main() -> Result<(), Error> {
    let address = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:7001".to_owned());
    let client = Client::connect([address]).await?;
    client.del([EVENTS]).await?;
    client.xgroup_create(EVENTS, "workers", GroupStart::First).await?;
    let policy = Policy::default().ack_wait(Duration::from_secs(30)).key_field("customer");
    client.xgroup_set_policy(EVENTS, "workers", &policy).await?;
    client.set_retention(EVENTS).unacked(true).await?;
    for (customer, step) in [("ann", "created"), ("ann", "paid"), ("bob", "created")] {
        client.xadd(EVENTS).field("customer", customer).field("step", step).await?;
    }

    let worker = client
        .worker(EVENTS, "workers", "worker-1")
        .concurrency(4)
        .run(|delivery| async move {
            let field = |name| delivery.entry.get_str(name).unwrap_or_default();
            let event = format!("{} {}", field("customer"), field("step"));
            if event == "ann created" && delivery.deliveries == 1 {
                println!("{event} failed");
                return Err("try again");
            }
            println!("{event}");
            Ok(())
        })
        .await?;

    while client.xlen(EVENTS).await? > 0 {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    worker.stop().await.map(drop)
}
