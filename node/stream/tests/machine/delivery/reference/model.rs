//! What `docs/retries.md` promises for one stream, written without indexes and without any code of the server.

mod deferral;
mod entries;
mod flow;
mod groups;
mod jobs;
mod level7;
mod reads;
mod records;
mod report;
mod retries;
mod runs;
mod step;
mod timers;
mod turns;

use flow::Flow;
pub(super) use flow::{Limits, Selection};
use jobs::Jobs;
pub(super) use jobs::{JobStep, Settle};
use records::Records;
pub(super) use records::{DEBOUNCE_MS_MAX, JobName, Submission, note_value};
pub(super) use runs::Ahead;
use runs::Runs;
use std::collections::BTreeMap;
pub(super) use step::{GroupStep, Policy, Step};

pub(super) type Id = (u64, u64);
pub(super) type Name = &'static str;

/// The delivery count of an entry that failed with FATAL in a group without a policy.
const FATAL: u64 = i64::MAX as u64;
/// The stream's IDMP-DURATION.
const TOKEN_LIFETIME_MS: u64 = 1000;

#[derive(Clone, Default)]
pub(super) struct Row {
    owner: Option<Name>,
    deliveries: u64,
    exhausted: bool,
    /// When it was delivered, is due, or was exhausted.
    at: u64,
    /// Orders the rows without an owner that have the same time.
    turn: u64,
    reason: Name,
    timed_out_at: Option<Name>,
    /// Until when a parked retry is withheld from the consumer at which it timed out.
    withheld_until: u64,
    /// The task for which it is set aside.
    pub(super) aside: Option<Name>,
}

#[derive(Default)]
pub(super) struct Group {
    cursor: Id,
    pub(super) pending: BTreeMap<Id, Row>,
    seen: BTreeMap<Name, u64>,
    pub(super) policy: Option<Policy>,
    is_widen_only: bool,
    quota: Option<(u64, u64)>,
    pub(super) flow: Flow,
    pub(super) jobs: Jobs,
    runs: Runs,
    turns: u64,
    redelivered: u64,
    dead_lettered: u64,
    dropped: u64,
    /// The fewest and the most entries that were trimmed undelivered. A filter may have rejected one just before.
    pub(super) lost: (u64, u64),
}

pub(super) struct Entry {
    pub(super) value: u64,
    finished: bool,
}

#[derive(Default)]
pub(super) struct Model {
    pub(super) now: u64,
    pub(super) is_level8: bool,
    pub(super) is_level9: bool,
    pub(super) is_level10: bool,
    /// The number of the current step, which is also the value of the entry that it adds or schedules.
    pub(super) steps: u64,
    pub(super) entries: BTreeMap<Id, Entry>,
    pub(super) last_id: Id,
    pub(super) groups: BTreeMap<Name, Group>,
    pub(super) records: Records,
    /// The dead letters of the last step.
    pub(super) letters: Vec<String>,
    last_deleted: Id,
    retain_unacked: bool,
    retain_length: u64,
    retain_ms: u64,
    /// Due time, value and token, in firing order.
    timers: Vec<(u64, u64, Name)>,
    series: BTreeMap<Name, (u64, bool)>,
    /// For each series that has had NOOVERLAP, whether it still has it, and its last entry.
    tracked: BTreeMap<Name, (bool, Option<Id>)>,
    fired: BTreeMap<Name, u64>,
    added_once: BTreeMap<u64, usize>,
}

pub(super) fn text((ms, sequence): Id) -> String {
    format!("{ms}-{sequence}")
}

/// The fields of the entry with this value. Most have one of three keys in `k`, a priority in `p`, and a topic in `t`.
pub(super) fn fields(value: u64) -> String {
    let key = if value.is_multiple_of(7) { String::new() } else { format!(" k {}", value % 3) };
    let priority = [" p 1", " p 5", " p 1", " p 2", "", " p 1", " p 5", " p 15", " p 4", " p 1", " p 6"];
    let topic = [" t a", " t ab", " t b", "", " t ba"];
    format!("n {value}{key}{}{}", priority[value as usize % 11], topic[value as usize % 5])
}

pub(super) fn list(items: impl Iterator<Item = String>) -> String {
    format!("[{}]", items.collect::<Vec<_>>().join(" "))
}

pub(super) fn show_entries<'a>(entries: impl Iterator<Item = (&'a Id, &'a Entry)>) -> String {
    Vec::from_iter(entries.map(|(id, entry)| format!("{} {}", text(*id), fields(entry.value)))).join(", ")
}

fn flag(value: bool) -> String {
    u8::from(value).to_string()
}

