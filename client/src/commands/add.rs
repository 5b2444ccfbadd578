//! Commands that add, trim and delete entries.

use super::{awaits, counted_ids, ids};
use crate::EntryId;
#[cfg(doc)]
use crate::Error;
use crate::arg::ToArg;
use crate::client::{Call, Client};
use crate::command::{Args, Cmd};
use crate::reply::FromValue;
use std::marker::PhantomData;
use weir_resp::Value;

/// A strategy for trimming a stream.
///
/// The approximate variants remove only whole blocks of entries, which is much cheaper.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trim {
    /// Keep at most this many of the newest entries (`MAXLEN =`).
    MaxLen(u64),
    /// Like `MaxLen`, but may keep more entries (`MAXLEN ~`).
    MaxLenApprox(u64),
    /// Remove all entries with an ID below this one (`MINID =`).
    MinId(EntryId),
    /// Like `MinId`, but may keep some older entries (`MINID ~`).
    MinIdApprox(EntryId),
}

impl Trim {
    pub(crate) fn push(self, args: &mut Args) {
        match self {
            Trim::MaxLen(n) => args.push("MAXLEN").push("=").push_int(n),
            Trim::MaxLenApprox(n) => args.push("MAXLEN").push("~").push_int(n),
            Trim::MinId(id) => args.push("MINID").push("=").push_id(id),
            Trim::MinIdApprox(id) => args.push("MINID").push("~").push_id(id),
        };
    }
}

/// How removing an entry affects the consumer groups that reference it.
///
/// With one group, use `Delete` to leave no dangling references. If several groups must each process
/// every entry, use `Acked`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refs {
    /// Keep the references in pending lists, where the entry then appears as deleted (`KEEPREF`).
    Keep,
    /// Also remove the entry from every group's pending list (`DELREF`).
    Delete,
    /// Remove the entry only if every group has read and acknowledged it (`ACKED`).
    Acked,
}

impl Refs {
    pub(crate) fn word(self) -> &'static str {
        match self {
            Refs::Keep => "KEEPREF",
            Refs::Delete => "DELREF",
            Refs::Acked => "ACKED",
        }
    }
}

/// The result of [`Client::xdelex`] or [`Client::xackdel`] for one entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Removal {
    /// The entry was deleted. For `XACKDEL`, it was acknowledged and is no longer in the stream.
    Done,
    /// The entry does not exist or, for `XACKDEL`, was not pending.
    Missing,
    /// The entry was kept because a group still needs it. `XACKDEL` still acknowledges it.
    Held,
}

impl FromValue for Removal {
    fn from_value(value: Value) -> Result<Self, Value> {
        match value {
            Value::Int(1) => Ok(Removal::Done),
            Value::Int(-1) => Ok(Removal::Missing),
            Value::Int(2) => Ok(Removal::Held),
            other => Err(other),
        }
    }
}

/// How the ID of a new entry is chosen.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum AddId {
    /// The server uses the current time, or increments the last ID if that is not lower (`*`).
    #[default]
    Auto,
    /// The server uses the next sequence number in the given millisecond (`ms-*`).
    AutoSeq(u64),
    /// An explicit ID, which must be greater than the stream's last ID.
    Given(EntryId),
}

/// A builder for `XADD`, created by [`Client::xadd`].
#[must_use = "a call does nothing until it is awaited"]
pub struct XAdd<T = EntryId> {
    client: Client,
    key: Vec<u8>,
    add: Add,
    reply: PhantomData<fn() -> T>,
}

/// An entry to append with a [`Producer`](crate::Producer).
///
/// Arrays and vectors of `(field, value)` pairs convert into this type.
#[derive(Debug, Clone, Default)]
pub struct Add {
    no_mkstream: bool,
    pub(crate) idmp: Option<(Vec<u8>, Vec<u8>)>,
    pub(crate) trim: Option<Trim>,
    limit: Option<u64>,
    refs: Option<Refs>,
    id: AddId,
    pub(crate) fields: Args,
}

