//! Plans the repairs that take one command. The caller sends [`Repair::lookup`], shows the plan, and sends its command.

use super::error::PlanError;
use super::flow::Flow;
use super::search::Pair;
use super::settings::{POLICY, RETENTION, Settings, duration_ms, duration_text};
use crate::Name;
use crate::dlq::Command;
use crate::dlq::connection::{number_in, text};
use bytes::Bytes;
use weir_resp::Value;

/// What the operator asks for. `values` are names from [`POLICY`] or [`RETENTION`], with their new values.
#[derive(Debug, Clone)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the fields are the arguments of the named commands")]
pub enum Repair {
    /// `XGROUP POLICY`. With `reset`, omitted options are turned off.
    Policy { group: Name, values: Vec<(String, String)>, reset: bool },
    /// `XCFGSET`.
    Retention { values: Vec<(String, String)> },
    /// `XGROUP PAUSE`.
    Pause { group: Name, key: Option<Name>, duration: Option<String> },
    /// `XGROUP RESUME`.
    Resume { group: Name, key: Option<Name> },
    /// `XADD`.
    Publish { fields: Vec<Pair>, create: bool },
    /// `XSCHEDULE CANCEL`.
    CancelTimer { token: Name },
}

/// A planned repair.
#[derive(Debug, Clone)]
pub struct Change {
    /// `None` if there is nothing to do.
    pub command: Option<Command>,
    /// What it will do.
    pub summary: String,
    /// Consequences that are easy to overlook.
    pub warnings: Vec<String>,
    done: String,
}

impl Change {
    fn new(command: Command, [present, past]: [&str; 2], object: &str) -> Change {
        let (summary, done) = (format!("{present} {object}."), format!("{past} {object}."));
        Change { command: Some(command), summary, warnings: Vec::new(), done }
    }

    fn none(why: &str) -> Change {
        Change { command: None, summary: why.to_owned(), warnings: Vec::new(), done: String::new() }
    }

    fn warn_if(mut self, applies: bool, warning: &str) -> Change {
        self.warnings.extend(applies.then(|| warning.to_owned()));
        self
    }

    /// Describes the command's reply.
    ///
    /// # Errors
    /// The stream of a new entry, or the timer, does not exist.
    pub fn result(&self, reply: &Value) -> Result<String, &'static str> {
        match reply {
            _ if reply.is_nil() => {
                Err("the stream does not exist: check the key and the database, or create it")
            }
            Value::Int(0) => Err("no waiting timer has this token: it may have fired"),
            Value::Bulk(id) => Ok(format!("{} Its ID is {}.", self.done, crate::printable(id))),
            _ => Ok(self.done.clone()),
        }
    }
}

impl Repair {
    /// The command that reads the current state, if the plan depends on it.
    pub fn lookup(&self, stream: &Name) -> Option<Command> {
        match self {
            Repair::Policy { group, .. } => Some(Settings::command(stream, Some(group))),
            Repair::Retention { .. } => Some(Settings::command(stream, None)),
            Repair::Pause { group, .. } | Repair::Resume { group, .. } => Some(Flow::command(stream, group)),
            Repair::Publish { .. } | Repair::CancelTimer { .. } => None,
        }
    }

    /// `state` is the reply to [`Repair::lookup`].
    ///
    /// # Errors
    /// A value is invalid.
    pub fn plan(&self, stream: &Name, state: Option<&Value>) -> Result<Change, String> {
        self.try_plan(stream, state).map_err(|error| error.to_string())
    }

