//! The Rust load generators of `ops/drills/client_load.py` and `ops/lib/saturation.py`. They run until standard input closes.

#![forbid(unsafe_code)]

use anyhow::{Result, anyhow};
use clap::Parser;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use weir_client::{Client, Producer};
use weir_harness::client::ClusterClient;

#[derive(Parser)]
#[command(about = "Append to streams, with one writer per key, until standard input closes")]
enum Mode {
    /// Use the Rust client, and print `KEY NUMBER ID UNIX_SECONDS WAIT_MS` for each acknowledgement
    Paced {
        /// Client port on 127.0.0.1
        port: u16,
        /// Time between a writer's appends
        interval_ms: u64,
        /// Stream keys
        keys: Vec<String>,
    },
    /// Append to Weir or Redis without pauses, and reply to each input line with the number of acknowledgements
    Saturate {
        /// Let the streams grow
        #[arg(long)]
        no_trim: bool,
        /// Client port on 127.0.0.1
        port: u16,
        /// Stream keys
        keys: Vec<String>,
    },
}

#[derive(Default)]
struct Progress {
    stopping: AtomicBool,
    acknowledged: AtomicU64,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let progress = Arc::new(Progress::default());
    let mut writers = JoinSet::new();
    match Mode::parse() {
        Mode::Paced { port, interval_ms, keys } => {
            let client = Client::connect(vec![format!("127.0.0.1:{port}")]).await?;
            for key in keys {
                let producer = client.producer(&key).open().await?;
                writers.spawn(paced(producer, key, Duration::from_millis(interval_ms), progress.clone()));
            }
        }
        Mode::Saturate { no_trim, port, keys } => {
            for key in keys {
                writers.spawn(saturate(port, key, !no_trim, progress.clone()));
            }
        }
    }
    std::thread::spawn(move || {
        for _ in std::io::stdin().lines().map_while(Result::ok) {
            println!("{}", progress.acknowledged.load(Ordering::Relaxed));
        }
        progress.stopping.store(true, Ordering::Relaxed);
    });
    while let Some(result) = writers.join_next().await {
        result??;
    }
    Ok(())
}

async fn paced(producer: Producer, key: String, interval: Duration, progress: Arc<Progress>) -> Result<()> {
    for number in (0u64..).take_while(|_| !progress.stopping.load(Ordering::Relaxed)) {
        let started = Instant::now();
        let id = producer.append([("n", number.to_string())]).await?;
        let wait_ms = started.elapsed().as_secs_f64() * 1e3;
        println!("{key} {number} {id} {} {wait_ms}", UNIX_EPOCH.elapsed()?.as_secs_f64());
        sleep_until(started + interval).await;
    }
    Ok(())
}

async fn saturate(port: u16, key: String, trim: bool, progress: Arc<Progress>) -> Result<()> {
    let timeout = Duration::from_secs(60);
    let mut client = ClusterClient::new(&[format!("127.0.0.1:{port}")], timeout);
    let value = "x".repeat(100);
    // Trimming keeps the size of the data independent of the server's speed.
    let limit: &[&str] = if trim { &["MAXLEN", "~", "1000"] } else { &[] };
    let command = [&["XADD", &key], limit, &["*", "v", &value]].concat();
    while !progress.stopping.load(Ordering::Relaxed) {
        client.insist(&key, &command, timeout).await.map_err(|error| anyhow!(error))?;
        progress.acknowledged.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}
