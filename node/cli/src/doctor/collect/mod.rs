//! Reads the facts from a cluster, with read-only commands of bounded number and size.

mod jobs;
mod link;
mod listing;
mod nodes;
mod streams;

pub(super) use listing::Listing;

use super::facts::{Fields, lookup};
use super::gap::{Fact, Gap};
use crate::connection::{Connection, Connector};
use crate::endpoint::{Endpoint, bracket_ipv6};
use link::Link;
use std::collections::BTreeMap;
use std::sync::Arc;
use weir_admin::StreamRow;
use weir_client::FromValue;
use weir_env::BoxStream;
use weir_env::time::Instant;
use weir_resp::ErrorKind;

/// Connections to the nodes of one cluster.
pub(super) struct Inspector {
    /// `None` within a node, where `entry` reaches every stream.
    connector: Option<Arc<Connector>>,
    /// The connection to `--url`.
    entry: Link,
    /// Its INFO.
    entry_info: Fact<Fields>,
    /// Connections to client ports, by advertised address.
    links: BTreeMap<String, Link>,
    /// The address of each shard's leader, from redirects.
    leaders: BTreeMap<u32, String>,
    /// Untried ports that may serve databases 1 to 15. The last is tried first.
    plain_addresses: Vec<String>,
    /// The connection for databases 1 to 15, unless `entry` is a plain port.
    plain: Link,
    /// The database that is selected on the plain port.
    selected: u8,
    /// When the streams were listed.
    listed: Instant,
}

impl Inspector {
    pub(super) async fn connect(endpoint: Endpoint) -> anyhow::Result<Inspector> {
        let connector = Connector::new(endpoint)?;
        let mut entry = Link(Ok(connector.connect(&connector.endpoint.address).await?));
        let entry_info = entry.info("server weir").await;
        entry.use_real_database_numbers().await;
        Ok(Inspector::new(Some(Arc::new(connector)), entry, entry_info))
    }

    /// Uses only `plain`, a connection to a plain port.
    pub(super) async fn over(plain: BoxStream, with_info: bool) -> Inspector {
        let mut entry = Link(Ok(Connection::over(plain, "this node")));
        let entry_info = if with_info { entry.info("clients weir").await } else { Ok(Fields::new()) };
        Inspector::new(None, entry, entry_info)
    }

    fn new(connector: Option<Arc<Connector>>, entry: Link, entry_info: Fact<Fields>) -> Inspector {
        let no_plain_port = "in an older release, databases 1 to 15 need a plain port: pass one in --url";
        Inspector {
            connector,
            entry,
            entry_info,
            links: BTreeMap::new(),
            leaders: BTreeMap::new(),
            plain_addresses: Vec::new(),
            plain: Link(Err(Gap::new(no_plain_port))),
            selected: 0,
            listed: Instant::now(),
        }
    }

    /// Streams that have not been inspected after this long are reported as not checked. A console request ends sooner.
    pub(super) fn time_limit(&self) -> std::time::Duration {
        std::time::Duration::from_secs(if self.connector.is_some() { 60 } else { 15 })
    }

    /// Those of all nodes, if the plain port has reported them.
    pub(super) fn blocked_clients(&self) -> u64 {
        lookup(&self.entry_info, "blocked_clients").unwrap_or(0)
    }

    fn entry_field(&self, name: &str) -> Option<&str> {
        self.entry_info.as_ref().ok()?.get(name).map(String::as_str)
    }

    fn entry_is_plain(&self) -> bool {
        self.connector.is_none() || self.entry_field("redis_mode") == Some("standalone")
    }

    /// Sends `words`, the stream's key and `rest` to a node that serves the stream.
    async fn call_on<T: FromValue>(&mut self, row: &StreamRow, words: &str, rest: &[&[u8]]) -> Fact<T> {
        let args: Vec<&[u8]> = [&row.key.0[..]].into_iter().chain(rest.iter().copied()).collect();
        if row.db != 0 || self.entry_is_plain() {
            return self.select(row.db).await?.call(words, &args).await;
        }
        let reply = self.leader(row.shard).await.call(words, &args).await;
        let Err(Gap { kind: ErrorKind::Moved(address), .. }) = &reply else { return reply };
        self.leaders.insert(row.shard, bracket_ipv6(address.to_owned()));
        self.leader(row.shard).await.call(words, &args).await
    }

    async fn leader(&mut self, shard: u32) -> &mut Link {
        use std::collections::btree_map::Entry;
        let (Some(address), Some(connector)) = (self.leaders.get(&shard), &self.connector) else {
            return &mut self.entry;
        };
        match self.links.entry(address.clone()) {
            Entry::Occupied(link) => link.into_mut(),
            Entry::Vacant(place) => place.insert(Link::open(connector, address).await),
        }
    }

    async fn select(&mut self, db: u8) -> Fact<&mut Link> {
        let is_entry = self.entry_is_plain();
        while !is_entry
            && self.plain.0.is_err()
            && let Some(connector) = &self.connector
            && let Some(address) = self.plain_addresses.pop()
        {
            let mut link = Link::open(connector, &address).await;
            let cluster_id = link.info("weir").await.ok().and_then(|mut info| info.remove("cluster_id"));
            if cluster_id.is_some() && cluster_id.as_deref() == self.entry_field("cluster_id") {
                link.use_real_database_numbers().await;
                match link.call::<()>(&format!("SELECT {db}"), &[]).await {
                    Err(Gap { kind: ErrorKind::ClusterMode, .. }) => {}
                    reply => (self.plain, self.selected) = (link, if reply.is_ok() { db } else { 0 }),
                }
            }
        }
        let link = if is_entry { &mut self.entry } else { &mut self.plain };
        if self.selected != db {
            link.call::<()>(&format!("SELECT {db}"), &[]).await?;
            self.selected = db;
        }
        Ok(link)
    }
}
