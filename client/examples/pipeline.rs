//! Processes orders exactly once: each invoice and its share of the total commit with the order's acknowledgement.
//!
//! ```sh
//! cargo run -p weir-client --example pipeline -- 127.0.0.1:7001
//! ```

use std::time::Duration;
use weir_client::{Client, Delivery, Error, GroupStart, Policy};

// The hash tag puts all three keys into one slot.
const ORDERS: &str = "{example-shop}:orders";
const INVOICES: &str = "{example-shop}:invoices";
const TOTAL: &str = "{example-shop}:total";

async fn bill(client: Client, order: Delivery) -> Result<(), Box<dyn std::error::Error>> {
    if let Some(error) = order.previous_error() {
        println!("attempt {} after: {error}", order.deliveries);
    }
    let amount: u64 = order.entry.get_str("amount").ok_or("an order without an amount")?.parse()?;
    order.attach(client.xadd(INVOICES).field("order", order.entry.id).call())?;
    order.attach(client.raw("INCRBY").key(TOTAL).arg(amount).query::<()>())?;

    // One order fails at first. The writes of that attempt are discarded.
    if amount == 20 && order.deliveries == 1 {
        order.retry_after(Duration::from_millis(100));
        return Err("the tax service is busy".into());
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let address = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:7001".to_owned());
    let client = Client::connect([address]).await?;
    client.del([ORDERS, INVOICES, TOTAL]).await?;
    client.xgroup_create(ORDERS, "billing", GroupStart::First).await?;
    let policy = Policy::default()
        .ack_wait(Duration::from_secs(30))
        .backoff([Duration::from_secs(10)])
        .deliveries_max(5);
    client.xgroup_set_policy(ORDERS, "billing", &policy).await?;
    for amount in [10, 20, 30] {
        client.xadd(ORDERS).field("amount", amount).await?;
    }

    let shared = client.clone();
    let worker = client.worker(ORDERS, "billing", "billing-1").concurrency(4).require_receipts();
    let worker = worker.run(move |order| bill(shared.clone(), order)).await?;
    while client.xlen(INVOICES).await? < 3 {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    worker.stop().await?;

    let total: u64 = client.raw("GET").key(TOTAL).is_read().query().await?;
    println!("{} invoices, total {total}", client.xlen(INVOICES).await?);
    Ok(())
}
