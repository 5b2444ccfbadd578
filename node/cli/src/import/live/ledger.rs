//! The names of the keys and libraries that a following import has written. It deletes no others.

use super::replay::target_database_position;
use super::rewrite::is;
use super::sync::out_of_sync;
use crate::import::functions::name_of;
use crate::terminal::{key_name_in, note};
use crate::transfer::{Loader, Name, Sink, Throughput, Write, starts_key, withdraws_key};
use anyhow::{Result, ensure};
use bytes::Bytes;
use std::collections::{BTreeSet, HashMap, HashSet};
use weir_migration::load::parse_write;
use weir_stream::transfer::{Change, Fragment};
use weir_stream::{AddId, Command, Database, EntryId, load_functions};

/// Beyond this much memory the names are dropped. The import goes on, but cannot repeat a flush or sync again.
const BYTES_MAX: usize = 4 << 30;
/// The memory of a name besides its bytes.
const NAME_BYTES: usize = 100;
/// This many keys that may have become empty are looked up together.
const DOUBTFUL_MAX: usize = 16 << 10;
/// The commands of one log entry.
const STEP_WRITES: usize = 4096;
/// The commands after which a key may hold another stream, or none.
const REPLACING: [&str; 7] = ["DEL", "UNLINK", "RENAME", "RENAMENX", "MOVE", "COPY", "RESTORE"];

#[derive(Default)]
pub(super) struct Ledger {
    keys: HashSet<Name>,
    bytes: usize,
    /// Those of `keys` that a write may have deleted, such as a list by its last pop.
    doubtful: HashSet<Name>,
    /// For each stream of `keys` that has had entries.
    seen: HashMap<Name, Seen>,
    pub(super) libraries: BTreeSet<String>,
}

/// The first and the last entry that were imported into a stream.
#[derive(Clone, Copy)]
pub(super) struct Seen {
    /// A stream that was created again never had it.
    pub(super) first: EntryId,
    /// A stream that was loaded from an older file has not reached it.
    pub(super) last: EntryId,
    /// At least so many entries were ever added to the stream.
    pub(super) added: u64,
}

/// Enters the keys that pass through it.
pub(super) struct Recorder<'a, S>(pub(super) &'a mut Ledger, pub(super) &'a mut S);

impl<S: Sink> Sink for Recorder<'_, S> {
    async fn push(&mut self, fragment: Fragment) -> Result<()> {
        let name = (fragment.database(), fragment.key.clone());
        if withdraws_key(&fragment) {
            self.0.remove(&name);
        } else if starts_key(&fragment) {
            self.0.insert(&name);
        }
        for change in &fragment.changes {
            if let Change::Block(block) = change {
                self.0.record_entries(&name, block.first, block.last);
            } else if let Change::Stream(info) = change
                && let Some(seen) = self.0.seen.get_mut(&name)
            {
                seen.added = info.entries_added;
            }
        }
        self.1.push(fragment).await
    }
}

impl Ledger {
    pub(super) fn keys(&self) -> Result<&HashSet<Name>> {
        ensure!(!self.has_overflowed(), "the source has too many keys to repeat a flush or to sync again");
        Ok(&self.keys)
    }

