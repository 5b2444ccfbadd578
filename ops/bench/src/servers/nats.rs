//! A NATS cluster with three JetStream streams of three replicas each, which the clients share.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, bail};
use serde_json::json;
use tokio::time::{Instant, sleep};
use weir_harness::ports::free_ports;
use weir_harness::process::Process;

use super::ANSWERS_WITHIN;

/// Starts it and makes the streams s0, s1 and s2; the addresses of their leaders.
pub(crate) async fn start(program: PathBuf, dir: &Path, always: bool) -> Result<(Vec<Process>, Vec<String>)> {
    let (processes, _, leaders) = start_with_port(program, dir, always).await?;
    Ok((processes, leaders))
}

/// As [`start`], and also returns the client port of the first server. The other ports follow it.
pub(crate) async fn start_with_port(
    program: PathBuf,
    dir: &Path,
    always: bool,
) -> Result<(Vec<Process>, u16, Vec<String>)> {
    let (client, route) = (free_ports(3), free_ports(3));
    let routes: Vec<String> = (0..3).map(|n| format!("nats://127.0.0.1:{}", route + n)).collect();
    let sync = if always { "sync_interval: always" } else { "" };
    let mut processes = Vec::new();
    for n in 0..3 {
        let (port, cluster) = (client + n, route + n);
        let data = dir.join(format!("j{n}"));
        let settings = format!(
            "server_name: j{n}\nlisten: 127.0.0.1:{port}\njetstream {{ store_dir: {:?}\n {sync} }}\n\
             cluster {{ name: bench, listen: 127.0.0.1:{cluster}, routes: [{}] }}\n",
            data.display().to_string(),
            routes.join(", "),
        );
        let file = dir.join(format!("j{n}.conf"));
        std::fs::write(&file, settings)?;
        let arguments = ["-c".to_owned(), file.display().to_string()];
        processes.push(Process::spawn(&program, &arguments, &dir.join(format!("j{n}.log")))?);
    }
    let deadline = Instant::now() + ANSWERS_WITHIN;
    let mut leaders = Vec::new();
    for stream in 0..3 {
        let name = format!("s{stream}");
        let settings = json!({
            "name": name, "subjects": [format!("{name}.>")], "retention": "limits", "storage": "file",
            "num_replicas": 3, "max_msgs_per_subject": -1, "discard": "old", "max_age": 0, "max_bytes": 4i64 << 30,
            "duplicate_window": 0, "allow_atomic": true,
        });
        leaders.push(loop {
            // Creating a stream fails until the cluster has formed.
            match crate::load::nats::create_stream(client, &name, &settings).await {
                Ok(leader) => break format!("127.0.0.1:{}", client + leader),
                Err(error) if Instant::now() > deadline => {
                    bail!("no stream {name}: {error:#}\n{}", processes[0].tail())
                }
                Err(_) => sleep(Duration::from_millis(200)).await,
            }
        });
    }
    Ok((processes, client, leaders))
}
