//! Caches keys with CLIENT TRACKING on one node, while a second connection writes them and lets them expire.

use std::{collections::BTreeMap, time::Duration};

use rand::RngExt;
use tokio::time::{Instant, sleep, timeout};
use turmoil::net::TcpStream;
use weir_resp::{Connection, Value};

use super::{Phase, Worker, command, in_script};
use crate::{
    cluster::PLAIN_PORT,
    invariants::caches_converge,
    world::{net::dial, pick},
};

const PATIENCE: Duration = Duration::from_secs(2);
const TTL: Duration = Duration::from_millis(150);

/// Any failure of the connection drops the cache, as it does in a client library.
struct Cache {
    connection: Connection<TcpStream>,
    values: BTreeMap<String, Value>,
    opts_in: bool,
}

pub(super) async fn run(mut me: Worker) {
    me.client.patience = PATIENCE;
    let keys: Vec<_> =
        me.stage.keys.iter().take(4).map(|tag| format!("cached:{}{{{tag}}}", me.name)).collect();
    let mut cache = None;
    while me.again().await {
        cache = match cache {
            None => Cache::open(&mut me).await,
            Some(mut cache) => step(&mut me, &mut cache, &keys).await.map(|()| cache),
        };
    }
    sleep(TTL).await;
    while me.stage.phase.get() < Phase::Healed {
        sleep(Duration::from_millis(20)).await;
    }
    if let Some(cache) = cache {
        verify(&me, cache, &keys).await;
    }
}

/// Reads a key during a write to it, and again afterwards.
async fn step(me: &mut Worker, cache: &mut Cache, keys: &[String]) -> Option<()> {
    let key = pick(me.client.rng(), keys);
    // Another write would make up for a lost invalidation.
    if cache.staleness(key).await?.is_some() {
        return Some(());
    }
    let set = format!("SET {key} {}", me.stage.recorder.token());
    let write = match me.client.rng().random_range(0..4u32) {
        0 => command(&format!("DEL {key}")),
        1 => command(&format!("{set} PX {}", TTL.as_millis())),
        2 => in_script(key, &[command(&set)]),
        _ => command(&set),
    };
    let (fate, filled) = tokio::join!(me.client.attempt(key, &write), cache.fill(key));
    me.stage.recorder.count_call();
    me.stage.trace.line(&me.name, format_args!("{} > {fate:?}", write.join(" ")));
    filled?;
    cache.fill(key).await
}

async fn verify(me: &Worker, mut cache: Cache, keys: &[String]) -> Option<()> {
    me.stage.recorder.count_events("verified cache entries", cache.values.len() as u64);
    let started = Instant::now();
    for key in keys {
        while let Some((cached, stored)) = cache.staleness(key).await? {
            if let Err(text) = caches_converge::check(key, &cached, &stored, started.elapsed()) {
                me.stage.recorder.violation(caches_converge::NAME, text);
                return None;
            }
            sleep(Duration::from_millis(100)).await;
        }
    }
    Some(())
}

impl Cache {
    async fn open(me: &mut Worker) -> Option<Cache> {
        let (host, _) = pick(me.client.rng(), &me.stage.nodes).0.rsplit_once(':')?;
        let stream =
            timeout(PATIENCE, dial(&me.stage.grid, &format!("{host}:{PLAIN_PORT}"))).await.ok()?.ok()?;
        let opts_in = me.client.rng().random();
        let mut cache = Cache { connection: Connection::new(stream), values: BTreeMap::new(), opts_in };
        cache.call("HELLO 3").await?;
        let mode = if opts_in { "OPTIN" } else { "BCAST PREFIX cached:" };
        cache.call(&format!("CLIENT TRACKING ON {mode}")).await?.error().is_none().then_some(cache)
    }

    async fn fill(&mut self, key: &str) -> Option<()> {
        if self.opts_in {
            self.call("CLIENT CACHING YES").await?;
        }
        let value = self.call(&format!("GET {key}")).await?;
        if value.error().is_none() {
            self.values.entry(key.to_owned()).or_insert(value);
        }
        Some(())
    }

    /// The cached and the stored value, if they differ. This read tracks nothing.
    async fn staleness(&mut self, key: &str) -> Option<Option<(Value, Value)>> {
        let stored = self.call(&format!("GET {key}")).await?;
        let cached = self.values.get(key).filter(|cached| **cached != stored && stored.error().is_none());
        Some(cached.map(|cached| (cached.clone(), stored)))
    }

    /// Applies the invalidations that precede the reply.
    async fn call(&mut self, line: &str) -> Option<Value> {
        timeout(PATIENCE, self.connection.send(&command(line))).await.ok()?.ok()?;
        let deadline = Instant::now() + PATIENCE;
        loop {
            match tokio::time::timeout_at(deadline, self.connection.receive()).await.ok()?.ok()? {
                Value::Push(ref push) if let [_, Value::Array(keys)] = &push[..] => {
                    self.values.retain(|key, _| !keys.contains(&Value::Bulk(key.clone().into())));
                }
                Value::Push(_) => self.values.clear(),
                reply => return Some(reply),
            }
        }
    }
}
