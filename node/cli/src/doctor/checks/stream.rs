//! The size of one stream and of its entries.

use super::text::{argument, in_database};
use super::{Check, Verdict, check};
use crate::doctor::facts::{Context, Stream};
use crate::doctor::report::Case;
use crate::doctor::report::Severity::{Note, Warning};
use crate::doctor::usage::Size;
use indicatif::{HumanBytes, HumanCount};
use std::time::Duration;

/// An untrimmed stream is a warning once it takes this share of a node's memory or volume.
pub(super) const UNBOUNDED_SHARE: f64 = 0.1;
/// It is a note from this length on.
const UNBOUNDED_LENGTH: u64 = 1_000_000;
/// A stream whose last entry is older has stopped growing.
const GROWING_WITHIN: Duration = Duration::from_secs(86_400);
const LARGE_ENTRY_BYTES: u64 = 64 << 10;
/// The default size of a whole log entry.
const HUGE_ENTRY_BYTES: u64 = 1 << 20;
/// The remedy for a queue without a group. Even a trim with ACKED would delete its jobs.
const START_WORKERS: &str =
    "start its workers, or create its group. Do not trim it, because all its entries still wait";

pub(super) const CHECKS: &[Check<Stream>] = &[
    check("unbounded-stream", "A stream grows and is never trimmed", unbounded_stream),
    check("huge-stream", "A stream takes over half of a node's memory or volume", huge_stream),
    check("large-entries", "Large entries delay the other writes of their shard", large_entries),
    check(
        "skipped-entries",
        "No group has finished some entries, and none will deliver them",
        skipped_entries,
    ),
];

/// Whether at most a hundredth of the entries were ever removed.
pub(super) fn is_untrimmed(length: u64, entries_added: u64) -> bool {
    length > 0 && entries_added.saturating_sub(length) <= entries_added / 100
}

fn unbounded_stream(stream: &Stream, context: &Context) -> Verdict {
    let row = &stream.row;
    if !is_untrimmed(row.length, row.entries_added) {
        return Ok(None);
    }
    let usage = context.usage(row.shard, Size::of(row))?;
    let severity = match row {
        _ if usage.share() >= UNBOUNDED_SHARE => Warning,
        _ if row.length >= UNBOUNDED_LENGTH => Note,
        _ => return Ok(None),
    };
    let details = stream.details.as_ref()?;
    let grows = context.age(details.last_id).is_none_or(|age| age < GROWING_WITHIN);
    Ok((grows && !details.has_retention).then(|| {
        let key = argument(&row.key, "KEY");
        let bound = format!("run `XCFGSET {key} RETAIN-MAXLEN n` with the MAXLEN from `weir size`, or set RETAIN-BYTES");
        let (cause, remedy) = match (details.drops_acknowledged, row.group_count) {
            (false, 0) if row.records.is_some() => ("its jobs have no group", START_WORKERS.to_owned()),
            (false, _) => ("it has no retention", bound),
            (true, 0) => ("it has no group for RETAIN-UNACKED to follow", START_WORKERS.to_owned()),
            (true, _) if stream.skipped.as_ref().is_ok_and(|skipped| *skipped > row.length / 2) => (
                "it keeps entries that no group will deliver",
                format!("see the finding skipped-entries. As a last bound, which drops unfinished entries too, {bound}"),
            ),
            (true, _) => (
                "it keeps its entries for a group that has not acknowledged them",
                format!("find that group with `weir streams`, and start its consumers or destroy it. As a last bound, which drops unfinished entries too, {bound}"),
            ),
        };
        let (length, added) = (HumanCount(row.length), HumanCount(row.entries_added));
        let evidence = format!("{cause}, and holds {length} of the {added} entries ever added, in {usage}");
        Case::new(severity, evidence, in_database(row.db, remedy))
    }))
}

fn huge_stream(stream: &Stream, context: &Context) -> Verdict {
    let row = &stream.row;
    let usage = context.usage(row.shard, Size::of(row))?;
    Ok((usage.share() > 0.5).then(|| {
        let (key, resource) = (argument(&row.key, "KEY"), usage.resource);
        let evidence = format!("it takes {usage}, and more nodes cannot share one stream");
        // Without ACKED, the trim would drop entries that a group still has to process.
        let acked = if row.group_count > 0 { " ACKED" } else { "" };
        let is_queue =
            row.records.is_some() || stream.details.as_ref().is_ok_and(|details| details.drops_acknowledged);
        let remedy = match row.length {
            1.. if is_queue && row.group_count == 0 => format!("add {resource}, or {START_WORKERS}"),
            0 => format!(
                "it has no entries, so add {resource}, cancel timers, or shorten how long it remembers IDs with \
                 `XCFGSET {key} IDMP-DURATION seconds`, which forgets the current ones"
            ),
            _ => format!(
                "trim it with `XTRIM {key} MAXLEN n{acked}`, partition it over several keys, or add {resource}"
            ),
        };
        Case::new(Warning, evidence, in_database(row.db, remedy))
    }))
}

fn large_entries(stream: &Stream, _: &Context) -> Verdict {
    if stream.row.memory_bytes + stream.row.disk_bytes < LARGE_ENTRY_BYTES {
        return Ok(None);
    }
    let bytes = stream.details.as_ref()?.entry_bytes;
    Ok((bytes >= LARGE_ENTRY_BYTES).then(|| {
        let evidence = format!("its first or last entry has {}", HumanBytes(bytes));
        let remedy = "keep the payload in an object store, and its address in the entry";
        Case::new(if bytes >= HUGE_ENTRY_BYTES { Warning } else { Note }, evidence, remedy)
    }))
}

fn skipped_entries(stream: &Stream, _: &Context) -> Verdict {
    let count = *stream.skipped.as_ref()?;
    Ok((count > 0).then(|| {
        let key = argument(&stream.row.key, "KEY");
        let again = format!("deliver the stream again with `XGROUP SETID {key} GROUP 0`");
        let commands = "XGROUP CREATE, SETID, DELCONSUMER or DESTROY passed over";
        let (cause, deliver) = match stream.has_filters {
            true => (
                format!("no group's FILTER matched, or that {commands}"),
                format!("widen a group's filter with `weir policy` and {again}, or add a group for them with `XGROUP CREATE {key} GROUP 0`"),
            ),
            false => (format!("{commands}, or that an earlier FILTER did not match"), again),
        };
        let evidence = format!("RETAIN-UNACKED keeps {} that {cause}", HumanCount(count));
        let remedy = format!("{deliver}. If nobody needs them, delete them with XDEL or `XTRIM {key} MAXLEN 0 ACKED`");
        Case::new(Warning, evidence, in_database(stream.row.db, remedy))
    }))
}
