//! SCAN, KEYS and RANDOMKEY over the shards of a [`Scope`].
//!
//! A cursor is a position in an ordering by slot and key hash ([`weir_stream::scan_position`]), so it means the same on
//! every node and after a change of leaders. Shards have no slots in common. Their results are merged into one range of
//! that ordering, which ends at the lowest position where a shard stopped.

use super::cluster::scope::Scope;
use super::plain_port::read_shards;
use crate::node::Node;
use bytes::Bytes;
use std::sync::Arc;
use weir_command::ScanCall;
use weir_stream::{Query, Reply, cursor_position, glob, scan_position, short_cursor};

/// The most keys that one call visits, whatever its COUNT is. COUNT is only a hint, and a long scan would delay the
/// shards.
const COUNT_MAX: u64 = 10_000;

/// The keys of one range of the scan order, each with its type.
struct Stretch {
    keys: Vec<(Bytes, &'static str)>,
    /// The cursor of the next range, or 0 after the last key.
    next: u64,
}

pub(super) async fn scan(node: &Arc<Node>, call: &ScanCall, scope: &Scope) -> Reply {
    let stretch = match page(node, call.cursor, call.count.min(COUNT_MAX), scope).await {
        Ok(stretch) => stretch,
        Err(refused) => return refused,
    };
    let fits = |(key, kind): &(Bytes, &str)| {
        call.pattern.as_ref().is_none_or(|pattern| glob::fits_key(pattern, key))
            && call.type_name.as_ref().is_none_or(|wanted| wanted.eq_ignore_ascii_case(kind.as_bytes()))
    };
    let keys = stretch.keys.into_iter().filter(fits).map(|(key, _)| Reply::Bulk(key)).collect();
    Reply::Array(vec![Reply::Bulk(Bytes::from(stretch.next.to_string())), Reply::Array(keys)])
}

pub(super) async fn keys(node: &Arc<Node>, pattern: &[u8], scope: &Scope) -> Reply {
    let mut found = Vec::new();
    let mut cursor = 0;
    loop {
        let stretch = match stretch(node, cursor, COUNT_MAX, scope).await {
            Ok(stretch) => stretch,
            Err(refused) => return refused,
        };
        let fitting = stretch.keys.into_iter().filter(|(key, _)| glob::fits_key(pattern, key));
        found.extend(fitting.map(|(key, _)| Reply::Bulk(key)));
        cursor = stretch.next;
        if cursor == 0 {
            return Reply::Array(found);
        }
    }
}

/// RANDOMKEY: returns the first key after a random position, or else the first key of all.
pub(super) async fn random_key(node: &Arc<Node>, scope: &Scope) -> Reply {
    let drawn = (node.env.rng.u64() >> 2).max(1);
    for mut cursor in [drawn, 0] {
        // A stretch is empty if its keys have expired, and on a standby all may stay for long.
        let mut count = 1;
        loop {
            let stretch = match stretch(node, cursor, count, scope).await {
                Ok(stretch) => stretch,
                Err(refused) => return refused,
            };
            if let Some((key, _)) = stretch.keys.into_iter().next() {
                return Reply::Bulk(key);
            } else if stretch.next == 0 {
                break;
            }
            (cursor, count) = (stretch.next, COUNT_MAX.min(count * 4));
        }
    }
    Reply::NilBulk
}

/// As [`stretch`], but the plain port's cursors are short.
async fn page(node: &Arc<Node>, cursor: u64, mut count: u64, scope: &Scope) -> Result<Stretch, Reply> {
    if *scope != Scope::All {
        return stretch(node, cursor, count, scope).await;
    }
    let start = cursor_position(cursor);
    loop {
        let Stretch { mut keys, next } = stretch(node, start, count, scope).await?;
        let end = cursor_position(short_cursor(next));
        if next == 0 || end > start {
            keys.retain(|(key, _)| next == 0 || scan_position(key) < end);
            return Ok(Stretch { keys, next: short_cursor(next) });
        }
        // These keys all have the same short cursor.
        count = count.saturating_mul(2);
    }
}

/// About `count` keys from `cursor` on, in order.
async fn stretch(node: &Arc<Node>, cursor: u64, count: u64, scope: &Scope) -> Result<Stretch, Reply> {
    let mut found: Vec<(u64, Bytes, &'static str)> = Vec::new();
    let mut next = 0;
    for reply in read_shards(node, &Query::Scan { cursor, count }, scope).await? {
        let Reply::Array(rows) = reply else { continue };
        let mut rows = rows.into_iter();
        if let Some(Reply::Int(stopped)) = rows.next()
            && stopped > 0
        {
            next = if next == 0 { stopped as u64 } else { next.min(stopped as u64) };
        }
        while let (Some(Reply::Bulk(key)), Some(Reply::Simple(kind))) = (rows.next(), rows.next()) {
            found.push((scan_position(&key), key, kind));
        }
    }
    found.retain(|(position, ..)| next == 0 || *position < next);
    found.sort_unstable();
    Ok(Stretch { keys: found.into_iter().map(|(_, key, kind)| (key, kind)).collect(), next })
}