impl Add {
    /// Creates an entry with no fields.
    pub fn new() -> Add {
        Add::default()
    }

    /// Adds a field.
    pub fn field<K>(mut self, name: impl AsRef<[u8]>, value: impl ToArg<K>) -> Add {
        self.fields.push(name).push(value.to_arg());
        self
    }

    /// Creates an entry from `(field, value)` pairs.
    pub fn fields<N: AsRef<[u8]>, V: AsRef<[u8]>>(fields: impl IntoIterator<Item = (N, V)>) -> Add {
        fields.into_iter().fold(Add::new(), |add, (name, value)| add.field(name, value))
    }

    pub(crate) fn cmd(&self, key: &[u8]) -> Cmd {
        let mut cmd = Cmd::write("XADD").key(key);
        if self.no_mkstream {
            cmd.args.push("NOMKSTREAM");
        }
        if let Some(refs) = self.refs {
            cmd.args.push(refs.word());
        }
        if let Some((producer, id)) = &self.idmp {
            cmd.args.push("IDMP").push(producer).push(id);
        }
        if let Some(trim) = self.trim {
            trim.push(&mut cmd.args);
            if let Some(limit) = self.limit {
                cmd.args.push("LIMIT").push_int(limit);
            }
        }
        match self.id {
            AddId::Auto => cmd.args.push("*"),
            AddId::AutoSeq(ms) => cmd.args.push(format!("{ms}-*")),
            AddId::Given(id) => cmd.args.push_id(id),
        };
        cmd.args.append(&self.fields);
        cmd
    }
}

impl<N: AsRef<[u8]>, V: AsRef<[u8]>, const COUNT: usize> From<[(N, V); COUNT]> for Add {
    fn from(fields: [(N, V); COUNT]) -> Add {
        Add::fields(fields)
    }
}

impl<N: AsRef<[u8]>, V: AsRef<[u8]>> From<Vec<(N, V)>> for Add {
    fn from(fields: Vec<(N, V)>) -> Add {
        Add::fields(fields)
    }
}

impl<T> XAdd<T> {
    /// Adds a field.
    pub fn field<K>(mut self, name: impl AsRef<[u8]>, value: impl ToArg<K>) -> Self {
        self.add.fields.push(name).push(value.to_arg());
        self
    }

    /// Adds the fields of an entry.
    pub fn entry(mut self, entry: impl Into<Add>) -> Self {
        self.add.fields.append(&entry.into().fields);
        self
    }

    /// Adds several `(field, value)` pairs.
    pub fn fields<N: AsRef<[u8]>, V: AsRef<[u8]>>(self, fields: impl IntoIterator<Item = (N, V)>) -> Self {
        fields.into_iter().fold(self, |xadd, (name, value)| xadd.field(name, value))
    }

    /// Sets how the entry's ID is chosen. The default is [`AddId::Auto`].
    pub fn id(mut self, id: AddId) -> Self {
        self.add.id = id;
        self
    }

    /// Trims the stream atomically with the append.
    pub fn trim(mut self, to: Trim) -> Self {
        self.add.trim = Some(to);
        self
    }

    /// Trims the stream to at most this many entries.
    pub fn maxlen(self, entries: u64) -> Self {
        self.trim(Trim::MaxLen(entries))
    }

    /// Trims the stream to about this many entries. See [`Trim::MaxLenApprox`].
    pub fn maxlen_approx(self, entries: u64) -> Self {
        self.trim(Trim::MaxLenApprox(entries))
    }

    /// Limits how many entries an approximate trim removes in this call.
    pub fn limit(mut self, entries: u64) -> Self {
        self.add.limit = Some(entries);
        self
    }

    /// Sets how trimming affects references in consumer groups.
    pub fn refs(mut self, refs: Refs) -> Self {
        self.add.refs = Some(refs);
        self
    }

