//! The `XINFO` commands.

use crate::client::{Call, Client};
use crate::command::Cmd;
use crate::reply::{Fields, FromValue};
use crate::{Entry, EntryId};
use bytes::Bytes;
use std::time::Duration;
use weir_resp::Value;

/// Information about a stream, returned by [`Client::xinfo_stream`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamInfo {
    /// The number of entries.
    pub length: u64,
    /// The last ID that the stream generated.
    pub last_id: EntryId,
    /// The highest deleted ID, if the server reports it.
    pub max_deleted_id: Option<EntryId>,
    /// The number of entries ever added, if the server reports it.
    pub entries_added: Option<u64>,
    /// The number of consumer groups.
    pub groups: u64,
    /// The oldest entry.
    pub first: Option<Entry>,
    /// The newest entry.
    pub last: Option<Entry>,
    /// How long idempotency IDs are kept. `None` if the server does not support idempotent appends.
    pub idmp_duration: Option<Duration>,
    /// How many idempotency IDs are kept per producer. `None` if the server does not support idempotent
    /// appends.
    pub idmp_maxsize: Option<u64>,
}

impl FromValue for StreamInfo {
    fn from_value(value: Value) -> Result<Self, Value> {
        let mut fields = Fields::read(value)?;
        Ok(StreamInfo {
            length: fields.get("length")?,
            last_id: fields.get("last-generated-id")?,
            max_deleted_id: fields.get("max-deleted-entry-id")?,
            entries_added: fields.get("entries-added")?,
            groups: fields.get("groups")?,
            first: fields.get("first-entry")?,
            last: fields.get("last-entry")?,
            idmp_duration: fields.get::<Option<u64>>("idmp-duration")?.map(Duration::from_secs),
            idmp_maxsize: fields.get("idmp-maxsize")?,
        })
    }
}

/// Information about a consumer group, returned by [`Client::xinfo_groups`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupInfo {
    /// The name of the group.
    pub name: Bytes,
    /// The number of consumers.
    pub consumers: u64,
    /// The number of entries that were delivered but not yet acknowledged.
    pub pending: u64,
    /// The ID of the last entry delivered to the group. If a [`Policy`](crate::Policy) reorders or filters entries, all
    /// entries up to this ID have been delivered or filtered out, and some later ones may have been too.
    pub last_delivered_id: EntryId,
    /// The number of entries that the group has read, if the server can determine it.
    pub entries_read: Option<u64>,
    /// The number of entries not yet delivered, if the server can determine it.
    pub lag: Option<u64>,
}

impl FromValue for GroupInfo {
    fn from_value(value: Value) -> Result<Self, Value> {
        let mut fields = Fields::read(value)?;
        Ok(GroupInfo {
            name: fields.get("name")?,
            consumers: fields.get("consumers")?,
            pending: fields.get("pending")?,
            last_delivered_id: fields.get("last-delivered-id")?,
            entries_read: fields.get("entries-read")?,
            lag: fields.get("lag")?,
        })
    }
}

/// Information about a consumer, returned by [`Client::xinfo_consumers`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerInfo {
    /// The name of the consumer.
    pub name: Bytes,
    /// The number of entries that were delivered to it but not yet acknowledged.
    pub pending: u64,
    /// The time since its last attempt to read or claim entries.
    pub idle: Duration,
    /// The time since it last received an entry. `None` if it never has, or if the server does not report it.
    pub inactive: Option<Duration>,
}

impl FromValue for ConsumerInfo {
    fn from_value(value: Value) -> Result<Self, Value> {
        let mut fields = Fields::read(value)?;
        let inactive = fields.get::<Option<i64>>("inactive")?.and_then(|ms| u64::try_from(ms).ok());
        Ok(ConsumerInfo {
            name: fields.get("name")?,
            pending: fields.get("pending")?,
            idle: Duration::from_millis(fields.get("idle")?),
            inactive: inactive.map(Duration::from_millis),
        })
    }
}

impl Client {
    /// Returns information about a stream.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`](crate::Error::Server) with code `ERR` if the stream does not exist.
    pub fn xinfo_stream(&self, key: impl AsRef<[u8]>) -> Call<StreamInfo> {
        self.call(Cmd::read("XINFO STREAM").key(key))
    }

    /// Lists the consumer groups of a stream.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`](crate::Error::Server) with code `ERR` if the stream does not exist.
    pub fn xinfo_groups(&self, key: impl AsRef<[u8]>) -> Call<Vec<GroupInfo>> {
        self.call(Cmd::read("XINFO GROUPS").key(key))
    }

    /// Lists the consumers of a group.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`](crate::Error::Server) with code `NOGROUP` if the group does not exist.
    pub fn xinfo_consumers(&self, key: impl AsRef<[u8]>, group: impl AsRef<[u8]>) -> Call<Vec<ConsumerInfo>> {
        self.call(Cmd::read("XINFO CONSUMERS").key(key).arg(group))
    }
}
