//! Picks the streams to inspect, with a fixed number of `WEIR STREAMS` calls.

use super::Inspector;
use crate::doctor::facts::{Keyspace, LAG_MIN, TagUse};
use crate::doctor::gap::{Fact, Gap};
use crate::doctor::usage::Size;
use bytes::Bytes;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use weir_admin::{Name, StreamList, StreamReport, StreamRow};
use weir_env::time::{Instant, sleep};
use weir_resp::ErrorKind;
use weir_types::hash_tag;

/// The least time between the two readings of a large lag, or of failing jobs.
pub(super) const LAG_INTERVAL: Duration = Duration::from_secs(1);

pub(in crate::doctor) struct Listing {
    pub(in crate::doctor) keyspace: Keyspace,
    pub(in crate::doctor) worst: Vec<StreamRow>,
    pub(in crate::doctor) missing_shards: BTreeSet<u32>,
}

impl Inspector {
    /// Finds up to `count` streams, taking turns between the rankings.
    pub(in crate::doctor) async fn list(&mut self, count: usize, db: Option<u8>) -> Fact<Listing> {
        let scope = db.map(|db| format!(" DB {db}")).unwrap_or_default();
        let first = self.streams(&format!("SORT bytes COUNT {count}{scope}"), &[]).await?;
        let (totals, now_ms) = (first.totals, first.now_ms);
        let largest = first.streams.first().map(Size::of).unwrap_or_default();
        let common_tag = self.common_tag(&first.streams).await;
        let mut missing_shards = BTreeSet::from_iter(first.missing_shards);
        let mut rankings = vec![first.streams];
        if totals.streams > count as u64 {
            for order in ["lag", "pending", "oldest"] {
                let list = self.streams(&format!("SORT {order} COUNT {count}{scope}"), &[]).await?;
                missing_shards.extend(list.missing_shards);
                rankings.push(list.streams);
            }
            let mut by_consumers = rankings.concat();
            by_consumers.sort_by_key(|row| Reverse(row.consumers));
            rankings.push(by_consumers);
        }
        let mut seen = BTreeSet::new();
        let in_turns = (0..count).flat_map(|rank| rankings.iter().filter_map(move |rows| rows.get(rank)));
        let worst: Vec<_> =
            in_turns.filter(|row| seen.insert((row.db, &row.key))).take(count).cloned().collect();
        self.listed = Instant::now();
        if worst.iter().any(|row| row.lag >= LAG_MIN) {
            sleep(LAG_INTERVAL).await;
        }
        Ok(Listing { keyspace: Keyspace { now_ms, totals, largest, common_tag }, worst, missing_shards })
    }

    pub(in crate::doctor) async fn list_one(&mut self, db: u8, key: &Name) -> Fact<Listing> {
        let StreamList { streams: worst, totals, now_ms, missing_shards, .. } =
            self.streams(&format!("DB {db} KEY"), &[&key.0[..]]).await?;
        self.listed = Instant::now();
        if totals.lag >= LAG_MIN {
            sleep(LAG_INTERVAL).await;
        }
        let keyspace = Keyspace { now_ms, totals, largest: Size::default(), common_tag: Ok(None) };
        Ok(Listing { keyspace, worst, missing_shards: BTreeSet::from_iter(missing_shards) })
    }

    pub(super) async fn streams(&mut self, options: &str, rest: &[&[u8]]) -> Fact<StreamList> {
        Ok(self.report(options, rest).await?.list)
    }

    pub(super) async fn report(&mut self, options: &str, rest: &[&[u8]]) -> Fact<StreamReport> {
        let reply: Bytes =
            self.entry.call(&format!("WEIR STREAMS {options}"), rest).await.map_err(|why| {
                match why.kind {
                    ErrorKind::UnknownSubcommand => {
                        Gap::new("the node in --url runs an older release, which cannot list streams")
                    }
                    _ => why,
                }
            })?;
        serde_json::from_slice(&reply)
            .map_err(|error| Gap::new(format!("cannot read the list of streams: {error}")))
    }

    /// If most of `rows` in database 0 share a tag, counts its use among all streams.
    async fn common_tag(&mut self, rows: &[StreamRow]) -> Fact<Option<TagUse>> {
        let mut uses = BTreeMap::<&[u8], usize>::new();
        rows.iter()
            .filter(|row| row.db == 0)
            .for_each(|row| *uses.entry(hash_tag(&row.key.0)).or_default() += 1);
        let all: usize = uses.values().sum();
        let Some((tag, _)) = uses.into_iter().find(|(_, count)| *count > 1 && count * 2 > all) else {
            return Ok(None);
        };
        let escaped = tag.iter().flat_map(|byte| [b'\\', *byte]);
        let pattern: Vec<u8> = b"*{".iter().copied().chain(escaped).chain(*b"}*").collect();
        let tagged = self.streams("DB 0 COUNT 1 MATCH", &[&pattern[..]]).await?.totals.streams;
        let streams = self.streams("DB 0 COUNT 1", &[]).await?.totals.streams;
        Ok(Some(TagUse { tag: Name::from(tag), tagged, streams }))
    }
}
