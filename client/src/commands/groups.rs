//! Commands that manage consumer groups and consumers.

use crate::EntryId;
use crate::client::{Call, Client};
use crate::command::Cmd;
use crate::error::Error;
use std::time::Duration;
use weir_resp::ErrorKind;

/// The position at which a consumer group or reader starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupStart {
    /// Start at the first entry (`0`).
    First,
    /// Skip existing entries and start with the next one added (`$`).
    New,
    /// Start at the first entry with an ID greater than this one.
    After(EntryId),
}

impl GroupStart {
    pub(crate) fn text(self) -> String {
        match self {
            GroupStart::First => "0".to_owned(),
            GroupStart::New => "$".to_owned(),
            GroupStart::After(id) => id.to_string(),
        }
    }
}

/// Removes a consumer if it has no pending entries. Returns its pending count, or nil if it does not exist.
const REMOVE_CONSUMER: &str = r"
for _, row in ipairs(redis.call('XINFO', 'CONSUMERS', KEYS[1], ARGV[1])) do
    local consumer = {}
    for i = 1, #row, 2 do consumer[row[i]] = row[i + 1] end
    if consumer.name == ARGV[2] then
        if consumer.pending == 0 then redis.call('XGROUP', 'DELCONSUMER', KEYS[1], ARGV[1], ARGV[2]) end
        return consumer.pending
    end
end
return false";

/// Removes consumers that have no pending entries and have been idle for `ARGV[2]` milliseconds.
const FORGET_CONSUMERS: &str = r"
local gone = 0
for _, row in ipairs(redis.call('XINFO', 'CONSUMERS', KEYS[1], ARGV[1])) do
    local consumer = {}
    for i = 1, #row, 2 do consumer[row[i]] = row[i + 1] end
    if consumer.pending == 0 and consumer.idle >= tonumber(ARGV[2]) then
        redis.call('XGROUP', 'DELCONSUMER', KEYS[1], ARGV[1], consumer.name)
        gone = gone + 1
    end
end
return gone";

const CREATE_WHEN_FULL: &str =
    "#!lua flags=allow-oom\nreturn redis.pcall('XGROUP', 'CREATE', KEYS[1], unpack(ARGV))";

impl Client {
    /// Creates a consumer group, and also the stream if it does not exist.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`](crate::Error::Server) with code `BUSYGROUP` if the group already
    /// exists. Returns [`Error::Unknown`](crate::Error::Unknown) if the reply was lost.
    pub fn xgroup_create(
        &self,
        key: impl AsRef<[u8]>,
        group: impl AsRef<[u8]>,
        start: GroupStart,
    ) -> Call<()> {
        self.call(Cmd::write("XGROUP CREATE").key(key).arg(group).arg(start.text()).arg("MKSTREAM"))
    }

    /// Creates a consumer's group unless it exists. `options` are the remaining arguments of `XGROUP CREATE`.
    ///
    /// A full node refuses that command even for an existing group. This succeeds there, so that consumers can drain it.
    pub(crate) async fn ensure_group(&self, key: &[u8], group: &[u8], options: &[&str]) -> Result<(), Error> {
        let create = |cmd: Cmd| {
            let cmd = options.iter().fold(cmd.key(key).arg(group), |cmd, option| cmd.arg(*option));
            let call = self.call::<()>(cmd.idempotent()).with_rejection();
            async move {
                match call.await {
                    // It does not matter whether an attempt whose reply was lost has created the group.
                    (_, Some(ErrorKind::GroupExists)) => Ok(()),
                    (result, _) => result,
                }
            }
        };
        let mut created = create(Cmd::write("XGROUP CREATE")).await;
        if created.as_ref().is_err_and(Error::is_full) {
            if self.xpending(key, group).await.is_ok() {
                return Ok(());
            }
            match create(Cmd::write("EVAL").arg(CREATE_WHEN_FULL).arg("1")).await {
                // A user who may not run scripts gets the first error, which is transient.
                Err(Error::Auth(_)) => {}
                result => created = result,
            }
        }
        created
    }

    /// Sets the position of a group. Pending entries are not affected.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`](crate::Error::Server) with code `NOGROUP` if the group does not exist.
    pub fn xgroup_setid(
        &self,
        key: impl AsRef<[u8]>,
        group: impl AsRef<[u8]>,
        start: GroupStart,
    ) -> Call<()> {
        self.call(Cmd::write("XGROUP SETID").key(key).arg(group).arg(start.text()))
    }

    /// Deletes a group, including its consumers and pending list. Returns `true` if it existed.
    pub fn xgroup_destroy(&self, key: impl AsRef<[u8]>, group: impl AsRef<[u8]>) -> Call<bool> {
        self.call(Cmd::write("XGROUP DESTROY").key(key).arg(group))
    }

    /// Creates a consumer. Returns `false` if it already existed.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`](crate::Error::Server) with code `NOGROUP` if the group does not exist.
    pub fn xgroup_createconsumer(
        &self,
        key: impl AsRef<[u8]>,
        group: impl AsRef<[u8]>,
        consumer: impl AsRef<[u8]>,
    ) -> Call<bool> {
        self.call(Cmd::write("XGROUP CREATECONSUMER").key(key).arg(group).arg(consumer))
    }

    /// Removes idle consumers from a group and returns the number removed.
    ///
    /// A consumer is removed if it has no pending entries and has been idle for at least `idle`. This
    /// keeps per-process names such as `worker-4711` from accumulating.
    ///
    /// The check and the removal run atomically in a Lua script, so a consumer that has just received
    /// an entry is never removed. The call is idempotent and is retried after a lost reply.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`](crate::Error::Server) if the group does not exist (code `NOGROUP`) or
    /// the server does not support `EVAL`.
    pub fn forget_consumers(
        &self,
        key: impl AsRef<[u8]>,
        group: impl AsRef<[u8]>,
        idle: Duration,
    ) -> Call<u64> {
        let cmd = Cmd::write("EVAL").arg(FORGET_CONSUMERS).int(1).key(key).arg(group);
        self.call(cmd.int(idle.as_millis()).idempotent())
    }

    /// Removes a consumer unless it has pending entries.
    ///
    /// Returns `Some(0)` if the consumer was removed, `Some(n)` if it was kept because it has `n`
    /// pending entries, and `None` if it does not exist. The check and the removal run atomically in a
    /// Lua script, so a concurrent delivery is never lost.
    ///
    /// # Errors
    ///
    /// See [`Client::forget_consumers`].
    pub fn remove_consumer(
        &self,
        key: impl AsRef<[u8]>,
        group: impl AsRef<[u8]>,
        consumer: impl AsRef<[u8]>,
    ) -> Call<Option<u64>> {
        self.call(Cmd::write("EVAL").arg(REMOVE_CONSUMER).int(1).key(key).arg(group).arg(consumer))
    }

    /// Removes a consumer and returns the number of pending entries that it had.
    ///
    /// **Those entries are not delivered again.** [`Client::remove_consumer`] avoids losing them.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`](crate::Error::Server) with code `NOGROUP` if the group does not exist.
    pub fn xgroup_delconsumer(
        &self,
        key: impl AsRef<[u8]>,
        group: impl AsRef<[u8]>,
        consumer: impl AsRef<[u8]>,
    ) -> Call<u64> {
        self.call(Cmd::write("XGROUP DELCONSUMER").key(key).arg(group).arg(consumer))
    }
}
