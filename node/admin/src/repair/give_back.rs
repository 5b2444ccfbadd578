//! Gives pending entries back to their group, so that any worker receives them through `>`.

use super::flow::Flow;
use super::pending::Pending;
use super::settings::{Settings, duration_text};
use crate::Name;
use crate::dlq::connection::{number, number_in, text};
use crate::dlq::{Command, Connection, UnexpectedReply};

/// A group that can take entries back.
#[derive(Debug)]
pub struct GiveBack<'a> {
    key: &'a Name,
    group: &'a Name,
    /// The ACKWAIT of the policy that the group still needs.
    new_ack_wait_ms: Option<u64>,
    /// 0 if the attempts are unlimited.
    max_deliver: u64,
    flow: Flow,
}

/// What [`GiveBack::run`] did with the entries that were still pending.
#[derive(Debug, Clone, Copy)]
pub struct GivenBack {
    /// Any worker can now receive these.
    pub returned: u64,
    /// These had been trimmed or deleted, and have left the pending list.
    pub dropped: u64,
}

impl GivenBack {
    /// The result in words. `entries` formats a count with its noun.
    pub fn summary(self, group: &Name, entries: impl Fn(u64) -> String) -> String {
        let mut summary = format!("Gave back {} to group {group}.", entries(self.returned));
        if self.dropped > 0 {
            summary += &format!(" Dropped {} that had been trimmed or deleted.", entries(self.dropped));
        }
        summary
    }
}

impl<'a> GiveBack<'a> {
    /// Why [`GiveBack::prepare`] returns `None`.
    pub const NEEDS_POLICY: &'static str =
        "the group has no policy, so workers that read only `>` would never receive the entries";

    /// Follows an error of [`GiveBack::run`].
    pub const INTERRUPTED: &'static str = "no entry is lost, but only some may have been given back: check the pending entries, and the ack-wait of `weir policy`";

    /// `None` if the group has no policy and `ack_wait_ms` does not offer one. An existing policy is never changed.
    ///
    /// # Errors
    /// The policy cannot be read.
    pub async fn prepare<C: Connection>(
        connection: &mut C,
        key: &'a Name,
        group: &'a Name,
        ack_wait_ms: Option<u64>,
    ) -> Result<Option<GiveBack<'a>>, C::Error> {
        let policy = connection.call(Settings::command(key, Some(group))).await?;
        let has_policy = !policy.is_nil();
        let new_ack_wait_ms = ack_wait_ms.filter(|ms| *ms > 0 && !has_policy);
        let flow = Flow::or_default(connection, key, group).await;
        Ok((has_policy || new_ack_wait_ms.is_some()).then_some(GiveBack {
            key,
            group,
            new_ack_wait_ms,
            max_deliver: number_in(&policy, "maxdeliver").unwrap_or(0),
            flow,
        }))
    }

    /// What the operator should know before giving back `selected`.
    pub fn warnings(&self, selected: &[Pending]) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Some(ms) = self.new_ack_wait_ms {
            warnings.push(format!(
                "The group gets a policy: from now on, every entry that is not acknowledged within {} is delivered again.",
                duration_text(ms)
            ));
        }
        if selected.iter().any(|row| row.idle_ms.is_some()) {
            warnings.push("If a consumer is still working on an entry, it is processed twice.".to_owned());
        }
        if let count @ 1.. = selected.iter().filter(|row| self.starts_over(row)).count() {
            warnings.push(format!(
                "Entries in back-off or without attempts left ({count}) start over with all attempts."
            ));
        }
        if self.flow.paused {
            warnings.push("The group is paused, so they are delivered only after it is resumed.".to_owned());
        } else if self.flow.paused_keys > 0 {
            warnings.push("Entries of a paused key are delivered only after it is resumed.".to_owned());
        }
        warnings
    }

    /// The command that creates the policy, if the group needs one.
    pub fn policy_command(&self) -> Option<Command> {
        Some(self.set_ack_wait(self.new_ack_wait_ms?))
    }

    /// # Errors
    /// A command failed. No entry has lost its owner unless the group has a policy, which delivers it.
    pub async fn run<C: Connection>(
        &self,
        connection: &mut C,
        selected: &[Pending],
    ) -> Result<GivenBack, C::Error> {
        let dropped_before = self.dropped(connection).await?;
        let mut count = self.release(connection, selected, true).await?;
        // The real ACKWAIT comes last: it retries overdue entries at once, and XNACK would take them from their new owners.
        if self.new_ack_wait_ms.is_some() {
            connection.call(self.set_ack_wait(0)).await?;
        }
        count += self.release(connection, selected, false).await?;
        if let Some(command) = self.policy_command() {
            connection.call(command).await?;
        }
        let dropped = self.dropped(connection).await?.saturating_sub(dropped_before).min(count);
        Ok(GivenBack { returned: count - dropped, dropped })
    }

    fn set_ack_wait(&self, ms: u64) -> Command {
        Command::write("XGROUP POLICY", self.key, vec![self.group.into(), "ACKWAIT".into(), text(ms)])
    }

    /// How many pending entries the group's policy has dropped because they had left the stream.
    async fn dropped<C: Connection>(&self, connection: &mut C) -> Result<u64, C::Error> {
        let policy = connection.call(Settings::command(self.key, Some(self.group))).await?;
        Ok(number_in(&policy, "dropped").unwrap_or(0))
    }

    /// Whether an entry needs a new delivery count. Without one, XNACK ignores an entry that has no owner, and takes back
    /// only one attempt.
    fn starts_over(&self, row: &Pending) -> bool {
        row.idle_ms.is_none() || self.max_deliver > 0 && row.deliveries > self.max_deliver
    }

    /// Releases the entries that start over, or the others. Returns how many were still pending.
    async fn release<C: Connection>(
        &self,
        connection: &mut C,
        selected: &[Pending],
        start_over: bool,
    ) -> Result<u64, C::Error> {
        let rows = Vec::from_iter(selected.iter().filter(|row| self.starts_over(row) == start_over));
        let mut count = 0;
        for chunk in rows.chunks(Pending::CHUNK) {
            let mut after = vec![self.group.into(), "SILENT".into(), "IDS".into(), text(chunk.len())];
            after.extend(chunk.iter().map(|row| text(row.id)));
            if start_over {
                after.extend(["RETRYCOUNT".into(), "0".into()]);
            }
            let reply = connection.call(Command::write("XNACK", self.key, after)).await?;
            count += number(&reply).ok_or(UnexpectedReply)?;
        }
        Ok(count)
    }
}
