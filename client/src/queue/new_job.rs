//! The data and options of a submission, and their encoding as `XSUBMIT`.

use crate::Error;
use crate::command::Cmd;
use crate::commands::millis;
use crate::commands::records::{AFTER_FIELD, ALLOW_FAILURES_FIELD, NAME_NOTE};
use serde::Serialize;
use std::time::Duration;

pub(super) const DEFAULT_GROUP: &str = "workers";
/// A job with inputs goes ahead of the backlog, because their results stay in memory until it has run.
const FAN_IN_PRIORITY: u8 = 2;
const DATA_BYTES_MAX: usize = 8 << 20;
const LABEL_BYTES_MAX: usize = 1024;
const INPUTS_MAX: usize = 10_000;
/// The default of [`NewJob::max_delay`], as a multiple of the delay.
const DEBOUNCE_DELAYS: u32 = 10;

/// A job for [`Queue::submit`](crate::Queue::submit), which reports any invalid data or option.
///
/// A job can have only one of [`unique`](Self::unique), [`debounce`](Self::debounce) and [`after`](Self::after).
#[derive(Debug, Clone)]
#[must_use = "a job does nothing until it is submitted"]
pub struct NewJob {
    data: Result<Vec<u8>, Error>,
    options: JobOptions,
}

#[derive(Debug, Clone, Default)]
struct JobOptions {
    id: Option<String>,
    name: Option<String>,
    key: Option<String>,
    priority: Option<u8>,
    group: Option<String>,
    delay: Option<Duration>,
    expires: Option<Duration>,
    unique: Option<String>,
    debounce: Option<String>,
    max_delay: Option<Duration>,
    after: Option<Vec<String>>,
    allow_failures: bool,
}

impl NewJob {
    /// Creates a job whose entry has `data` as JSON in the field `data`. The limit is 8 MiB.
    pub fn new<T: Serialize + ?Sized>(data: &T) -> NewJob {
        let data = match serde_json::to_vec(data) {
            Ok(json) if json.len() <= DATA_BYTES_MAX => Ok(json),
            Ok(_) => {
                invalid("a job's data is limited to 8 MiB; store it elsewhere and submit a reference to it")
            }
            Err(error) => invalid(format!("cannot serialize the job's data: {error}")),
        };
        NewJob { data, options: JobOptions::default() }
    }

    /// Replaces the random id. While the queue has a record with this id, submitting it again changes nothing.
    pub fn id(mut self, id: impl Into<String>) -> Self {
        self.options.id = Some(id.into());
        self
    }

    /// Sets the field `name`, which says what kind of job this is.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.options.name = Some(name.into());
        self
    }

    /// Sets the field `key`, for a group that was [set up](crate::Queue::set_up) or has that [key field](crate::Policy::key_field).
    pub fn key(mut self, key: impl Into<String>) -> Self {
        self.options.key = Some(key.into());
        self
    }

    /// Sets the field `priority`, from 1 (urgent) to 5, for a group with that [priority field](crate::Policy::priority_field).
    pub fn priority(mut self, priority: u8) -> Self {
        self.options.priority = Some(priority);
        self
    }

    /// Sets the group that decides the job's outcome. The default is `workers`, unless the queue has [set up](crate::Queue::set_up)
    /// only other groups. It is then the first of those by name.
    pub fn group(mut self, group: impl Into<String>) -> Self {
        self.options.group = Some(group.into());
        self
    }

    /// Holds the job for this long before it joins the queue.
    pub fn delay(mut self, delay: Duration) -> Self {
        self.options.delay = Some(delay);
        self
    }

    /// Starts no attempt later than this after the submission. A running attempt may still succeed.
    ///
    /// It must be longer than the [delay](Self::delay).
    pub fn expires(mut self, time: Duration) -> Self {
        self.options.expires = Some(time);
        self
    }

    /// Merges the submission into the unfinished job with this unique name, if there is one. That job is unchanged.
    pub fn unique(mut self, name: impl Into<String>) -> Self {
        self.options.unique = Some(name.into());
        self
    }

    /// Replaces the data of the held job with this debounce name, and restarts its [delay](Self::delay), which is required.
    ///
    /// If that job has already joined the queue, the new one runs after it.
    pub fn debounce(mut self, name: impl Into<String>) -> Self {
        self.options.debounce = Some(name.into());
        self
    }

    /// Limits how long [`debounce`](Self::debounce) postpones a job. The default is ten times the delay.
    pub fn max_delay(mut self, time: Duration) -> Self {
        self.options.max_delay = Some(time);
        self
    }

    /// Holds the job until these jobs have ended. They are up to 10,000 handles or ids of the same queue.
    pub fn after<I: AsRef<str>>(mut self, inputs: impl IntoIterator<Item = I>) -> Self {
        self.options.after = Some(inputs.into_iter().map(|id| id.as_ref().to_owned()).collect());
        self
    }

    /// Runs the job even if one of its inputs has not succeeded. Otherwise the worker gives up on it without running it.
    pub fn allow_failures(mut self) -> Self {
        self.options.allow_failures = true;
        self
    }

    /// Returns the job's id and its command.
    pub(super) fn encode(
        self,
        stream: &[u8],
        default_group: &str,
        random_id: impl FnOnce() -> String,
    ) -> Result<(String, Cmd), Error> {
        let (data, mut options) = (self.data?, self.options);
        options.check()?;
        let id = options.id.take().unwrap_or_else(random_id);
        let group = options.group.as_deref().unwrap_or(default_group);
        let cmd = options.append_to(Cmd::write("XSUBMIT").key(stream).arg(group).arg(&id).idempotent());
        let inputs = options.after.map(|ids| ids.len()).filter(|count| *count > 0);
        let priority = options.priority.or_else(|| inputs.map(|_| FAN_IN_PRIORITY));
        let fields = [
            ("name", options.name),
            ("key", options.key),
            ("priority", priority.map(|priority| priority.to_string())),
            (AFTER_FIELD, inputs.map(|count| count.to_string())),
            (ALLOW_FAILURES_FIELD, options.allow_failures.then(|| "1".to_owned())),
        ];
        let fields = Vec::from_iter(fields.into_iter().filter_map(|(name, value)| Some((name, value?))));
        let cmd = cmd.arg("FIELDS").int(1 + fields.len()).arg("data").arg(data);
        Ok((id, fields.into_iter().fold(cmd, |cmd, (name, value)| cmd.arg(name).arg(value))))
    }
}

