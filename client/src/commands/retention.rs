//! The `RETAIN` options of `XCFGSET`.

use super::{awaits, millis};
use crate::client::{Call, Client};
use crate::command::Cmd;
use crate::reply::{Fields, FromValue};
use std::time::Duration;
use weir_resp::Value;

/// The limits at which a stream trims itself, returned by [`Client::retention`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Retention {
    /// The approximate maximum number of entries.
    pub maxlen: Option<u64>,
    /// The maximum age of an entry.
    pub duration: Option<Duration>,
    /// The approximate maximum size of the entries, in bytes.
    pub bytes: Option<u64>,
    /// Whether entries are dropped once every group has acknowledged them.
    pub unacked: bool,
}

impl FromValue for Retention {
    fn from_value(value: Value) -> Result<Self, Value> {
        let mut fields = Fields::read(value)?;
        let mut limit = |name| fields.get::<Option<u64>>(name).map(|n| n.filter(|n| *n > 0));
        Ok(Retention {
            maxlen: limit("retain-maxlen")?,
            duration: limit("retain-duration")?.map(Duration::from_secs),
            bytes: limit("retain-bytes")?,
            unacked: limit("retain-unacked")?.is_some(),
        })
    }
}

/// A builder for the `RETAIN` options of `XCFGSET`, created by [`Client::set_retention`].
#[must_use = "a call does nothing until it is awaited"]
pub struct SetRetention {
    client: Client,
    cmd: Cmd,
}

impl SetRetention {
    /// Keeps about this many of the newest entries (`RETAIN-MAXLEN`). Zero removes the limit.
    pub fn maxlen(mut self, entries: u64) -> Self {
        self.cmd.args.push("RETAIN-MAXLEN").push_int(entries);
        self
    }

    /// Removes entries of this age, rounded up to whole seconds (`RETAIN-DURATION`). Zero removes the limit.
    pub fn duration(mut self, age: Duration) -> Self {
        self.cmd.args.push("RETAIN-DURATION").push_int(millis(age).div_ceil(1000));
        self
    }

    /// Keeps about this many bytes of the newest entries (`RETAIN-BYTES`). Zero removes the limit.
    pub fn bytes(mut self, bytes: u64) -> Self {
        self.cmd.args.push("RETAIN-BYTES").push_int(bytes);
        self
    }

    /// Drops an entry once every group has acknowledged it (`RETAIN-UNACKED`). The other limits still apply.
    pub fn unacked(mut self, enabled: bool) -> Self {
        self.cmd.args.push("RETAIN-UNACKED").push(if enabled { "yes" } else { "no" });
        self
    }

    fn into_cmd(self) -> Cmd {
        self.cmd
    }
}

awaits!(SetRetention => ());

impl Client {
    /// Changes the limits at which a stream trims itself. Limits that are not named keep their values.
    ///
    /// The call is retried after a lost reply. Redis does not have these options.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(client: weir_client::Client) -> Result<(), weir_client::Error> {
    /// client.set_retention("orders").unacked(true).maxlen(1_000_000).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`](crate::Error::Server) with code `ERR` if the stream does not exist, no limit is
    /// named, or one is out of range or named twice.
    pub fn set_retention(&self, key: impl AsRef<[u8]>) -> SetRetention {
        SetRetention { client: self.clone(), cmd: Cmd::write("XCFGSET").key(key).idempotent() }
    }

    /// Returns the limits at which a stream trims itself.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`](crate::Error::Server) with code `ERR` if the stream does not exist.
    pub fn retention(&self, key: impl AsRef<[u8]>) -> Call<Retention> {
        self.call(Cmd::read("XINFO STREAM").key(key))
    }
}
