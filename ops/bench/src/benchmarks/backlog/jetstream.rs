//! The same cold replay from JetStream file streams with three replicas.
//!
//! The settings favour JetStream: it syncs at its default interval, pending acknowledgements are unlimited, clients
//! connect to the leaders, and a consumer waits for its acknowledgements only once, at the end.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use serde_json::json;
use weir_harness::process::Process;

use super::{Backlog, STREAMS, replay};
use crate::load::jetstream::{Stream, connect, receive, reply_subject, retry};
use crate::load::target::Target;
use crate::report::figures::Figures;
use crate::servers::nats;
use crate::system::monitor::Monitor;

/// Returns the entries per second of the replay.
pub(super) async fn measure(
    options: &Backlog,
    length: u64,
    program: PathBuf,
    dir: &Path,
    figures: &mut Figures,
) -> Result<f64> {
    std::fs::create_dir_all(dir)?;
    let (processes, first_port, leaders) = nats::start_with_port(program, dir, false).await?;
    let monitor = Monitor::start(processes.iter().map(Process::pid).collect());
    monitor.begin(format!("JetStream: writing {}", options.label(length)));
    let streams: Vec<_> = (0..STREAMS).map(|n| Stream { first_port, name: format!("b{n}") }).collect();
    try_join_all(streams.iter().map(|stream| stream.fill(options.entry, length, &monitor))).await?;
    let policy = json!({ "max_ack_pending": -1, "ack_wait": 600_000_000_000u64 });
    let addresses = try_join_all(streams.iter().map(|stream| stream.create_consumer("c", &policy))).await?;
    monitor.begin("JetStream: replaying with a cold page cache".into());
    let consumers = streams
        .iter()
        .zip(&addresses)
        .map(|(stream, address)| consume(stream, address, options, length, &monitor));
    let all = async { try_join_all(consumers).await.map(drop) };
    let per_second = replay::measure(
        options,
        "JetStream",
        &Target::Nats(leaders, crate::load::speech::Speech::Nats),
        dir,
        length,
        all,
        figures,
    )
    .await?;
    figures.add("JetStream: peak RSS of a node, consuming", monitor.peak_megabytes(), "MB");
    Ok(per_second)
}

/// The acknowledgements of each batch travel with the request for the next.
async fn consume(
    stream: &Stream,
    address: &str,
    options: &Backlog,
    length: u64,
    monitor: &Monitor,
) -> Result<()> {
    let name = &stream.name;
    let mut wire = connect(address, name).await?;
    let (mut bytes, mut left) = (Vec::new(), length);
    while left > 0 {
        let count = left.min(options.batch);
        let pull = json!({ "batch": count }).to_string();
        write!(bytes, "PUB $JS.API.CONSUMER.MSG.NEXT.{name}.c _R.{name} {}\r\n{pull}\r\n", pull.len())?;
        wire.send(&bytes).await?;
        bytes.clear();
        for _ in 0..count {
            let (line, body) = receive(&mut wire).await?;
            ensure!(body.len() == options.entry.bytes(), "unexpected message {line:?}");
            for part in [b"PUB ", reply_subject(&line)?, b" 0\r\n\r\n"] {
                bytes.extend_from_slice(part);
            }
        }
        left -= count;
        monitor.count(count);
    }
    wire.send(&bytes).await?;
    retry(async || {
        let info = stream.consumer_api("INFO", "c", "").await?;
        ensure!(info["ack_floor"]["stream_seq"] == length, "messages remain unacknowledged: {info}");
        Ok(())
    })
    .await
}