impl JobOptions {
    fn check(&self) -> Result<(), Error> {
        let inputs = self.after.as_deref().unwrap_or_default();
        for (option, labels) in [
            ("id", self.id.as_slice()),
            ("name", self.name.as_slice()),
            ("key", self.key.as_slice()),
            ("group", self.group.as_slice()),
            ("unique name", self.unique.as_slice()),
            ("debounce name", self.debounce.as_slice()),
            ("input ids", inputs),
        ] {
            if !labels.iter().all(|label| is_label(label)) {
                return invalid(format!("a job's {option} must have 1 to 1,024 bytes"));
            }
        }
        let rules = [self.unique.is_some(), self.debounce.is_some(), self.after.is_some()];
        if rules.into_iter().filter(|is_set| *is_set).count() > 1 {
            invalid("a job can have only one of unique, debounce and after")
        } else if self.debounce.is_some() && self.delay.is_none() {
            invalid("debounce needs a delay, during which later submissions replace the job")
        } else if self.max_delay.is_some() && self.debounce.is_none() {
            invalid("max_delay needs debounce; to postpone a single job, use delay")
        } else if self.expires.is_some_and(|time| millis(time) <= self.delay.map_or(0, millis)) {
            invalid("the job would expire before it is due; make expires longer than delay")
        } else if self.allow_failures && self.after.is_none() {
            invalid("allow_failures needs after, which names the jobs that may fail")
        } else if self.priority.is_some_and(|priority| !(1..=5).contains(&priority)) {
            invalid("a job's priority must be from 1 (urgent) to 5")
        } else if inputs.len() > INPUTS_MAX {
            invalid("a job is limited to 10,000 inputs; combine them in several steps")
        } else {
            Ok(())
        }
    }

    /// Appends the options that precede `FIELDS`.
    fn append_to(&self, mut cmd: Cmd) -> Cmd {
        if let Some(delay) = self.delay {
            cmd = cmd.arg("IN").int(millis(delay));
        }
        if let Some(time) = self.expires {
            cmd = cmd.arg("EXPIRE").int(millis(time));
        }
        if let Some(name) = &self.unique {
            cmd = cmd.arg("UNIQUE").arg(name);
        }
        if let Some(name) = &self.debounce {
            let default = self.delay.unwrap_or_default().saturating_mul(DEBOUNCE_DELAYS);
            cmd = cmd.arg("DEBOUNCE").arg(name).int(millis(self.max_delay.unwrap_or(default)));
        }
        if let Some(inputs) = &self.after {
            cmd = inputs.iter().fold(cmd.arg("AFTER").int(inputs.len()), Cmd::arg);
        }
        if let Some(name) = &self.name {
            cmd = cmd.arg("NOTE").arg(NAME_NOTE).arg(name);
        }
        cmd
    }
}

/// Whether the server accepts `text` as an id or a name.
pub(super) fn is_label(text: &str) -> bool {
    (1..=LABEL_BYTES_MAX).contains(&text.len())
}

fn invalid<T>(why: impl Into<String>) -> Result<T, Error> {
    Err(Error::Invalid(why.into()))
}
