//! The Rust worker of `just bench workers`: `load URL CONCURRENCY ROLE [OPTION...]`.
//!
//! `ops/bench/workers/programs.py` describes the arguments and the output. With `--cfg baseline`, this also compiles
//! against releases that cannot take ahead.

#![allow(unexpected_cfgs)]

use std::io::Write;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::sleep;
use weir_client::{Client, Error};

const REPORT_INTERVAL: Duration = Duration::from_millis(2);
const SHORT_JOB: Duration = Duration::from_millis(5);
const SLOW_JOB: Duration = Duration::from_secs(1);

static UNREPORTED: AtomicUsize = AtomicUsize::new(0);

fn report(marks: &str) {
    let mut stdout = std::io::stdout().lock();
    stdout.write_all(marks.as_bytes()).and_then(|()| stdout.flush()).expect("a writable stdout");
}

async fn handle(name: Option<&str>, sleeps: bool) {
    if name.is_some() {
        report("!");
    }
    if name == Some("slow") {
        sleep(SLOW_JOB).await;
    } else if sleeps {
        sleep(SHORT_JOB).await;
    }
    UNREPORTED.fetch_add(1, Ordering::Relaxed);
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [url, concurrency, role, options @ ..] = args.as_slice() else {
        return Err("usage: load URL CONCURRENCY ROLE [OPTION...]".into());
    };
    let concurrency: usize = concurrency.parse()?;
    let has = |name: &str| options.iter().any(|option| option == name);
    let (sleeps, writes) = (has("sleep"), has("write"));
    let reporter = tokio::spawn(async {
        loop {
            sleep(REPORT_INTERVAL).await;
            report(&".".repeat(UNREPORTED.swap(0, Ordering::Relaxed)));
        }
    });
    if role == "handlers" {
        for _ in 0..concurrency {
            tokio::spawn(async {
                loop {
                    handle(None, true).await;
                }
            });
        }
        return reporter.await.map_err(Into::into);
    }

    let client = Client::connect_url(url).await?;
    let builder = client.worker("load", "workers", std::process::id().to_string()).concurrency(concurrency);
    #[cfg(not(baseline))]
    let builder = builder.take_ahead(has("take_ahead") || has("runs")).runs(has("runs"));
    let mut worker = builder
        .run(move |delivery| {
            let attached = if writes { delivery.attach(client.set("last", "done").call()) } else { Ok(()) };
            async move {
                attached?;
                handle(delivery.entry.get_str("name"), sleeps).await;
                Ok::<(), Error>(())
            }
        })
        .await?;
    worker.ended().await?;
    Ok(())
}
