//! Recognizes Redis' append-only log. The RDB file in it or next to it lacks the latest writes.

use std::path::Path;

pub(super) const REMEDY: &str = "to import all of it, start Redis on a copy of its data directory with \
    `redis-server --dir COPY --appendonly yes`, then pass redis://HOST:PORT, or run SAVE and import that dump.rdb";

/// Whether `directory` is an append-only log, or a data directory with one.
pub(super) fn is_in(directory: &Path) -> bool {
    let is_part = |name: &str, _| [".aof", ".manifest", ".base.rdb"].iter().any(|end| name.ends_with(end));
    has_file(directory, is_part) || has_file(&directory.join("appendonlydir"), is_part)
}

/// Whether `file` is the base of a log that has further writes.
pub(super) fn has_later_writes(file: &Path) -> bool {
    file.to_string_lossy().ends_with(".base.rdb")
        && has_file(&file.with_file_name("."), |name, bytes| name.ends_with(".incr.aof") && bytes > 0)
}

/// `matches` takes a name and a size.
fn has_file(directory: &Path, matches: fn(&str, u64) -> bool) -> bool {
    let mut entries = directory.read_dir().into_iter().flatten().flatten();
    entries.any(|entry| {
        entry.metadata().is_ok_and(|file| matches(&entry.file_name().to_string_lossy(), file.len()))
    })
}