    fn try_plan(&self, stream: &Name, state: Option<&Value>) -> Result<Change, PlanError> {
        let nothing = Value::Array(Vec::new());
        let state = state.unwrap_or(&nothing);
        match self {
            Repair::Policy { group, values, reset } => policy(stream, group, state, values, *reset),
            Repair::Retention { values } => retention(stream, state, values),
            Repair::Pause { group, key, duration } => {
                let (mut after, subject) = group_or_key(group, key.as_ref());
                let ms = duration
                    .as_deref()
                    .map(|text| duration_ms("the length of the pause", text))
                    .transpose()?;
                after.extend(ms.into_iter().flat_map(|ms| ["FOR".into(), text(ms)]));
                let end = ms.map_or_else(
                    || "until it is resumed".to_owned(),
                    |ms| format!("for {}", duration_text(ms)),
                );
                let command = Command::write("XGROUP PAUSE", stream, after);
                Ok(Change::new(command, ["Pauses", "Paused"], &format!("{subject} {end}")))
            }
            Repair::Resume { group, key } => {
                Ok(resume(stream, group, key.as_ref(), Flow::parse(state).map_err(PlanError::State)?))
            }
            Repair::Publish { fields, .. } if fields.is_empty() => Err(PlanError::NoFields),
            Repair::Publish { fields, create } => {
                let mut after: Vec<Bytes> =
                    if *create { vec!["*".into()] } else { vec!["NOMKSTREAM".into(), "*".into()] };
                fields.iter().for_each(|Pair(field, value)| after.extend([field.into(), value.into()]));
                let entry = format!(
                    "an entry with {} field{}",
                    fields.len(),
                    if fields.len() == 1 { "" } else { "s" }
                );
                Ok(Change::new(Command::write("XADD", stream, after), ["Publishes", "Published"], &entry))
            }
            Repair::CancelTimer { token } => {
                let command = Command::write("XSCHEDULE CANCEL", stream, vec![token.into()]);
                let change = Change::new(command, ["Cancels", "Cancelled"], &format!("timer {token}"));
                Ok(change.warn_if(true, "Its entry is discarded, and a recurring timer does not fire again."))
            }
        }
    }
}

/// The arguments of PAUSE or RESUME, and their subject in words.
fn group_or_key(group: &Name, key: Option<&Name>) -> (Vec<Bytes>, String) {
    match key {
        Some(key) => (vec![group.into(), "KEY".into(), key.into()], format!("key {key} of group {group}")),
        None => (vec![group.into()], format!("group {group}")),
    }
}

fn resume(stream: &Name, group: &Name, key: Option<&Name>, flow: Flow) -> Change {
    let remaining = match (key.is_some(), flow.paused, flow.paused_keys > 0) {
        (true, _, false) => return Change::none("No key of the group is paused."),
        (false, false, false) => return Change::none("The group is not paused."),
        (false, false, true) => return Change::none("The group is not paused, but some of its keys are."),
        (true, true, true) => "; the group itself stays paused",
        (false, true, true) => "; its paused keys stay paused",
        (true, false, true) => ", if it was paused",
        _ => "",
    };
    let (after, subject) = group_or_key(group, key);
    Change::new(Command::write("XGROUP RESUME", stream, after), ["Resumes", "Resumed"], &(subject + remaining))
        .warn_if(key.is_some(), "If a dead letter paused the key, it continues without that entry. Replay the letter to keep the order.")
}

/// The difference between the current settings and the wanted ones.
struct Edit {
    after: Settings,
    changed: Vec<&'static str>,
    description: String,
}

impl Edit {
    fn new(before: &Settings, values: &[(String, String)], reset: bool) -> Result<Edit, PlanError> {
        if let Some((name, _)) =
            values.iter().find(|(name, _)| before.0.iter().all(|(known, _)| known.name != name))
        {
            return Err(PlanError::UnknownSetting(name.clone()));
        }
        let (mut after, mut changed, mut parts) = (before.clone(), Vec::new(), Vec::new());
        for (setting, value) in &mut after.0 {
            let given = values.iter().find(|(name, _)| name == setting.name).map(|(_, given)| given.as_str());
            let Some(given) = given.or_else(|| reset.then_some("")) else { continue };
            let arguments = setting.arguments(given)?;
            if arguments != setting.arguments(value)? {
                let given = if arguments == setting.arguments("")? { "" } else { given };
                let [old, new] =
                    [value.as_str(), given].map(|text| if text.is_empty() { "unset" } else { text });
                parts.push(format!("{} from {old} to {}", setting.name, crate::printable(new.as_bytes())));
                changed.push(setting.name);
                *value = given.to_owned();
            }
        }
        Ok(Edit { after, changed, description: parts.join(", ") })
    }

    fn changes(&self, name: &str) -> bool {
        self.changed.contains(&name)
    }

    fn sets(&self, name: &str) -> bool {
        self.changes(name) && self.after.has(name)
    }

