//! `weir dlq list` without a key.
//!
//! A stream holds dead letters if another stream names it for that, or if its first entry is one.

use super::list;
use super::stream::DeadLetters;
use crate::connection::Connector;
use crate::endpoint::Endpoint;
use crate::progress::{Meter, PROGRESS_AFTER};
use crate::streams::fetch;
use crate::terminal::{CheckFailed, print};
use clap::ArgMatches;
use std::collections::BTreeSet;
use weir_admin::dlq::{Filter, Scan};
use weir_admin::{Name, StreamOrder, StreamQuery, StreamRow};
use weir_env::time::Instant;
use weir_stream::Database;

pub(super) async fn run(matches: &ArgMatches) -> anyhow::Result<()> {
    let (endpoint, only) = Endpoint::with_database(matches)?;
    let connector = Connector::new(endpoint)?;
    let (mut listed, mut gap) = (0, None);
    for db in (0..Database::COUNT).filter(|db| only.is_none_or(|only| only == *db)) {
        // A reader of the output may take longer than the node's idle timeout.
        let mut connection = connector.connect(&connector.endpoint.address).await?;
        let mut query = StreamQuery {
            db: Some(db),
            sort: StreamOrder::Length,
            count: StreamQuery::ROWS_MAX,
            ..StreamQuery::default()
        };
        let mut list = fetch(&mut connection, &query).await?;
        if list.streams.iter().map(|row| row.length).sum::<u64>() < list.totals.length {
            gap = Some(
                "the list may be incomplete: beyond a database's 10,000 longest streams, only keys that contain `dead` were searched. Pass the key",
            );
            query.pattern = Some(Name(b"*dead*".to_vec()));
            list.streams.extend(fetch(&mut connection, &query).await?.streams);
        }
        if !list.missing_shards.is_empty() {
            gap = Some("the list is incomplete, because a shard has no reachable leader: see `weir status`");
        }
        if list.totals.length > 0 {
            let mut letters = DeadLetters::connect(matches, Some(db)).await?;
            for key in with_letters(&mut letters, &list.streams).await? {
                letters.key = key.into();
                listed += list::run(&mut letters, matches).await?;
            }
        }
    }
    if listed == 0 && !matches.get_flag("json") {
        print("No dead letters match.")?;
    }
    gap.map_or(Ok(()), |why| Err(CheckFailed(why).into()))
}

async fn with_letters(letters: &mut DeadLetters, rows: &[StreamRow]) -> anyhow::Result<BTreeSet<Vec<u8>>> {
    let (mut keys, started, mut meter) = (BTreeSet::new(), Instant::now(), None);
    for (at, row) in rows.iter().enumerate() {
        keys.extend(row.dead_letters.iter().map(|target| target.key.0.clone()));
        if started.elapsed() >= PROGRESS_AFTER {
            meter
                .get_or_insert_with(|| Meter::new(0))
                .say(&format!("searching: {at} of {} streams", rows.len()));
        }
        if row.length > 0 && row.key_bytes.is_none() && !keys.contains(&row.key.0) {
            let mut scan = Scan::start(&mut letters.link, (&row.key).into(), Filter::default()).await?;
            if scan.next_page(&mut letters.link, 1).await?.is_some_and(|page| !page.is_empty()) {
                keys.insert(row.key.0.clone());
            }
        }
    }
    Ok(keys)
}
