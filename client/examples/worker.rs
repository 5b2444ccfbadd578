//! Processes a stream until Ctrl-C or SIGTERM, with retries, dead letters, graceful shutdown and metrics.
//!
//! The handler fails for entries that have a `fail` field.
//!
//! ```sh
//! cargo run -p weir-client --example worker -- 127.0.0.1:7001 orders billing billing-1
//! ```

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use weir_client::{Client, EntryId, Error, Observer, Options};

/// Counts successful and failed handler calls.
#[derive(Clone, Default)]
struct Numbers(Arc<(AtomicU64, AtomicU64)>);

impl Observer for Numbers {
    fn handled(&self, _: &[u8], _: EntryId, _: Duration, failure: Option<&str>) {
        let counter = if failure.is_some() { &self.0.1 } else { &self.0.0 };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    fn retried(&self, command: &str, why: &str, pause: Duration) {
        eprintln!("retrying {command} in {pause:?}: {why}");
    }
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let arg = |n: usize, default: &str| args.get(n).cloned().unwrap_or_else(|| default.to_owned());
    let numbers = Numbers::default();
    let options = Options::default().name("worker-example").observer(numbers.clone());
    let client = Client::connect_with([arg(0, "127.0.0.1:7001")], options).await?;
    let mut terminate = signal(SignalKind::terminate()).expect("a signal handler");
    let mut worker = client
        .worker(arg(1, "orders"), arg(2, "billing"), arg(3, "billing-1"))
        .concurrency(16)
        .lease(Duration::from_secs(10))
        .handler_timeout(Duration::from_secs(60))
        .deliveries_max(5)
        .run(|delivery| async move {
            println!("{} delivery {}: {:?}", delivery.entry.id, delivery.deliveries, delivery.entry.fields);
            match delivery.entry.get_str("fail") {
                Some(why) => Err(why.to_owned()),
                None => Ok(()),
            }
        })
        .await?;
    tokio::select! {
        _ = tokio::signal::ctrl_c() => {}
        _ = terminate.recv() => {}
        end = worker.ended() => {
            eprintln!("the worker has failed: {end:?}");
            std::process::exit(1);
        }
    }
    println!("{:?}", worker.stop_within(Duration::from_secs(30)).await?);
    println!(
        "{} succeeded, {} failed",
        numbers.0.0.load(Ordering::Relaxed),
        numbers.0.1.load(Ordering::Relaxed)
    );
    // Returning from `main` would wait for any handler that blocks its thread.
    std::process::exit(0)
}