    fn arguments(
        &self,
        mut arguments: Vec<Bytes>,
        is_sent: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<Bytes>, PlanError> {
        for (setting, value) in self.after.0.iter().filter(|(setting, _)| is_sent(setting.name)) {
            arguments.extend(setting.arguments(value)?);
        }
        Ok(arguments)
    }
}

fn policy(
    stream: &Name,
    group: &Name,
    state: &Value,
    values: &[(String, String)],
    reset: bool,
) -> Result<Change, PlanError> {
    /// Each of the first settings applies only together with the second.
    const NEEDS: [(&str, &str); 4] = [
        ("per-key", "key-field"),
        ("on-dead", "key-field"),
        ("key-rate", "key-field"),
        ("priority-ratio", "priority-field"),
    ];
    let before = Settings::parse(POLICY, state);
    let edit = Edit::new(&before, values, reset)?;
    if reset && values.is_empty() && !state.is_nil() {
        let command = Command::write("XGROUP POLICY", stream, vec![group.into(), "RESET".into()]);
        return Ok(Change::new(command, ["Removes", "Removed"], &format!("the policy of group {group}"))
            .warn_if(true, "Retries, keys, rates, priorities and the filter end. Entries that wait for a retry stay pending until they are claimed."));
    }
    let has = |name: &str| edit.after.has(name);
    if edit.changed.is_empty() {
        return Ok(Change::none("The policy would not change."));
    } else if has("key-field") && !has("ack-wait") {
        return Err(PlanError::KeyFieldWithoutAckWait);
    } else if let Some((name, needed)) =
        NEEDS.into_iter().find(|(name, needed)| edit.sets(name) && !has(needed))
    {
        return Err(PlanError::NeedsSetting { name, needed });
    }
    let applies = |name: &str| NEEDS.iter().all(|(dependent, needed)| *dependent != name || has(needed));
    let was_indexed = ["key-field", "priority-field", "filter"].iter().any(|name| before.has(name));
    // Only RESET turns off DEADLETTER. Without any option, it would remove the policy.
    let mut arguments = match edit.changes("dead-letter") && !has("dead-letter") {
        true => edit.arguments(vec![group.into(), "RESET".into()], &|name| {
            name == "ack-wait" || has(name) && applies(name)
        })?,
        false => edit.arguments(vec![group.into()], &|name| edit.changes(name) && applies(name))?,
    };
    if edit.sets("filter") && number_in(state, "widenonly").unwrap_or(0) > 0 {
        arguments.push("NARROW".into());
    }
    let object = format!("the policy of group {group}: {}", edit.description);
    Ok(Change::new(Command::write("XGROUP POLICY", stream, arguments), ["Changes", "Changed"], &object)
        .warn_if(
            edit.sets("ack-wait"),
            "Entries that take longer than ack-wait are delivered again, including those in flight now.",
        )
        .warn_if(
            (edit.changes("max-deliver") || edit.changes("dead-letter"))
                && has("max-deliver")
                && !has("dead-letter"),
            "Without dead-letter, an entry that has no attempts left stays pending, and blocks its key.",
        )
        .warn_if(edit.sets("jitter") && !has("backoff"), "Without backoff, jitter has no effect.")
        .warn_if(
            edit.changes("key-field") && before.has("key-field"),
            "The present keys lose their order and their pauses.",
        )
        .warn_if(
            edit.sets("filter"),
            "The group skips the entries that do not match. A later change of the filter does not bring them back.",
        )
        .warn_if(
            edit.changes("filter") && before.has("filter"),
            "Entries that the old filter has skipped stay skipped, unless you move the group's position back.",
        )
        .warn_if(
            was_indexed && (edit.sets("filter") || edit.changes("priority-field")) && !edit.changes("key-field"),
            "Entries that are already queued are still delivered, with their present priorities.",
        ))
}

fn retention(stream: &Name, state: &Value, values: &[(String, String)]) -> Result<Change, PlanError> {
    let edit = Edit::new(&Settings::parse(RETENTION, state), values, false)?;
    if edit.changed.is_empty() {
        return Ok(Change::none("The retention would not change."));
    }
    let command = Command::write("XCFGSET", stream, edit.arguments(Vec::new(), &|name| edit.changes(name))?);
    let deletes = format!(
        "The stream's length is {}. Entries beyond a limit are deleted for good, even if a group has not received them.",
        number_in(state, "length").unwrap_or(0)
    );
    Ok(Change::new(command, ["Changes", "Changed"], &format!("the retention: {}", edit.description))
        .warn_if(["max-length", "max-age", "max-bytes"].iter().any(|name| edit.sets(name)), &deletes)
        .warn_if(
            edit.sets("drop-finished"),
            "Entries that are already finished are deleted now, and later groups do not see them.",
        ))
}
