//! A Valkey cluster of three primaries, each with a third of the slots and optionally a replica.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, bail};
use tokio::time::{Instant, sleep};
use weir_harness::connection::{Connection, show};
use weir_harness::ports::free_ports;
use weir_harness::process::Process;

use super::{ANSWERS_WITHIN, answers, redis};
use crate::load::wire::expect;

const PRIMARIES: usize = 3;

/// Starts it and waits until all slots are served; its addresses.
pub(crate) async fn start(
    program: PathBuf,
    dir: &Path,
    replicated: bool,
) -> Result<(Vec<Process>, Vec<String>)> {
    let nodes = if replicated { 6 } else { 3 };
    let first = free_ports(nodes);
    let (mut processes, mut addresses, mut connections) = (Vec::new(), Vec::new(), Vec::new());
    for n in 0..nodes {
        let data = dir.join(format!("v{n}"));
        std::fs::create_dir_all(&data)?;
        let (port, data) = ((first + n).to_string(), data.display().to_string());
        let mut words = vec!["--port", &port, "--bind", "127.0.0.1", "--dir", &data, "--save", ""];
        words.extend(["--cluster-enabled", "yes", "--cluster-node-timeout", "5000"]);
        words.extend(["--repl-diskless-sync-delay", "0"]);
        words.extend(redis::ALWAYS);
        let arguments: Vec<String> = words.into_iter().map(str::to_owned).collect();
        let process = Process::spawn(&program, &arguments, &dir.join(format!("v{n}.log")))?;
        let address = format!("127.0.0.1:{port}");
        connections.push(answers(&process, &address).await?);
        addresses.push(address);
        processes.push(process);
    }
    for (n, connection) in connections.iter_mut().enumerate() {
        if n < PRIMARIES {
            let (from, to) = ((16384 * n / 3).to_string(), (16384 * (n + 1) / 3 - 1).to_string());
            call(connection, &["CLUSTER", "ADDSLOTSRANGE", &from, &to]).await?;
        }
        call(connection, &["CLUSTER", "SET-CONFIG-EPOCH", &(n + 1).to_string()]).await?;
    }
    for connection in &mut connections[1..] {
        call(connection, &["CLUSTER", "MEET", "127.0.0.1", &first.to_string()]).await?;
    }
    let known = format!("cluster_known_nodes:{nodes}");
    for connection in &mut connections {
        wait_for(connection, &["CLUSTER", "INFO"], &["cluster_state:ok", &known]).await?;
    }
    let (primaries, replicas) = connections.split_at_mut(PRIMARIES);
    for (primary, replica) in primaries.iter_mut().zip(replicas.iter_mut()) {
        let id = call(primary, &["CLUSTER", "MYID"]).await?;
        wait_for(replica, &["CLUSTER", "NODES"], &[&id]).await?;
        call(replica, &["CLUSTER", "REPLICATE", &id]).await?;
    }
    for replica in replicas {
        let synced = ["master_link_status:up", "aof_enabled:1", "aof_rewrite_in_progress:0"];
        wait_for(replica, &["INFO"], &synced).await?;
    }
    Ok((processes, addresses))
}

async fn call(connection: &mut Connection, command: &[&str]) -> Result<String> {
    Ok(show(&expect(connection.call(command, ANSWERS_WITHIN).await?)?))
}

/// Repeats `command` until its reply contains all of `wanted`.
async fn wait_for(connection: &mut Connection, command: &[&str], wanted: &[&str]) -> Result<()> {
    let deadline = Instant::now() + ANSWERS_WITHIN;
    loop {
        let reply = call(connection, command).await?;
        if wanted.iter().all(|text| reply.contains(text)) {
            return Ok(());
        }
        if Instant::now() > deadline {
            bail!("the Valkey cluster did not form: expected {wanted:?} in\n{reply}");
        }
        sleep(Duration::from_millis(50)).await;
    }
}
