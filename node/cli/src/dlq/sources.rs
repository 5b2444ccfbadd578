//! Distinguishes a dead-letter stream that has had no letter yet from a wrong key or database. Neither exists as a key.

use crate::connection::Connector;
use crate::endpoint::Endpoint;
use crate::link::{self, Link};
use crate::streams::fetch;
use weir_admin::dlq::{Connection, Policy, default_key};
use weir_admin::{Name, StreamQuery};

/// Whether a stream in the database of `link` may send its dead letters to `key`. True if there are too many to check.
pub(super) async fn may_exist(endpoint: Endpoint, link: &mut Link, key: &[u8]) -> anyhow::Result<bool> {
    let connector = Connector::new(endpoint)?;
    let mut connection = connector.connect(&connector.endpoint.address).await?;
    let query =
        StreamQuery { db: Some(link.database), count: StreamQuery::ROWS_MAX, ..StreamQuery::default() };
    let mut list = fetch(&mut connection, &query).await?;
    if link.database == 0 && list.totals.streams > list.streams.len() as u64 {
        // In this database, a source shares the key's hash tag.
        let tag: Vec<u8> = weir_types::hash_tag(key).iter().flat_map(|byte| [b'\\', *byte]).collect();
        let pattern = Some(Name([&b"*"[..], &tag[..], &b"*"[..]].concat()));
        list = fetch(&mut connection, &StreamQuery { pattern, ..query }).await?;
    }
    // A source is in the key's shard, so other shards may be missing.
    let is_partial = list.totals.streams > list.streams.len() as u64;
    if is_partial || list.streams.iter().any(|row| default_key(&row.key.0) == key) {
        return Ok(true);
    }
    let is_default_name = key.starts_with(b"{") && key.ends_with(b"}:dead");
    for row in list.streams.iter().filter(|row| row.group_count > 0) {
        let groups = link.client.xinfo_groups(&row.key.0).await?;
        for group in groups {
            let reply = link.call(link::read("XINFO POLICY", &row.key, [group.name])).await?;
            let may_send = match Policy::parse(&reply)?.and_then(|policy| policy.dead_letter) {
                Some(target) => target.0 == key,
                // A Rust worker can write letters to a key of its choice, which the server does not know.
                None => !is_default_name || weir_types::key_slot(&row.key.0) == weir_types::key_slot(key),
            };
            if may_send {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
