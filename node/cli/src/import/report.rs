//! What a source holds, and what cannot be imported from it. Its size does not depend on the source's.

use super::Request;
use super::databases::DatabaseMap;
use super::functions::Libraries;
use crate::table::Table;
use crate::terminal::key_name;
use anyhow::{Result, bail};
use indicatif::{HumanBytes, HumanCount};
use serde::{Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};
use weir_rdb::{Event, KeyInfo, Reason, Skipped, Summary};
use weir_stream::transfer::Change;
use weir_stream::{Database, Slot, key_slot};

/// An [`Event::Aux`] that names the format of a source that is not an RDB file.
pub(super) const AUX_FORMAT: &str = "weir-format";
/// An [`Event::Aux`] that says what the copy of a source lacks.
pub(super) const AUX_OMISSION: &str = "weir-omission";
const DEAD_LETTERS_APART: &str = "its DEADLETTER key is in another slot of database 0: use --map-db with a numbered database, or change the policy";
const UNCLAIMED: &str = "has retries, replays or overtaken jobs that are pending for no worker: set a policy with ACKWAIT, or run XAUTOCLAIM";
/// The most keys that each list names. The counts are always complete.
const LISTED_MAX: usize = 1000;
/// The most keys that the text names for each reason.
const SHOWN_MAX: usize = 20;
/// Further reasons, which only many module types or databases can cause, are counted together.
const REASONS_MAX: usize = 100;

#[derive(Default, Serialize)]
pub(super) struct Report {
    sources: Vec<Source>,
    #[serde(flatten)]
    totals: Counts,
    /// By their number in the source.
    databases: BTreeMap<u64, DatabaseKeys>,
    #[serde(serialize_with = "count_libraries")]
    pub(super) functions: Libraries,
    /// Keys that cannot be imported, by reason.
    unsupported: Findings,
    /// Keys that expired before the import, caveats, and what is left behind besides keys.
    notes: Findings,
    #[serde(skip)]
    state: State,
}

#[derive(Default)]
struct State {
    now_ms: u64,
    no_functions: bool,
    /// Counted when the key is known to be complete.
    key: Option<Counts>,
    /// The database of that key, and its destination.
    database: (u64, Database),
    /// The name of that key, if it has pending entries that no worker holds.
    unclaimed: Option<Vec<u8>>,
    /// The first database that has keys and is not imported.
    other_database: Option<u64>,
    source: Source,
}

#[derive(Default, Serialize)]
struct Source {
    name: String,
    format: String,
    server: Option<String>,
    bytes: u64,
    #[serde(skip)]
    is_aof_base: bool,
    #[serde(skip)]
    slots: BTreeSet<Slot>,
}

#[derive(Default, Serialize)]
struct Counts {
    keys: u64,
    types: BTreeMap<&'static str, u64>,
    entries: u64,
    groups: u64,
    consumers: u64,
    pending: u64,
    policies: u64,
    timers: u64,
}

#[derive(Serialize)]
struct DatabaseKeys {
    destination: Database,
    keys: u64,
}

#[derive(Default, Serialize)]
struct Findings(BTreeMap<String, Finding>);

#[derive(Default, Serialize)]
struct Finding {
    count: u64,
    names: Vec<String>,
}

impl Report {
    /// Keys that have expired at `now_ms` are not imported.
    pub(super) fn new(request: &Request, now_ms: u64) -> Report {
        Report {
            state: State { now_ms, no_functions: request.no_functions, ..State::default() },
            ..Report::default()
        }
    }

    pub(super) fn has_expired(&self, key: &KeyInfo) -> bool {
        key.deadline_ms.is_some_and(|deadline_ms| deadline_ms <= self.state.now_ms)
    }

