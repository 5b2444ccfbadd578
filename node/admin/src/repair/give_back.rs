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
    flow: Flow,
}

impl<'a> GiveBack<'a> {
    /// Why [`GiveBack::prepare`] returns `None`.
    pub const NEEDS_POLICY: &'static str =
        "the group has no policy, so workers that read only `>` would never receive the entries";

    /// Follows an error of [`GiveBack::run`].
    pub const INTERRUPTED: &'static str = "no entry is lost, but some may have no owner now: check the pending entries and that the group has a policy";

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
        let has_policy = !connection.call(Settings::command(key, Some(group))).await?.is_nil();
        let new_ack_wait_ms = ack_wait_ms.filter(|ms| *ms > 0 && !has_policy);
        let flow = Flow::or_default(connection, key, group).await;
        Ok((has_policy || new_ack_wait_ms.is_some()).then_some(GiveBack {
            key,
            group,
            new_ack_wait_ms,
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
        let released = selected.iter().filter(|row| row.idle_ms.is_none()).count();
        if released < selected.len() {
            warnings.push("If a consumer is still working on an entry, it is processed twice.".to_owned());
        }
        if released > 0 {
            warnings.push(format!(
                "Entries in back-off or without attempts left ({released}) start over with all attempts."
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
        let after = vec![self.group.into(), "ACKWAIT".into(), text(self.new_ack_wait_ms?)];
        Some(Command::write("XGROUP POLICY", self.key, after))
    }

    /// Returns how many entries were still pending.
    ///
    /// # Errors
    /// A command failed. All entries are still pending, and some may have lost their owner.
    pub async fn run<C: Connection>(
        &self,
        connection: &mut C,
        selected: &[Pending],
    ) -> Result<u64, C::Error> {
        let mut count = 0;
        for command in self.releases(selected) {
            count += number(&connection.call(command).await?).ok_or(UnexpectedReply)?;
        }
        // A new ACKWAIT retries overdue entries at once, so a later XNACK would take them from their new owners.
        if let Some(command) = self.policy_command() {
            connection.call(command).await?;
        }
        Ok(count)
    }

    /// How many pending entries the group's policy has dropped because they had left the stream.
    ///
    /// # Errors
    /// The policy cannot be read.
    pub async fn dropped<C: Connection>(&self, connection: &mut C) -> Result<u64, C::Error> {
        let policy = connection.call(Settings::command(self.key, Some(self.group))).await?;
        Ok(number_in(&policy, "dropped").unwrap_or(0))
    }

    fn releases(&self, selected: &[Pending]) -> Vec<Command> {
        let mut commands = Vec::new();
        for chunk in selected.chunks(Pending::CHUNK) {
            for is_released in [false, true] {
                let rows = chunk.iter().filter(|row| row.idle_ms.is_none() == is_released);
                let count @ 1.. = rows.clone().count() else { continue };
                let mut after = vec![self.group.into(), "SILENT".into(), "IDS".into(), text(count)];
                after.extend(rows.map(|row| text(row.id)));
                // Without a count, XNACK ignores an entry that has no owner.
                if is_released {
                    after.extend(["RETRYCOUNT".into(), "0".into()]);
                }
                commands.push(Command::write("XNACK", self.key, after));
            }
        }
        commands
    }
}