    /// Runs the source's writes as [`Loader::run`] does. A key that the source creates while the cluster has another of
    /// that name is a conflict, which only `replace` overwrites.
    pub(super) async fn run(
        &mut self,
        loader: &mut Loader,
        mut writes: Vec<Vec<Write>>,
        replace: bool,
    ) -> Result<Vec<(Write, String)>> {
        let (mut created, mut deleted, mut absent) = (HashSet::new(), HashSet::new(), HashSet::new());
        for write in writes.iter_mut().flatten() {
            if is(&write.args[0], "DEL") || is(&write.args[0], "UNLINK") {
                // Redis replicates all the names, including those that it did not have.
                let names = write.args.split_off(1).into_iter().map(|key| (write.database, key));
                let names: Vec<Name> =
                    names.filter(|name| self.may_have(name) || created.contains(name)).collect();
                for name in names {
                    write.args.push(name.1.clone());
                    deleted.insert(name);
                }
                continue;
            }
            for name in written_keys(write) {
                loader.pause_expiry(name.0).await.map_err(out_of_sync)?;
                deleted.remove(&name);
                if may_delete(&write.args[0]) && !self.doubtful.contains(&name) {
                    self.doubtful.insert(detached(&name));
                }
                if !self.may_have(&name) {
                    created.insert(name);
                }
            }
            absent.extend(combined_keys(write).into_iter().filter(|name| !self.may_have(name)));
        }
        absent.retain(|name| !created.contains(name));
        if !absent.is_empty()
            && let Some((database, key)) =
                loader.existing(&absent).await.map_err(out_of_sync)?.unwrap_or_default().pop()
        {
            let key = key_name_in(database, &key);
            return Err(out_of_sync(format!(
                "a write of the source would read {key}, which only the cluster has"
            )));
        }
        writes.iter_mut().for_each(|writes| writes.retain(|write| write.args.len() > 1));
        for name in loader.existing(&created).await.map_err(out_of_sync)?.unwrap_or_default() {
            ensure!(
                replace,
                "the source created the key {}, which the cluster has from another writer: pass --replace to \
                 overwrite such keys, or give the source its own database with --map-db",
                key_name_in(name.0, &name.1)
            );
            writes[loader.lane_of(name.0, &name.1)].insert(0, deletion(&name));
        }
        // A step that fails may have been applied, so names are added before it and removed after it.
        created.iter().for_each(|name| self.insert(name));
        writes.iter().flatten().for_each(|write| self.track_streams(write));
        let failed = loader.run(writes).await.map_err(out_of_sync)?;
        deleted.iter().for_each(|name| self.remove(name));
        if self.doubtful.len() >= DOUBTFUL_MAX {
            self.prune(loader).await?;
        }
        Ok(failed)
    }

    /// Removes the names of keys that no longer exist, which other writers are free to use.
    pub(super) async fn prune(&mut self, loader: &mut Loader) -> Result<()> {
        let mut gone = std::mem::take(&mut self.doubtful);
        if let Some(existing) = loader.existing(&gone).await.map_err(out_of_sync)? {
            existing.iter().for_each(|name| _ = gone.remove(name));
            gone.iter().for_each(|name| self.remove(name));
        }
        Ok(())
    }

    /// Deletes the selected keys from the cluster, and returns their number.
    pub(super) async fn delete(
        &mut self,
        loader: &mut Loader,
        selects: impl Fn(&Name) -> bool,
    ) -> Result<u64> {
        let names: Vec<_> = self.keys()?.iter().filter(|name| selects(name)).cloned().collect();
        run_all(loader, "deleting", names.iter().map(deletion)).await?;
        names.iter().for_each(|name| self.remove(name));
        Ok(names.len() as u64)
    }

    /// Takes a FUNCTION command that the cluster has run.
    pub(super) fn record_function(&mut self, command: &[Bytes]) -> Result<()> {
        match command {
            [_, action, .., code] if is(action, "LOAD") => _ = self.libraries.insert(name_of(code)),
            [_, action, name] if is(action, "DELETE") => {
                self.libraries.retain(|known| known.as_bytes() != name)
            }
            [_, _, payload, ..] => {
                self.libraries.extend(load_functions(payload)?.iter().map(|code| name_of(code)))
            }
            _ => {}
        }
        Ok(())
    }

    pub(super) fn seen(&self, name: &Name) -> Option<Seen> {
        self.seen.get(name).copied()
    }

    fn track_streams(&mut self, write: &Write) {
        if is(&write.args[0], "XADD")
            && let Some(id) = added_id(&write.args)
        {
            self.record_entries(&(write.database, write.args[1].clone()), id, id);
        } else if !self.seen.is_empty() && REPLACING.iter().any(|name| is(&write.args[0], name)) {
            written_keys(write).iter().for_each(|name| _ = self.seen.remove(name));
        }
    }

    fn record_entries(&mut self, name: &Name, first: EntryId, last: EntryId) {
        if let Some(seen) = self.seen.get_mut(name) {
            seen.added += u64::from(last > seen.last);
            seen.last = seen.last.max(last);
        } else if let Some(name) = self.keys.get(name) {
            self.seen.insert(name.clone(), Seen { first, last, added: 1 });
        }
    }

    fn has_overflowed(&self) -> bool {
        self.bytes > BYTES_MAX
    }

    fn may_have(&self, name: &Name) -> bool {
        self.has_overflowed() || self.keys.contains(name)
    }

    fn insert(&mut self, name: &Name) {
        if !self.has_overflowed() && self.keys.insert(detached(name)) {
            self.bytes += NAME_BYTES + name.1.len();
            if self.has_overflowed() {
                (self.keys, self.seen) = (HashSet::new(), HashMap::new());
                note(
                    "warning: the source has too many keys to track, so a flush or a long break will stop the import",
                );
            }
        }
    }