    pub(super) fn record(&mut self, event: &Event, databases: &DatabaseMap) -> Result<()> {
        match event {
            Event::Aux { name, value } => match &name[..] {
                b"redis-ver" => {
                    _ = self.state.source.server.get_or_insert_with(|| format!("Redis {}", key_name(value)))
                }
                b"valkey-ver" => self.state.source.server = Some(format!("Valkey {}", key_name(value))),
                b"weir-ver" => self.state.source.server = Some(format!("Weir {}", key_name(value))),
                b"aof-base" | b"aof-preamble" => self.state.source.is_aof_base |= *value == "1",
                _ if name == AUX_FORMAT => self.state.source.format = key_name(value),
                _ if name == AUX_OMISSION => self.notes.add(&key_name(value), None),
                _ => {}
            },
            Event::Function(_) if self.state.no_functions => {
                self.notes.add("function libraries are left behind", None)
            }
            Event::Function(source) => self.functions.add(source)?,
            Event::Key(info) => {
                self.end_key();
                if self.has_expired(info) {
                    self.notes.add("already expired, so not imported", Some(&info.key));
                } else if let Some(destination) = databases.destination(info.database) {
                    self.state.database = (info.database, destination);
                    self.state.source.slots.insert(destination.slot_of(&info.key));
                    self.state.key =
                        Some(Counts { keys: 1, types: [(info.kind.name(), 1)].into(), ..Counts::default() });
                }
            }
            Event::Fragment(fragment) => {
                fragment.changes.iter().for_each(|change| self.count(&fragment.key, change))
            }
            Event::Note { key, note } if self.state.key.is_some() => {
                self.notes.add(&note.to_string(), Some(key))
            }
            Event::Note { .. } => {}
            Event::Skipped(Skipped { key: None, reason, .. }) => {
                self.notes.add(&format!("the global data of {reason} is left behind"), None);
            }
            Event::Skipped(Skipped { key: Some(key), reason, database }) => {
                let reason = match reason {
                    Reason::OtherDatabase => {
                        self.state.other_database.get_or_insert(*database);
                        format!("in database {database}")
                    }
                    Reason::TooLarge { limit, .. } => format!("has an element over {}", HumanBytes(*limit)),
                    other => other.to_string(),
                };
                self.unsupported.add(&reason, Some(key));
            }
        }
        Ok(())
    }

    /// Ends the events of one file or server.
    pub(super) fn end_file(&mut self, name: &str, summary: Summary) {
        self.end_key();
        let mut source = std::mem::take(&mut self.state.source);
        if !summary.has_checksum {
            self.notes.add("has no checksum, so damage may go unnoticed", Some(name.as_bytes()));
        }
        if source.is_aof_base {
            self.notes.add("the base of an append-only log, which lacks later writes", Some(name.as_bytes()));
        }
        if source.format.is_empty() {
            source.format = summary.format.to_string();
        }
        self.sources.push(Source { name: name.to_owned(), bytes: summary.bytes, ..source });
    }

    /// The databases of the cluster that get keys.
    pub(super) fn destinations(&self) -> impl Iterator<Item = Database> {
        self.databases.values().map(|database| database.destination)
    }

    pub(super) fn slots_by_file(&self) -> impl Iterator<Item = &BTreeSet<Slot>> {
        self.sources.iter().map(|source| &source.slots)
    }

    pub(super) fn unsupported_keys(&self) -> u64 {
        self.unsupported.0.values().map(|finding| finding.count).sum()
    }

    /// Fails if keys would be left behind without the operator's consent.
    pub(super) fn check(&self, request: &Request) -> Result<()> {
        let count = self.unsupported_keys();
        match self.state.other_database {
            _ if count == 0 || request.skip_unsupported => Ok(()),
            Some(other) => bail!(
                "nothing was changed: database {other} has no destination: {}. {} cannot be imported; pass \
                 --skip-unsupported to import the others",
                request.databases.explain(other),
                counted(count, "key", "keys")
            ),
            _ => bail!(
                "nothing was changed: {} cannot be imported; pass --skip-unsupported to import the others",
                counted(count, "key", "keys")
            ),
        }
    }

    pub(super) fn text(&self) -> String {
        let mut sources = Table::new(&["SOURCE", "WRITTEN BY", "FORMAT", ">SIZE"]);
        for Source { name, format, server, bytes, .. } in &self.sources {
            let server = server.clone().unwrap_or_else(|| "-".to_owned());
            sources.row([name.clone(), server, format.clone(), HumanBytes(*bytes).to_string()]);
        }
        let Counts { keys, types, entries, groups, consumers, pending, policies, timers } = &self.totals;
        let mut contents = Table::new(&["CONTENTS", ">COUNT"]);
        let mut row = |what: &str, count: u64| contents.row([what.to_owned(), HumanCount(count).to_string()]);
        row("keys", *keys);
        types.iter().for_each(|(kind, count)| row(&format!("  {kind}"), *count));
        let others = [
            ("stream entries", *entries),
            ("consumer groups", *groups),
            ("consumers", *consumers),
            ("pending entries", *pending),
            ("group policies", *policies),
            ("timers", *timers),
            ("function libraries", self.functions.len() as u64),
        ];
        others.into_iter().filter(|(_, count)| *count > 0).for_each(|(what, count)| row(what, count));
        let findings =
            [self.database_table(), self.unsupported.table("CANNOT BE IMPORTED"), self.notes.table("NOTE")];
        let tables =
            [sources.to_string(), contents.to_string()].into_iter().chain(findings.into_iter().flatten());
        tables.collect::<Vec<_>>().join("\n\n")
    }