impl Row {
    fn is_suspect(&self) -> bool {
        matches!(self.reason, "ack-timeout" | "consumer-removed")
    }
}

impl Group {
    fn needs(&self, id: Id) -> bool {
        id > self.cursor || self.holds(id)
    }

    /// The rows that match, oldest first, and the exhausted ones last.
    fn rows(&self, matches: impl Fn(&Row) -> bool) -> Vec<(Id, Row)> {
        let mut rows: Vec<_> = self.pending.clone().into_iter().filter(|(_, row)| matches(row)).collect();
        rows.sort_by_key(|(_, row)| (row.exhausted, row.at, row.turn));
        rows
    }
}

impl Model {
    /// Runs a step and all work that is then due. Returns the step's reply, or the start of its error.
    pub(super) fn run(&mut self, step: &Step) -> String {
        self.steps += 1;
        let reply = self.command(step);
        self.settle();
        self.fire_timers();
        self.groups.values_mut().for_each(|group| group.time_out(self.now));
        self.settle();
        self.sweep_jobs();
        self.move_dead_letters();
        self.settle();
        reply
    }

    fn command(&mut self, step: &Step) -> String {
        match *step {
            Step::Wait(ms) => self.now += ms,
            Step::Jump(ms) => {
                self.now += ms;
                self.groups.values_mut().for_each(|group| group.flow.skip_time(ms));
            }
            Step::Add => return text(self.append(self.steps)),
            Step::Delete(id) => return flag(self.delete(id)),
            Step::Trim(length) => return self.trim(length).to_string(),
            Step::SetLastId(id) if id < self.last_deleted || self.entries.keys().any(|one| *one > id) => {
                return "!".into();
            }
            Step::SetLastId(id) if self.records.has_entry_above(id) => return "!".into(),
            Step::SetLastId(id) => self.last_id = id,
            Step::RetainUnacked(enabled) => self.retain_unacked = enabled,
            Step::Retain { length, seconds } => {
                (self.retain_length, self.retain_ms) = (length, seconds * 1000)
            }
            Step::Schedule { token, delay, replace } => {
                let known = self.fired.contains_key(token) || self.timers.iter().any(|one| one.2 == token);
                if replace || !known {
                    self.cancel(token);
                    self.schedule(self.now + delay, self.steps, token);
                }
                return flag(replace || !known);
            }
            Step::Series { token, every, cron, no_overlap } => {
                let previous = self.tracked.get(token).map(|one| one.1);
                let same = self
                    .timers
                    .iter()
                    .find(|one| one.2 == token && self.series.get(token) == Some(&(every, cron)));
                let due =
                    same.map_or(self.now + every - if cron { self.now % every } else { 0 }, |one| one.0);
                self.cancel(token);
                self.schedule(due, self.steps, token);
                self.series.insert(token, (every, cron));
                if no_overlap || previous.is_some() {
                    self.tracked.insert(token, (no_overlap, previous.flatten()));
                }
                return flag(true);
            }
            Step::Cancel(token) => return flag(self.cancel(token)),
            Step::Submit(ref submission) => return self.submit(submission),
            Step::PromoteJob(id) => return self.promote_job(id),
            Step::CancelJobs(ref ids) => return self.cancel_jobs(ids),
            Step::Create(name, _) if self.groups.contains_key(name) => return "!".into(),
            Step::Create(name, cursor) => {
                let group = self.groups.entry(name).or_default();
                (group.cursor, group.flow.is_level8) = (cursor, self.is_level8);
                group.flow.is_level9 = self.is_level9;
                group.flow.is_level10 = self.is_level10;
            }
            Step::Destroy(name) => return flag(self.groups.remove(name).is_some()),
            Step::In(name, ref step) => {
                let (dead, reply) = (self.groups[name].flow.dead.clone(), self.group_command(name, step));
                for id in dead.into_iter().filter(|id| !self.groups[name].holds(*id)) {
                    self.entries.entry(id).and_modify(|entry| entry.finished = true);
                }
                return reply;
            }
            Step::AddOnce(name) => {
                let next = self.added_once.len() + 1;
                return text((u64::MAX, *self.added_once.entry(name).or_insert(next) as u64));
            }
            Step::Restore => {}
            Step::UpgradeToLevel9 => {
                self.is_level9 = true;
                self.groups.values_mut().for_each(|group| group.flow.is_level9 = true);
            }
            Step::Upgrade => {
                self.is_level8 = true;
                self.groups.values_mut().for_each(|group| group.flow.is_level8 = true);
            }
        }
        "OK".into()
    }
}
