//! Repacks the blocks in which a few waiting jobs remain among many finished ones. See ADR 0052.
//!
//! The leader reads the blocks and logs their live entries, because apply cannot read a cold block.

use crate::cold::{BlockRef, Scanner};
use crate::command::fragment::EntryBlock;
use crate::command::{Command, Key, Repack, RepackMark, RepackedRun, Rule, Settings};
use crate::containers::Block;
use crate::machine::Machine;
use crate::reply::Reply;
use crate::stream::{EntryStore, Stream};
use alloc::{boxed::Box, vec::Vec};
use weir_types::{Database, EntryId};

/// A stream is repacked once its deleted entries take this much more space than its live ones.
const WASTE_BYTES_MIN: u64 = 32 << 10;
/// One command replaces blocks of at most this size, and so logs about half of it at most.
const RUN_BYTES_MAX: u64 = 512 << 10;

/// A stream that needs repacking, and how far that has come.
#[doc(hidden)]
#[derive(Debug)]
pub struct SparseStream {
    database: Database,
    key: Key,
    next: EntryId,
    /// Whether its mark covers all of its entries.
    is_marked: bool,
}

impl SparseStream {
    /// The command that must be applied before [`Machine::next_repack`], if any.
    pub fn mark_command(&self) -> Option<Command> {
        (!self.is_marked).then(|| self.command(None))
    }

    fn command(&self, run: Option<RepackedRun>) -> Command {
        Command::Repack(Box::new(Repack { key: self.key.clone(), run })).in_database(self.database)
    }
}

impl Machine {
    /// Whether [`Machine::sparse_streams`] can find anything. Takes constant time.
    #[doc(hidden)]
    pub fn may_have_sparse_streams(&self) -> bool {
        let stats = self.stats();
        self.rules.has(Rule::RepackSparseBlocks)
            && !self.is_read_only()
            && stats.sealed_bytes + stats.cold_bytes > WASTE_BYTES_MIN
    }

    /// The streams with groups that consist mostly of deleted entries. Visits many keys: use a clone.
    #[doc(hidden)]
    pub fn sparse_streams(&self) -> Vec<SparseStream> {
        let is_sparse = |stream: &&Stream| {
            let (all, live) = stream.entries.sealed_sizes();
            all > 2 * live + WASTE_BYTES_MIN && !stream.groups.is_empty() && !self.awaits_restore(stream)
        };
        let mut found = Vec::new();
        for (database, keys) in self.keyspace.in_use().filter(|_| self.may_have_sparse_streams()) {
            for item in keys.items_of_slots(|stats| stats.sealed_bytes + stats.cold_bytes > WASTE_BYTES_MIN) {
                if let Some(stream) = item.stream().filter(is_sparse) {
                    let key = Key::copy_from_slice(item.key());
                    let is_marked =
                        stream.repack_mark().is_some_and(|mark| mark.last_id == stream.entries.last_id);
                    found.push(SparseStream { database, key, next: EntryId::MIN, is_marked });
                }
            }
        }
        found
    }

    /// The command that repacks the next sparse blocks of a stream. It passes over unreadable ones. Reads from disk: use
    /// a clone.
    #[doc(hidden)]
    pub fn next_repack(&self, sparse: &mut SparseStream) -> Option<Command> {
        let stream = self.keyspace.database(sparse.database)?.get(&sparse.key)?.stream()?;
        let mark = stream.repack_mark()?;
        loop {
            let run = next_run(&stream.entries, sparse.next, mark.last_id);
            let (first, last) = (run.first()?.first(), run.last()?.last());
            sparse.next = last.next()?;
            if is_worth_repacking(&run)
                && let Some(dense) = dense_blocks(&run, &self.settings)
            {
                return Some(sparse.command(Some(RepackedRun { mark, first, last, dense })));
            }
        }
    }