    /// `None` if only database 0 is involved.
    fn database_table(&self) -> Option<String> {
        let mut table = Table::new(&["DATABASE", "INTO DATABASE", ">KEYS"]);
        for (source, DatabaseKeys { destination, keys }) in &self.databases {
            table.row([source.to_string(), destination.to_string(), HumanCount(*keys).to_string()]);
        }
        let numbered =
            self.databases.iter().any(|(source, one)| *source != 0 || one.destination != Database::ZERO);
        numbered.then(|| table.to_string())
    }

    fn count(&mut self, name: &[u8], change: &Change) {
        let Some(key) = &mut self.state.key else { return };
        match change {
            Change::Delete => self.state.key = None,
            Change::Block(block) => key.entries += u64::from(block.live),
            Change::Group { .. } => key.groups += 1,
            Change::Consumers { consumers, .. } => key.consumers += consumers.len() as u64,
            Change::Pending { entries, .. } => {
                key.pending += entries.len() as u64;
                // In a format that needs an owner, they are idle since 1970.
                if entries.iter().any(|entry| entry.owner.is_none() || entry.delivered_ms == 0) {
                    self.state.unclaimed = Some(name.to_vec());
                }
            }
            Change::Timers(timers) => {
                key.timers += timers.iter().filter(|timer| !timer.fields.is_empty()).count() as u64
            }
            Change::Policy { state: Some(state), .. } => {
                key.policies += 1;
                if self.state.database.1 == Database::ZERO
                    && state
                        .policy
                        .dead_letter
                        .as_ref()
                        .is_some_and(|target| key_slot(target) != key_slot(name))
                {
                    self.notes.add(DEAD_LETTERS_APART, Some(name));
                }
            }
            _ => {}
        }
    }

    /// Adds the last key to the totals.
    pub(super) fn end_key(&mut self) {
        let unclaimed = self.state.unclaimed.take();
        let Some(key) = self.state.key.take() else { return };
        if unclaimed.is_some() && key.policies < key.groups {
            self.notes.add(UNCLAIMED, unclaimed.as_deref());
        }
        let (source, destination) = self.state.database;
        self.databases.entry(source).or_insert(DatabaseKeys { destination, keys: 0 }).keys += key.keys;
        let totals = &mut self.totals;
        key.types.into_iter().for_each(|(kind, count)| *totals.types.entry(kind).or_default() += count);
        totals.keys += key.keys;
        totals.entries += key.entries;
        totals.groups += key.groups;
        totals.consumers += key.consumers;
        totals.pending += key.pending;
        totals.policies += key.policies;
        totals.timers += key.timers;
    }
}

impl Findings {
    fn add(&mut self, reason: &str, name: Option<&[u8]>) {
        let reason =
            if self.0.len() < REASONS_MAX || self.0.contains_key(reason) { reason } else { "other reasons" };
        let finding = self.0.entry(reason.to_owned()).or_default();
        finding.count += 1;
        if finding.names.len() < LISTED_MAX {
            finding.names.extend(name.map(key_name));
        }
    }

    fn table(&self, heading: &str) -> Option<String> {
        let mut table = Table::new(&[heading, ">COUNT", "NAMES"]);
        for (reason, Finding { count, names }) in &self.0 {
            let more = if names.len() > SHOWN_MAX { ", ... (--json lists more)" } else { "" };
            let names = names[..names.len().min(SHOWN_MAX)].join(", ");
            table.row([reason.clone(), HumanCount(*count).to_string(), names + more]);
        }
        (!self.0.is_empty()).then(|| table.to_string())
    }
}

fn count_libraries<S: Serializer>(libraries: &Libraries, serializer: S) -> Result<S::Ok, S::Error> {
    libraries.len().serialize(serializer)
}

pub(super) fn counted(count: u64, one: &str, many: &str) -> String {
    format!("{} {}", HumanCount(count), if count == 1 { one } else { many })
}
