//! Finds what would expire as soon as it is restored, and optionally keeps it.

use crate::table::Table;
use crate::terminal::key_name_in;
use bytes::Bytes;
use serde::Serialize;
use weir_backup::time;
use weir_stream::Database;
use weir_stream::transfer::{Change, Fragment};

const EXAMPLES_MAX: usize = 20;

/// Examines whole keys, fragment by fragment.
pub(super) struct Expiry {
    now_ms: u64,
    keep: bool,
    key: KeyState,
    pub(super) report: Report,
}

#[derive(Default)]
struct KeyState {
    database: Database,
    /// The moment of the source. What had expired by then is not brought back.
    source_ms: u64,
    /// It had expired at that moment.
    gone: bool,
    listed: bool,
    first_entry_ms: Option<u64>,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct Report {
    /// Keys that would lose anything.
    pub(super) keys: u64,
    examples: Vec<Example>,
}

#[derive(Debug, Serialize)]
struct Example {
    key: String,
    loses: String,
}

impl Expiry {
    /// With `keep`, deadlines between the source's moment and `now_ms` are removed, and so is an age limit that would trim a stream.
    pub(super) fn new(now_ms: u64, keep: bool) -> Expiry {
        Expiry { now_ms, keep, key: KeyState::default(), report: Report::default() }
    }

    /// Returns `false` if the key had expired at the source's moment, and must not be restored.
    pub(super) fn examine(&mut self, fragment: &mut Fragment, source_ms: u64) -> bool {
        let database = fragment.database();
        let Fragment { key, changes } = fragment;
        for change in changes {
            match change {
                Change::Create(header, _) => {
                    let gone = header.deadline_ms.is_some_and(|ms| ms <= source_ms);
                    self.key = KeyState { database, source_ms, gone, ..KeyState::default() };
                    self.deadline(key, &mut header.deadline_ms, "the key");
                }
                _ if self.key.gone => {}
                Change::Fields(fields) => {
                    fields.iter_mut().for_each(|field| self.deadline(key, &mut field.deadline_ms, "a field"));
                }
                Change::Block(block) if self.key.first_entry_ms.is_none() => {
                    self.key.first_entry_ms = block.entries().and_then(|entries| Some(entries.first()?.0.ms));
                }
                Change::Stream(info) if info.retain_s > 0 => {
                    // A stream is trimmed once its first entry is a sixteenth older than the limit.
                    let limit_ms = u64::from(info.retain_s) * 1000;
                    if self
                        .key
                        .first_entry_ms
                        .is_some_and(|ms| ms.saturating_add(limit_ms + limit_ms / 16) <= self.now_ms)
                    {
                        self.list(key, || format!("entries older than its retention of {} s", info.retain_s));
                        info.retain_s = if self.keep { 0 } else { info.retain_s };
                    }
                }
                _ => {}
            }
        }
        !self.key.gone
    }

    fn deadline(&mut self, key: &Bytes, deadline_ms: &mut Option<u64>, what: &str) {
        if let Some(ms) = deadline_ms.filter(|ms| self.key.source_ms < *ms && *ms <= self.now_ms) {
            self.list(key, || format!("{what}, due at {}", time::format(ms)));
            deadline_ms.take_if(|_| self.keep);
        }
    }

    fn list(&mut self, key: &Bytes, loses: impl FnOnce() -> String) {
        if !std::mem::replace(&mut self.key.listed, true) {
            self.report.keys += 1;
            if self.report.examples.len() < EXAMPLES_MAX {
                self.report
                    .examples
                    .push(Example { key: key_name_in(self.key.database, key), loses: loses() });
            }
        }
    }
}

impl Report {
    pub(super) fn describe(&self, kept: bool) -> String {
        let mut table = Table::new(&["KEY", if kept { "KEPT WITHOUT EXPIRY" } else { "EXPIRES AT ONCE" }]);
        self.examples.iter().for_each(|example| table.row([example.key.clone(), example.loses.clone()]));
        let more = self.keys - self.examples.len() as u64;
        let more = if more > 0 { format!("\nand {more} more") } else { String::new() };
        let hint = if kept {
            ""
        } else {
            "\nTo keep them, pass --keep-expired, which removes these deadlines and age limits."
        };
        format!("{table}{more}{hint}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_stream::EntryId;
    use weir_stream::transfer::{EntryBlock, HashField, Header, Initial, StreamInfo};

    fn key(deadline_ms: Option<u64>, initial: Initial, rest: Vec<Change>) -> Fragment {
        let create = Change::Create(Header { deadline_ms, version: 0 }, initial);
        Fragment { key: "k".into(), changes: [vec![create], rest].concat() }
    }

    #[test]
    fn every_fragment_of_a_key_that_had_expired_is_skipped() {
        let field = HashField { name: "f".into(), value: "v".into(), deadline_ms: None };
        let mut rest = Fragment { key: "k".into(), changes: vec![Change::Fields(vec![field])] };
        let mut expiry = Expiry::new(9000, false);
        for (deadline_ms, restored) in [(Some(1999), false), (None, true)] {
            assert_eq!(expiry.examine(&mut key(deadline_ms, Initial::Hash, vec![]), 2000), restored);
            assert_eq!(expiry.examine(&mut rest, 2000), restored);
        }
    }

    #[test]
    fn only_what_expired_since_the_source_is_listed_and_kept() {
        let string = |deadline_ms| key(deadline_ms, Initial::String("v".into()), vec![]);
        let field = |deadline_ms| HashField { name: "f".into(), value: "v".into(), deadline_ms };
        let hash = |deadline_ms| key(None, Initial::Hash, vec![Change::Fields(vec![field(deadline_ms)])]);
        let block = EntryBlock::pack(&[(EntryId::new(1000, 0), vec!["a", "1"])]).unwrap();
        let stream = |retain_s| {
            key(
                None,
                Initial::Stream,
                vec![
                    Change::Block(block.clone()),
                    Change::Stream(StreamInfo { retain_s, ..StreamInfo::default() }),
                ],
            )
        };
        for (given, kept) in [
            (string(Some(2000)), None),
            (string(Some(2001)), Some(string(None))),
            (string(Some(9001)), None),
            (hash(Some(9000)), Some(hash(None))),
            (hash(Some(1)), None),
            (stream(7), Some(stream(0))),
            (stream(8), None),
        ] {
            for keep in [false, true] {
                let (mut expiry, mut edited) = (Expiry::new(9000, keep), given.clone());
                assert_eq!(expiry.examine(&mut edited, 2000), given != string(Some(2000)), "{given:?}");
                assert_eq!(expiry.report.keys, u64::from(kept.is_some()), "{given:?}");
                assert_eq!(&edited, kept.as_ref().filter(|_| keep).unwrap_or(&given));
            }
        }
    }
}
