//! Pauses of a group or of one of its keys, and what holds its entries back.

use super::{awaits, millis};
#[cfg(doc)]
use crate::Policy;
use crate::client::{Call, Client};
use crate::command::Cmd;
use crate::reply::{Fields, FromValue};
use crate::{EntryId, Error};
use bytes::Bytes;
use std::time::Duration;
use weir_resp::Value;

/// A builder for `XGROUP PAUSE`, created by [`Client::xgroup_pause`].
#[must_use = "a call does nothing until it is awaited"]
pub struct XGroupPause {
    client: Client,
    cmd: Cmd,
}

impl XGroupPause {
    /// Pauses only the entries with this value in the policy's [key field](Policy::key_field).
    pub fn key(mut self, value: impl AsRef<[u8]>) -> Self {
        self.cmd.args.push("KEY").push(value);
        self
    }

    /// Ends the pause after this time, rounded up to whole milliseconds. A retry of the call restarts it.
    pub fn duration(mut self, time: Duration) -> Self {
        self.cmd.args.push("FOR").push_int(millis(time));
        self
    }

    fn into_cmd(self) -> Cmd {
        self.cmd
    }
}

awaits!(XGroupPause => ());

/// A builder for `XGROUP RESUME`, created by [`Client::xgroup_resume`].
#[must_use = "a call does nothing until it is awaited"]
pub struct XGroupResume {
    client: Client,
    cmd: Cmd,
}

impl XGroupResume {
    /// Resumes this key instead of the group. If a dead letter paused it, it continues without that entry.
    pub fn key(mut self, value: impl AsRef<[u8]>) -> Self {
        self.cmd.args.push("KEY").push(value);
        self
    }

    fn into_cmd(self) -> Cmd {
        self.cmd
    }
}

awaits!(XGroupResume => ());

/// What a key is waiting for.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum WaitReason {
    /// A consumer has its oldest entry.
    InFlight,
    /// Its oldest entry is in back-off.
    Backoff,
    /// Its oldest entry has no deliveries left.
    Exhausted,
    /// A dead letter paused it.
    DeadLetter,
    /// [`Client::xgroup_pause`] paused it.
    Paused,
    /// It has used up [`Policy::key_rate`].
    Rate,
    /// Later entries have used up [`Policy::per_key`].
    PerKey,
    /// It waits for a worker, or for the limits of the group.
    Ready,
    /// A reason that this version of the client does not know.
    Other(String),
}

impl FromValue for WaitReason {
    fn from_value(value: Value) -> Result<Self, Value> {
        let name = String::from_value(value)?;
        Ok(match name.as_str() {
            "in-flight" => WaitReason::InFlight,
            "backoff" => WaitReason::Backoff,
            "exhausted" => WaitReason::Exhausted,
            "dead-letter" => WaitReason::DeadLetter,
            "paused" => WaitReason::Paused,
            "rate" => WaitReason::Rate,
            "perkey" => WaitReason::PerKey,
            "ready" => WaitReason::Ready,
            _ => WaitReason::Other(name),
        })
    }
}

/// One key of a group, returned by [`Client::xinfo_keys`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyInfo {
    /// The value of the key field, or `None` for the entries without it. A value over 128 bytes ends in a hash.
    pub key: Option<Bytes>,
    /// The number of its entries that were never delivered.
    pub backlog: u64,
    /// The number of its pending entries.
    pub pending: u64,
    /// The entry that holds the key, or else the next one.
    pub id: Option<EntryId>,
    /// The consumer that has that entry.
    pub owner: Option<Bytes>,
    /// The age of that entry, by the time in its ID.
    pub age: Duration,
    /// What the key is waiting for.
    pub reason: WaitReason,
    /// The Unix time in milliseconds at which the pause or back-off ends.
    pub until_ms: Option<u64>,
    /// The most urgent priority among its unfinished entries, from 1 to 5, if the group has a
    /// [`Policy::priority_field`].
    pub priority: Option<u64>,
}

impl FromValue for KeyInfo {
    fn from_value(value: Value) -> Result<Self, Value> {
        let mut fields = Fields::read(value)?;
        Ok(KeyInfo {
            key: fields.get("key")?,
            backlog: fields.get("backlog")?,
            pending: fields.get("pending")?,
            id: fields.get("id")?,
            owner: fields.get("owner")?,
            age: Duration::from_millis(fields.get("age")?),
            reason: fields.get("reason")?,
            until_ms: fields.get("until")?,
            priority: fields.get("priority")?,
        })
    }
}