    /// Replies with 1, or with 0 if the stream is no longer the one that the leader read.
    pub(crate) fn repack(&mut self, Repack { key, run }: &Repack) -> Reply {
        let stream = self.keyspace.stream(key).ok().flatten();
        let Some(stream) = stream.filter(|stream| !self.awaits_restore(stream)) else { return Reply::Int(0) };
        if let Some(run) = run {
            let is_same = stream.repack_mark() == Some(run.mark);
            let dense = is_same.then(|| replacement(&stream.entries, run.first, run.last, &run.dense));
            let Some((first, last, dense)) = dense.flatten() else { return Reply::Int(0) };
            self.keyspace.change_stream(key, |stream| stream.entries.replace_blocks(first, last, dense));
        } else {
            let mark = RepackMark { last_id: stream.entries.last_id, version: self.keyspace.version() };
            self.keyspace.change_stream(key, |stream| stream.delivery_mut().scans.repack = Some(mark));
        }
        Reply::Int(1)
    }
}

/// The next consecutive blocks of which the first and the last have deleted entries. Those between them are included
/// even if they have none, because each gap would split an extent.
fn next_run(entries: &EntryStore, from: EntryId, last: EntryId) -> Vec<BlockRef<'_>> {
    let is_dense = |block: &BlockRef<'_>| block.live_bytes() == block.bytes();
    let (mut run, mut bytes) = (Vec::new(), 0);
    for block in
        entries.sealed_blocks(from, last).take_while(|block| block.last() <= last).skip_while(is_dense)
    {
        bytes += block.bytes();
        if bytes > RUN_BYTES_MAX && !run.is_empty() {
            break;
        }
        run.push(block);
    }
    while run.pop_if(|block| is_dense(block)).is_some() {}
    run
}

/// Whether the run would shrink to about half, even if its entries no longer shared their field names.
fn is_worth_repacking(run: &[BlockRef<'_>]) -> bool {
    let strings = |block: &BlockRef<'_>| block.entries().map(|entry| entry.size().1 as u64).sum();
    let kept: u64 = run.iter().map(|block| block.live_bytes().max(strings(block))).sum();
    2 * kept < run.iter().map(BlockRef::bytes).sum()
}

/// The live entries of `run` in as few blocks as possible. Returns `None` if a block is unreadable.
pub(super) fn dense_blocks(run: &[BlockRef<'_>], settings: &Settings) -> Option<Vec<EntryBlock>> {
    let (entries_max, bytes_max) = (settings.stream_node_max_entries, settings.stream_node_max_bytes);
    let (mut dense, mut scanner) = (Vec::<Block>::new(), Scanner::default());
    for block in run {
        let block = block.load(&mut |extent| scanner.read(extent))?;
        for entry in block.iter().filter(|entry| !entry.deleted) {
            let fields = Vec::from_iter(entry.strings());
            match dense.last_mut().filter(|last| !last.is_full_for(&fields, entries_max, bytes_max)) {
                Some(last) => last.append(entry.id, &fields),
                None => dense.push(Block::new(entry.id, &fields, 0)),
            }
        }
    }
    Some(dense.iter().map(|block| EntryBlock::of(block, false)).collect())
}

/// The range of IDs to replace, and its new blocks without the entries deleted since the leader read them.
/// Returns `None` if the range has changed in any other way.
pub(super) fn replacement(
    entries: &EntryStore,
    first: EntryId,
    last: EntryId,
    logged: &[EntryBlock],
) -> Option<(EntryId, EntryId, Vec<Block>)> {
    let current = Vec::from_iter(entries.sealed_blocks(first, last));
    let live = Vec::from_iter(current.iter().flat_map(|block| block.entries()).map(|entry| entry.id()));
    let mut dense = Vec::new();
    for block in logged {
        dense.extend(block.unpack()?.with_only(|id| live.binary_search(&id).is_ok()));
    }
    let is_complete = dense.iter().flat_map(Block::iter).map(|entry| entry.id).eq(live);
    is_complete.then_some((current.first()?.first(), current.last()?.last(), dense))
}