    fn remove(&mut self, name: &Name) {
        if self.keys.remove(name) {
            self.seen.remove(name);
            self.bytes -= NAME_BYTES + name.1.len();
        }
    }
}

/// Runs any number of independent commands whose first argument is their only key, and ignores their error replies.
pub(super) async fn run_all(
    loader: &mut Loader,
    verb: &'static str,
    writes: impl Iterator<Item = Write>,
) -> Result<()> {
    let (mut writes, mut meter) = (writes.peekable(), Throughput::new(verb, None));
    while writes.peek().is_some() {
        let mut lanes = vec![Vec::new(); loader.lanes()];
        for write in writes.by_ref().take(STEP_WRITES) {
            meter.advance(write.args[1].len() as u64, 1);
            lanes[loader.lane_of(write.database, &write.args[1])].push(write);
        }
        loader.run(lanes).await.map_err(out_of_sync)?;
    }
    Ok(())
}

/// A copy that does not keep the buffer of the replication stream alive.
fn detached((database, key): &Name) -> Name {
    (*database, Bytes::copy_from_slice(key))
}

/// The explicit ID of an XADD.
fn added_id(args: &[Bytes]) -> Option<EntryId> {
    let command = match parse_write(args).ok()? {
        Command::WithRefs { command, .. } => *command,
        command => command,
    };
    match command {
        Command::Xadd(weir_stream::Xadd { id: AddId::Given(id), .. }) => Some(id),
        _ => None,
    }
}

fn deletion((database, key): &Name) -> Write {
    Write { database: *database, time_ms: 0, args: vec!["DEL".into(), key.clone()] }
}

/// False for the common commands that always leave their keys in place.
fn may_delete(command: &[u8]) -> bool {
    !command[0].eq_ignore_ascii_case(&b'x')
        && !["SET", "MSET", "INCR", "HSET", "SADD", "ZADD", "LPUSH", "RPUSH"]
            .iter()
            .any(|name| is(command, name))
}

/// The keys of a command that treats a missing input as empty.
fn combined_keys(Write { database, args, .. }: &Write) -> Vec<Name> {
    let row = weir_command::table::resolve(args).ok();
    let row = row.filter(|row| row.name.ends_with("store") || matches!(row.name, "bitop" | "sort"));
    row.into_iter().flat_map(|row| row.key_positions(args)).map(|at| (*database, args[at].clone())).collect()
}

/// The keys that a command changes. Those that it only reads need not exist in the source.
fn written_keys(Write { database, args, .. }: &Write) -> Vec<Name> {
    let Ok(row) = weir_command::table::resolve(args) else { return Vec::new() };
    let here = |at: usize| (*database, args[at].clone());
    let there = |at: usize| {
        let number =
            target_database_position(args).and_then(|at| str::from_utf8(&args[at]).ok()?.parse().ok());
        (number.and_then(Database::new).unwrap_or(*database), args[at].clone())
    };
    match row.name {
        "move" => vec![here(1), there(1)],
        "copy" => vec![there(2)],
        "bitop" => vec![here(2)],
        "sort" => Vec::from_iter(row.key_positions(args).last().map(here)),
        name if name.ends_with("store") => vec![here(1)],
        _ => row.key_positions(args).map(here).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_are_only_read_are_not_entered() {
        for (line, expected) in [
            ("MSET a 1 b 2", "1/a 1/b"),
            ("XGROUP CREATE a g 0 MKSTREAM", "1/a"),
            ("LMOVE a b LEFT LEFT", "1/a 1/b"),
            ("ZUNIONSTORE a 2 b c", "1/a"),
            ("BITOP OR a b c", "1/a"),
            ("SORT a STORE b ALPHA", "1/b"),
            ("MOVE a 4", "1/a 4/a"),
            ("COPY a b DB 4 REPLACE", "4/b"),
            ("COPY a b", "1/b"),
        ] {
            let args = line.split(' ').map(Bytes::from).collect();
            let names = written_keys(&Write { database: Database::new(1).unwrap(), time_ms: 0, args });
            let names: Vec<_> =
                names.iter().map(|(database, key)| format!("{database}/{}", key.escape_ascii())).collect();
            assert_eq!(names.join(" "), expected, "{line}");
        }
    }
}