/// The state of a group's pauses, rates and keys, returned by [`Client::xinfo_flow`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FlowInfo {
    /// Whether the whole group is paused.
    pub paused: bool,
    /// The Unix time in milliseconds at which that pause ends by itself.
    pub paused_until_ms: Option<u64>,
    /// Whether the group has used up [`Policy::rate`].
    pub throttled: bool,
    /// Whether the server has yet to read the keys of some entries.
    pub indexing: bool,
    /// The number of indexed entries that were never delivered.
    pub queued: u64,
    /// The number of keys that the server tracks.
    pub keys: u64,
    /// The number of keys that can start an entry.
    pub ready_keys: u64,
    /// The number of keys that a command or a dead letter has paused.
    pub paused_keys: u64,
    /// The number of keys that have used up [`Policy::key_rate`].
    pub throttled_keys: u64,
    /// [`queued`](#structfield.queued) for each of the five priorities, the most urgent first. It is empty unless the
    /// group has priorities or a filter.
    pub queued_by_priority: Vec<u64>,
    /// The total number of entries that the group's filter has rejected.
    pub filtered: u64,
}

impl FromValue for FlowInfo {
    fn from_value(value: Value) -> Result<Self, Value> {
        let mut fields = Fields::read(value)?;
        Ok(FlowInfo {
            paused: fields.get("paused")?,
            paused_until_ms: fields.get("paused-until")?,
            throttled: fields.get("throttled")?,
            indexing: fields.get("indexing")?,
            queued: fields.get("queued")?,
            keys: fields.get("keys")?,
            ready_keys: fields.get("ready-keys")?,
            paused_keys: fields.get("paused-keys")?,
            throttled_keys: fields.get("throttled-keys")?,
            queued_by_priority: fields.get("queued-by-priority")?,
            filtered: fields.get::<Option<u64>>("filtered")?.unwrap_or(0),
        })
    }
}

impl Client {
    /// Stops the deliveries of a group, or of one of its keys. The call is retried after a lost reply.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(client: weir_client::Client) -> Result<(), weir_client::Error> {
    /// let minute = std::time::Duration::from_secs(60);
    /// client.xgroup_pause("orders", "billing").key("customer-17").duration(minute).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`] with code `NOGROUP` if the group does not exist, or `ERR` if a key is named and the
    /// group has no key field, or if the server has no pauses.
    pub fn xgroup_pause(&self, stream: impl AsRef<[u8]>, group: impl AsRef<[u8]>) -> XGroupPause {
        XGroupPause {
            client: self.clone(),
            cmd: Cmd::write("XGROUP PAUSE").key(stream).arg(group).idempotent(),
        }
    }

    /// Ends the pause of a group, or of one of its keys. Resuming the group leaves paused keys paused.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unknown`] if the reply was lost. The call is not retried, because another dead letter may have
    /// paused the key in the meantime. See [`Client::xgroup_pause`] for other errors.
    pub fn xgroup_resume(&self, stream: impl AsRef<[u8]>, group: impl AsRef<[u8]>) -> XGroupResume {
        XGroupResume { client: self.clone(), cmd: Cmd::write("XGROUP RESUME").key(stream).arg(group) }
    }

    /// Lists the `count` keys with the oldest unfinished entries, or all if it is 0. The server visits every key.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`] with code `NOGROUP` if the group does not exist.
    pub fn xinfo_keys(
        &self,
        stream: impl AsRef<[u8]>,
        group: impl AsRef<[u8]>,
        count: u64,
    ) -> Call<Vec<KeyInfo>> {
        self.call(Cmd::read("XINFO KEYS").key(stream).arg(group).arg("COUNT").int(count))
    }

    /// Like [`Client::xinfo_keys`], but lists the blocked keys first: those that wait for a dead letter, an exhausted
    /// entry, a pause or a back-off.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`] with code `NOGROUP` if the group does not exist, or `ERR` below format level 8.
    pub fn xinfo_keys_blocked_first(
        &self,
        stream: impl AsRef<[u8]>,
        group: impl AsRef<[u8]>,
        count: u64,
    ) -> Call<Vec<KeyInfo>> {
        self.call(Cmd::read("XINFO KEYS").key(stream).arg(group).arg("BLOCKED").arg("COUNT").int(count))
    }

    /// Looks up one ordering key, in constant time. Returns `None` if it has no unfinished entries, no pause, and no
    /// deliveries in the window of [`Policy::key_rate`].
    ///
    /// # Errors
    ///
    /// See [`Client::xinfo_keys_blocked_first`].
    pub async fn xinfo_key(
        &self,
        stream: impl AsRef<[u8]>,
        group: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Result<Option<KeyInfo>, Error> {
        let cmd = Cmd::read("XINFO KEYS").key(stream).arg(group).arg("KEY").arg(value);
        Ok(self.call::<Vec<KeyInfo>>(cmd).await?.pop())
    }

    /// Returns the state of a group's pauses, rates and keys. The group needs no policy.
    ///
    /// # Errors
    ///
    /// See [`Client::xinfo_keys`].
    pub fn xinfo_flow(&self, stream: impl AsRef<[u8]>, group: impl AsRef<[u8]>) -> Call<FlowInfo> {
        self.call(Cmd::read("XINFO FLOW").key(stream).arg(group))
    }
}
