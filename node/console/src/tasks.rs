//! The task of a job, and counts by task.
//!
//! The server has no index of tasks. A request therefore reads one part of a list, and says where the next part starts.

use bytes::Bytes;
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use weir_admin::Name;
use weir_env::time::Duration;
use weir_resp::Value;

/// A request starts no further read after this time, or this many jobs.
pub(crate) const PART_TIME: Duration = Duration::from_secs(1);
pub(crate) const PART_ENTRIES: usize = 10_000;
/// The field of a job, and the note of a record, in which the worker libraries store the task.
const NAME: &str = "name";
const NAME_BYTES_MAX: usize = 1024;

pub(crate) enum Task {
    Named(Name),
    Unnamed,
    /// The job's fields can no longer be read, or the name is too long to list.
    Unknown,
}

impl Task {
    pub(crate) fn of(fields: &[(Bytes, Bytes)]) -> Task {
        Task::new(fields.iter().find(|(name, _)| name == NAME).map(|(_, value)| value))
    }

    /// From alternating names and values.
    pub(crate) fn of_reply(items: &[Value]) -> Task {
        let pair =
            items.as_chunks::<2>().0.iter().find(|pair| pair[0].bytes().is_some_and(|name| name == NAME));
        Task::new(pair.and_then(|pair| pair[1].bytes()))
    }

    fn new(name: Option<&Bytes>) -> Task {
        match name {
            None => Task::Unnamed,
            Some(name) if name.len() > NAME_BYTES_MAX => Task::Unknown,
            Some(name) => Task::Named(Name::from(&name[..])),
        }
    }

    /// Without a filter, every task matches.
    pub(crate) fn matches(&self, filter: Option<&Name>) -> bool {
        filter.is_none_or(|wanted| matches!(self, Task::Named(name) if name == wanted))
    }

    pub(crate) fn is_unknown(&self) -> bool {
        matches!(self, Task::Unknown)
    }
}

#[derive(Default)]
pub(crate) struct Tally {
    named: BTreeMap<Name, u64>,
    unnamed: u64,
    unknown: u64,
}

impl Tally {
    pub(crate) fn add(&mut self, task: Task) {
        match task {
            Task::Named(name) => *self.named.entry(name).or_default() += 1,
            Task::Unnamed => self.unnamed += 1,
            Task::Unknown => self.unknown += 1,
        }
    }

    pub(crate) fn into_counts(self, part: Part) -> Counts {
        let mut tasks = Vec::from_iter(self.named.into_iter().map(|(value, count)| Count { value, count }));
        tasks.sort_by_key(|task| Reverse(task.count));
        let total = tasks.iter().map(|task| task.count).sum::<u64>() + self.unnamed + self.unknown;
        Counts { total, tasks, unnamed: self.unnamed, unknown: self.unknown, part }
    }
}

/// How far one request has read.
#[derive(Serialize)]
pub(crate) struct Part {
    pub(crate) examined: usize,
    pub(crate) examined_bytes: usize,
    /// The cursor of the rest of the list.
    pub(crate) next: Option<String>,
    /// Whether `next` passes over jobs that cannot be read.
    pub(crate) has_gap: bool,
}

/// The jobs in one part of a list. No task is left out, so the counts of several parts can be added.
#[derive(Serialize)]
pub(crate) struct Counts {
    total: u64,
    /// The most frequent first.
    tasks: Vec<Count>,
    unnamed: u64,
    unknown: u64,
    #[serde(flatten)]
    part: Part,
}

#[derive(Serialize)]
struct Count {
    value: Name,
    count: u64,
}