    /// Makes the append idempotent with a producer ID and an idempotency ID (`IDMP`).
    ///
    /// If the pair is in the stream's deduplication window, nothing is added and the ID of the original
    /// entry is returned. The call is still not retried after a lost reply, because it does not know
    /// the size of the window. Use a [`Producer`](crate::Producer) for automatic retries.
    pub fn idmp(mut self, producer: impl AsRef<[u8]>, id: impl AsRef<[u8]>) -> Self {
        self.add.idmp = Some((producer.as_ref().to_vec(), id.as_ref().to_vec()));
        self
    }

    /// Returns `None` instead of creating the stream if it does not exist (`NOMKSTREAM`).
    pub fn no_mkstream(mut self) -> XAdd<Option<EntryId>> {
        self.add.no_mkstream = true;
        XAdd { client: self.client, key: self.key, add: self.add, reply: PhantomData }
    }

    fn into_cmd(self) -> Cmd {
        self.add.cmd(&self.key)
    }
}

awaits!(XAdd<EntryId> => EntryId);
awaits!(XAdd<Option<EntryId>> => Option<EntryId>);

impl Client {
    /// Appends an entry to a stream and returns its ID.
    ///
    /// The stream is created if it does not exist. The entry must have at least one field.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(client: weir_client::Client) -> Result<(), weir_client::Error> {
    /// let id = client.xadd("orders").field("item", "tea").await?;
    /// let none = client.xadd("orders").no_mkstream().maxlen(10).field("item", [0xff, 0x00]).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unknown`] if the reply was lost, in which case the entry may have been added. A
    /// [`Producer`](crate::Producer) retries safely in that case.
    ///
    /// Returns [`Error::Server`] with code `WRONGTYPE` if the key is not a stream, or `ERR` if an
    /// explicit ID is not greater than the last ID.
    pub fn xadd(&self, key: impl AsRef<[u8]>) -> XAdd {
        XAdd { client: self.clone(), key: key.as_ref().to_vec(), add: Add::new(), reply: PhantomData }
    }

    /// Removes the oldest entries of a stream and returns the number removed.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unknown`] if the reply was lost.
    pub fn xtrim(&self, key: impl AsRef<[u8]>, to: Trim) -> Call<u64> {
        let mut cmd = Cmd::write("XTRIM").key(key);
        to.push(&mut cmd.args);
        self.call(cmd)
    }

    /// Deletes entries by ID and returns the number that existed.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unknown`] if the reply was lost. It is safe to retry.
    pub fn xdel(&self, key: impl AsRef<[u8]>, entries: impl IntoIterator<Item = EntryId>) -> Call<u64> {
        self.call(ids(Cmd::write("XDEL").key(key), entries))
    }

    /// Deletes entries by ID and returns the result for each.
    ///
    /// `refs` controls what happens to entries that consumer groups still reference.
    ///
    /// # Errors
    ///
    /// See [`Client::xdel`].
    pub fn xdelex(
        &self,
        key: impl AsRef<[u8]>,
        refs: Refs,
        entries: impl IntoIterator<Item = EntryId>,
    ) -> Call<Vec<Removal>> {
        self.call(counted_ids(Cmd::write("XDELEX").key(key).arg(refs.word()), entries))
    }

    /// Sets the last ID of a stream. Entries added afterwards get greater IDs.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`] with code `ERR` if the stream does not exist or has an entry with an
    /// ID greater than `last`.
    pub fn xsetid(&self, key: impl AsRef<[u8]>, last: EntryId) -> Call<()> {
        self.call(Cmd::write("XSETID").key(key).id(last))
    }

    /// Configures a stream's deduplication window for idempotent appends.
    ///
    /// The stream keeps idempotency IDs for `duration_s` seconds (1 to 86,400), up to `maxsize` IDs per
    /// producer (1 to 10,000). Changing either value discards the stored IDs.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`] with code `ERR` if the stream does not exist or a value is out of range.
    pub fn xcfgset(&self, key: impl AsRef<[u8]>, duration_s: u64, maxsize: u64) -> Call<()> {
        let cmd = Cmd::write("XCFGSET").key(key);
        self.call(cmd.arg("IDMP-DURATION").int(duration_s).arg("IDMP-MAXSIZE").int(maxsize))
    }
}
