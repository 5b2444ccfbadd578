//! Reads one consistent cut of the cluster.

use super::link::{LONG_TIMEOUT, Link, Prefer, REQUEST_TIMEOUT, Request};
use super::target::{Target, typed};
use crate::read_only::warn_if_behind;
use anyhow::{Context, Result, bail};
use bytes::Bytes;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use weir_env::time::sleep;
use weir_migration::export::{self, Cut, Opened};
use weir_stream::transfer::{self, Fragment};

const KEEP_ALIVE: Duration = Duration::from_secs(10);

/// An open export. Use it inside [`Target::guard`], which ends it after a failure.
pub(crate) struct Exporter {
    target: Target,
    opened: Opened,
    log_ms: Option<u64>,
    _keep_alive: JoinSet<()>,
}

/// The keys of one shard, in order of database, slot and key. The next chunk is fetched in the background.
pub(crate) struct Chunks {
    /// `None` after the last chunk.
    receiver: Option<mpsc::Receiver<Result<Option<Bytes>>>>,
    _fetch: JoinSet<()>,
}

impl Exporter {
    pub(crate) async fn open(target: &Target) -> Result<Exporter> {
        let exporter = Exporter::open_with(target, "WEIR EXPORT OPEN").await?;
        if exporter.log_ms.is_some() {
            warn_if_behind(&target.status().await?);
        }
        Ok(exporter)
    }

    /// Only the keys that a replaced primary has changed since its standby got them.
    pub(crate) async fn open_unreplicated(target: &Target) -> Result<Exporter> {
        Exporter::open_with(target, "WEIR EXPORT OPEN UNREPLICATED").await
    }

    async fn open_with(target: &Target, command: &str) -> Result<Exporter> {
        let reply: Bytes = typed(target.ask(&Request::new(command, [])).await?)?;
        let (opened, log_ms): (Opened, _) = export::decode(&reply)
            .or_else(|_| export::decode(&reply).map(|opened| (opened, None)))
            .map_err(anyhow::Error::msg)?;
        target.end_later(&end_command(opened.id));
        let mut link = target.link(Prefer::Any);
        let touch = Request::new(&format!("WEIR EXPORT TOUCH {}", opened.id), []);
        let mut keep_alive = JoinSet::new();
        keep_alive.spawn(async move {
            loop {
                sleep(KEEP_ALIVE).await;
                // If the export is lost, the next read reports it.
                let _ = link.call(&touch, REQUEST_TIMEOUT).await;
            }
        });
        Ok(Exporter { target: target.clone(), opened, log_ms, _keep_alive: keep_alive })
    }

    pub(crate) fn cut(&self) -> &Cut {
        &self.opened.cut
    }

    /// The moment of the cut in the time of the cluster's archive. `None` unless the cluster is or has been a standby.
    pub(crate) fn log_ms(&self) -> Option<u64> {
        self.log_ms
    }

    /// Each shard of the cut can be read once.
    pub(crate) fn chunks(&self, shard: u32) -> Chunks {
        let (node, name) = self.opened.holders[&shard].clone();
        let (id, mut link) = (self.opened.id, self.target.link(Prefer::Node(name.clone())));
        let (sender, receiver) = mpsc::channel(1);
        let mut fetch = JoinSet::new();
        fetch.spawn(async move {
            for chunk in 0u64.. {
                let Ok(permit) = sender.reserve().await else { return };
                let request = Request::new(&format!("WEIR EXPORT READ {id} {shard} {node} {chunk}"), []);
                let result = read_from(&name, &mut link, &request).await;
                let more = matches!(result, Ok(Some(_)));
                permit.send(result);
                if !more {
                    return;
                }
            }
        });
        Chunks { receiver: Some(receiver), _fetch: fetch }
    }

    /// Frees the cut's memory in the cluster.
    pub(crate) async fn finish(self) {
        self.target.end(&end_command(self.opened.id)).await;
    }
}

/// Reads a chunk from the only node that has its clone. A large key can take minutes, so the timeout of the read is too
/// long to detect that the node has frozen.
async fn read_from(holder: &str, link: &mut Link, request: &Request) -> Result<Option<Bytes>> {
    let route = link.route();
    let until_down = async {
        loop {
            sleep(REQUEST_TIMEOUT).await;
            if !route.is_up(holder).await {
                return;
            }
        }
    };
    let reply = tokio::select! {
        reply = link.call(request, LONG_TIMEOUT) => Some(reply),
        () = until_down => None,
    };
    match reply {
        Some(Ok(value)) => typed(value),
        Some(Err(failure)) if !failure.is_transient() || route.is_up(holder).await => Err(failure.into()),
        _ => bail!("node {holder} stopped replying while its data was being copied: run the command again"),
    }
}

impl Chunks {
    /// The next chunk as [`transfer::encode`] wrote it, or `None` at the end.
    pub(crate) async fn next_encoded(&mut self) -> Result<Option<Bytes>> {
        let Some(receiver) = &mut self.receiver else { return Ok(None) };
        let chunk = receiver.recv().await.context("the export has failed")??;
        self.receiver.take_if(|_| chunk.is_none());
        Ok(chunk)
    }

    pub(crate) async fn next(&mut self) -> Result<Option<Vec<Fragment>>> {
        let chunk = self.next_encoded().await?;
        chunk.map(|bytes| transfer::decode(&bytes).map_err(anyhow::Error::msg)).transpose()
    }
}

fn end_command(id: u64) -> String {
    format!("WEIR EXPORT END {id}")
}
