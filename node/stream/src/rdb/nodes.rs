//! Encodes blocks of entries as the nodes of a stream.

use super::listpack::Listpack;
use super::streams::MASTER_FIELDS;
use super::{BackLengths, put_raw_id, put_string};
use crate::command::fragment::EntryBlock;
use crate::containers::{Block, EntryView};
use alloc::vec::Vec;
use weir_types::EntryId;

/// Appends a block as one node of a stream. Returns whether its bytes depend on `style`, or `None` if it is malformed.
pub fn put_node(out: &mut Vec<u8>, block: &EntryBlock, style: BackLengths) -> Option<bool> {
    Some(put_block(out, &block.unpack()?, style))
}

/// Appends a block's live entries. Deleted ones are omitted.
pub(super) fn put_block(out: &mut Vec<u8>, block: &Block, style: BackLengths) -> bool {
    let master = block.first_live().unwrap_or(block.first);
    let mut list = Listpack::new(block.bytes.len() * 2, style);
    list.push_int(block.live.into());
    list.push_int(0);
    let names = block.names();
    list.push_int(names.len() as i64);
    names.iter().for_each(|name| list.push_str(name));
    list.push_int(0);
    for entry in block.iter().filter(|entry| !entry.deleted) {
        put_entry(&mut list, master, &entry);
    }
    let mut key = Vec::with_capacity(16);
    put_raw_id(&mut key, master);
    put_string(out, &key);
    let depends_on_style = list.depends_on_style;
    put_string(out, &list.finish());
    depends_on_style
}

fn put_entry(list: &mut Listpack, master: EntryId, entry: &EntryView<'_>) {
    let (shared, fields) = (entry.has_names_of_block(), entry.fields() as i64);
    list.push_int(if shared { MASTER_FIELDS } else { 0 });
    list.push_int(entry.id.ms.wrapping_sub(master.ms) as i64);
    list.push_int(entry.id.seq.wrapping_sub(master.seq) as i64);
    if shared {
        entry.strings().skip(1).step_by(2).for_each(|value| list.push_str(value));
        list.push_int(fields + 3);
    } else {
        list.push_int(fields);
        entry.strings().for_each(|string| list.push_str(string));
        list.push_int(2 * fields + 4);
    }
}
