//! KEYS, SCAN and RANDOMKEY in a database that one shard holds. Keys that are due are left out.

use super::{cursor_position, short_cursor};
use crate::base::{Draw, glob};
use crate::command::ScanPage;
use crate::machine::Machine;
use crate::reply::{ELEMENT_BYTES, Reply, ReplyMeter, bulk};
use crate::values::Item;
use alloc::{string::ToString, vec};
use weir_types::SLOT_COUNT;

impl Machine {
    pub(crate) fn keys_matching(&self, now_ms: u64, pattern: &[u8], meter: &ReplyMeter) -> Reply {
        let items = self.keyspace.items_after(None);
        names(items.filter(|item| !item.is_due(now_ms) && glob::fits_key(pattern, item.key())), meter)
    }

    pub(crate) fn scan_page(&self, now_ms: u64, page: &ScanPage, meter: &ReplyMeter) -> Reply {
        let order = |position| cursor_position(short_cursor(position));
        let (next, items) = self.scan_items(now_ms, cursor_position(page.cursor), page.count, order);
        let fits = |item: &&Item| {
            let kind = item.type_name().as_bytes();
            page.pattern.as_ref().is_none_or(|pattern| glob::fits_key(pattern, item.key()))
                && page.type_name.as_ref().is_none_or(|wanted| wanted.eq_ignore_ascii_case(kind))
        };
        let cursor = Reply::Bulk(short_cursor(next).to_string().into());
        Reply::Array(vec![cursor, names(items.into_iter().filter(fits), meter)])
    }

    /// Picks a random slot, and returns a key from the first slot at or after it that has any.
    pub(crate) fn random_key(&self, now_ms: u64, luck: u64) -> Reply {
        let drawn = Draw::new(now_ms, luck).next();
        let first = (drawn % u64::from(SLOT_COUNT)) as u16;
        let before = self.keyspace.slots_from(0).take_while(|(slot, _)| *slot < first);
        let mut items = self.keyspace.slots_from(first).chain(before).flat_map(|(_, keys)| {
            let skip = (drawn >> 32) as usize % keys.len().max(1);
            keys.iter().skip(skip).chain(keys.iter().take(skip))
        });
        let found = items.find(|(item, ())| !item.is_due(now_ms));
        found.map_or(Reply::NilBulk, |(item, ())| bulk(item.key()))
    }
}

fn names<'a>(items: impl Iterator<Item = &'a Item>, meter: &ReplyMeter) -> Reply {
    let names = items.map_while(|item| meter.add(ELEMENT_BYTES).then(|| meter.copy(item.key()))?);
    Reply::Array(names.map(Reply::Bulk).collect())
}
