//! Where a client's commands go.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use tokio::time::{Instant, sleep};
use weir_harness::client::{ClusterClient, slot_map};
use weir_harness::slots::slot_of;

use super::ANSWER_WITHIN;
use crate::load::speech::Speech;

/// A single server, the leaders of a cluster, or the leaders of NATS' streams.
#[derive(Debug, Clone)]
pub(crate) enum Target {
    Single(String, Speech),
    Cluster(Vec<(u16, u16, String)>),
    /// Stream `sN` is led by the N-th address.
    Nats(Vec<String>, Speech),
}

impl Target {
    /// Asks a cluster who leads what.
    pub(crate) async fn cluster(seeds: &[String]) -> Result<Target> {
        Ok(Target::Cluster(slot_map(seeds).await.map_err(|e| anyhow!("no slot map: {e}"))?))
    }

    /// As [`Target::cluster`], once at least `leaders` different nodes lead slots.
    pub(crate) async fn balanced(seeds: &[String], leaders: usize) -> Result<Target> {
        let deadline = Instant::now() + ANSWER_WITHIN;
        loop {
            let rows = slot_map(seeds).await.unwrap_or_default();
            if rows.iter().map(|(_, _, leader)| leader).collect::<BTreeSet<_>>().len() >= leaders {
                return Ok(Target::Cluster(rows));
            }
            ensure!(Instant::now() < deadline, "the slots are not spread over {leaders} leaders: {rows:?}");
            sleep(Duration::from_millis(50)).await;
        }
    }

    pub(crate) fn speech(&self) -> Speech {
        match self {
            Target::Single(_, speech) | Target::Nats(_, speech) => *speech,
            Target::Cluster(_) => Speech::Resp,
        }
    }

    /// The address and the stream of a client.
    pub(crate) fn place(&self, key: &str, client: usize) -> (String, String) {
        let key = key.to_owned();
        match self {
            Target::Single(address, _) => (address.clone(), key),
            Target::Cluster(_) => (self.address_of(&key), key),
            Target::Nats(leaders, _) => {
                // The subject also names the inbox for replies, so it must differ between clients.
                let stream = client % leaders.len();
                (leaders[stream].clone(), format!("s{stream}.{key}.{client}"))
            }
        }
    }

    /// The address of the node that serves a key.
    pub(crate) fn address_of(&self, key: &str) -> String {
        match self {
            Target::Single(address, _) => address.clone(),
            Target::Nats(leaders, _) => leaders[0].clone(),
            Target::Cluster(rows) => {
                let slot = slot_of(key.as_bytes());
                let row = rows.iter().find(|(first, last, _)| (*first..=*last).contains(&slot));
                row.map_or_else(|| rows[0].2.clone(), |(_, _, leader)| leader.clone())
            }
        }
    }

    /// Deletes the streams of a round, where rounds would pile up.
    pub(crate) async fn delete(&self, keys: &[String]) -> Result<()> {
        let seeds: Vec<String> = match self {
            Target::Single(address, Speech::Resp | Speech::RespWait) => vec![address.clone()],
            Target::Single(..) => return Ok(()),
            Target::Nats(leaders, _) => return super::nats::purge(leaders).await,
            Target::Cluster(rows) => rows.iter().map(|(_, _, leader)| leader.clone()).collect(),
        };
        let mut client = ClusterClient::new(&seeds, Duration::from_secs(10));
        for key in keys {
            client.insist(key, &["DEL", key], Duration::from_secs(20)).await.map_err(|e| anyhow!(e))?;
        }
        Ok(())
    }
}
