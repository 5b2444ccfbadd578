//! Requests to JetStream's API.

use anyhow::{Context, Result, bail};
use serde_json::Value;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::{net::TcpStream, time::timeout};

/// Creates a stream unless it exists, and returns the number of its leader.
pub(crate) async fn create_stream(port: u16, name: &str, settings: &Value) -> Result<u16> {
    let answer = request(port, &format!("$JS.API.STREAM.CREATE.{name}"), &settings.to_string()).await?;
    if answer.get("error").is_some_and(|error| error["err_code"] != 10058) {
        bail!("{answer}");
    }
    let info = request(port, &format!("$JS.API.STREAM.INFO.{name}"), "").await?;
    let cluster = &info["cluster"];
    let current =
        cluster["replicas"].as_array().is_some_and(|all| all.iter().all(|one| one["current"] == true));
    let leader = cluster["leader"].as_str().with_context(|| info.to_string())?;
    anyhow::ensure!(current, "its replicas are not there yet");
    Ok(leader.trim_start_matches('j').parse()?)
}

/// Removes all messages. `leaders` has the address of each stream's leader.
pub(crate) async fn purge(leaders: &[String]) -> Result<()> {
    for (stream, leader) in leaders.iter().enumerate() {
        let port = leader.rsplit(':').next().context("a port")?.parse()?;
        let answer = request(port, &format!("$JS.API.STREAM.PURGE.s{stream}"), "").await?;
        anyhow::ensure!(answer["success"] == true, "cannot purge stream s{stream}: {answer}");
    }
    Ok(())
}

/// Sends one request and returns the reply.
pub(crate) async fn request(port: u16, subject: &str, body: &str) -> Result<Value> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
    // Concurrent requests must not receive each other's answers.
    let inbox = format!("_R.bench{}", rand::random::<u64>());
    let words = format!(
        "CONNECT {{\"verbose\":false,\"headers\":false}}\r\nSUB {inbox} 1\r\nPUB {subject} {inbox} {}\r\n{body}\r\n",
        body.len()
    );
    stream.write_all(words.as_bytes()).await?;
    let mut input = Vec::new();
    loop {
        if let Some(answer) = message(&input) {
            return Ok(serde_json::from_slice(answer)?);
        }
        let read = timeout(Duration::from_secs(3), stream.read_buf(&mut input)).await??;
        anyhow::ensure!(read > 0, "NATS closed the connection: {}", String::from_utf8_lossy(&input));
    }
}

/// The body of the first message in `input`, once it is complete.
fn message(input: &[u8]) -> Option<&[u8]> {
    let start = input.windows(6).position(|bytes| bytes == b"\r\nMSG ")? + 2;
    let end = start + input[start..].windows(2).position(|bytes| bytes == b"\r\n")?;
    let length: usize = std::str::from_utf8(&input[start..end]).ok()?.rsplit(' ').next()?.parse().ok()?;
    input.get(end + 2..end + 2 + length)
}
