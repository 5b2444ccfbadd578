//! Generic key commands and string commands.

use super::{keys, millis};
use crate::Error;
use crate::arg::ToArg;
use crate::client::{Call, Client};
use crate::command::Cmd;
use bytes::Bytes;
use std::future::IntoFuture;
use std::time::Duration;
use weir_env::BoxFuture;

/// The condition under which [`Client::expire_if`] sets an expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpireIf {
    /// The key has no expiry (`NX`).
    None,
    /// The key already has an expiry (`XX`).
    Some,
    /// The new expiry is later than the current one (`GT`).
    Later,
    /// The new expiry is earlier than the current one (`LT`).
    Earlier,
}

/// A builder for `SET`, created by [`Client::set`].
#[must_use = "a call does nothing until it is awaited"]
pub struct Set {
    client: Client,
    cmd: Cmd,
}

impl Set {
    /// Sets the key only if it does not exist (`NX`). Otherwise the call returns `false`.
    pub fn if_missing(mut self) -> Self {
        self.cmd.args.push("NX");
        self
    }

    /// Sets the key only if it already exists (`XX`). Otherwise the call returns `false`.
    pub fn if_present(mut self) -> Self {
        self.cmd.args.push("XX");
        self
    }

    /// Sets the key's time to live, rounded up to whole milliseconds (`PX`).
    pub fn expire(mut self, after: Duration) -> Self {
        self.cmd.args.push("PX").push_int(millis(after).max(1));
        self
    }

    /// Keeps the key's current expiry (`KEEPTTL`).
    pub fn keep_ttl(mut self) -> Self {
        self.cmd.args.push("KEEPTTL");
        self
    }

    /// Converts the builder into a [`Call`], for example to add it to a transaction. It resolves to `None` if a
    /// condition was not met.
    pub fn call(self) -> Call<Option<()>> {
        self.client.call(self.cmd)
    }
}

/// Resolves to `Ok(false)` if a condition was not met.
impl IntoFuture for Set {
    type Output = Result<bool, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { Ok(self.call().await?.is_some()) })
    }
}

impl Client {
    /// Deletes keys and returns the number that existed.
    ///
    /// # Errors
    ///
    /// Returns [`Error::CrossSlot`] if the keys are in different slots, or [`Error::Unknown`] if the
    /// reply was lost.
    pub fn del<K: AsRef<[u8]>>(&self, all: impl IntoIterator<Item = K>) -> Call<u64> {
        self.call(keys(Cmd::write("DEL"), all))
    }

    /// Like [`Client::del`], but the server frees the memory asynchronously.
    pub fn unlink<K: AsRef<[u8]>>(&self, all: impl IntoIterator<Item = K>) -> Call<u64> {
        self.call(keys(Cmd::write("UNLINK"), all))
    }

    /// Returns how many of the keys exist. A key that is listed twice counts twice.
    ///
    /// # Errors
    ///
    /// Returns [`Error::CrossSlot`] if the keys are in different slots.
    pub fn exists<K: AsRef<[u8]>>(&self, all: impl IntoIterator<Item = K>) -> Call<u64> {
        self.call(keys(Cmd::read("EXISTS"), all))
    }

    /// Sends `TOUCH` and returns how many of the keys exist, like [`Client::exists`].
    pub fn touch<K: AsRef<[u8]>>(&self, all: impl IntoIterator<Item = K>) -> Call<u64> {
        self.call(keys(Cmd::read("TOUCH"), all))
    }

    /// Returns the type of a key, such as `stream`, `string` or `hash`, or `none` if it does not exist.
    pub fn key_type(&self, key: impl AsRef<[u8]>) -> Call<String> {
        self.call(Cmd::read("TYPE").key(key))
    }

    /// Renames a key, overwriting any value at the new name.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`] with code `ERR` if the key does not exist, or [`Error::CrossSlot`] if
    /// the two names are in different slots.
    pub fn rename(&self, key: impl AsRef<[u8]>, new: impl AsRef<[u8]>) -> Call<()> {
        self.call(Cmd::write("RENAME").key(key).key(new))
    }

    /// Renames a key unless the new name exists. Returns `true` if it was renamed.
    ///
    /// # Errors
    ///
    /// See [`Client::rename`].
    pub fn renamenx(&self, key: impl AsRef<[u8]>, new: impl AsRef<[u8]>) -> Call<bool> {
        self.call(Cmd::write("RENAMENX").key(key).key(new))
    }

    /// Sets a key's time to live, rounded up to whole milliseconds. Returns `false` if the key does not
    /// exist.
    pub fn expire(&self, key: impl AsRef<[u8]>, after: Duration) -> Call<bool> {
        self.call(Cmd::write("PEXPIRE").key(key).int(millis(after)))
    }

    /// Like [`Client::expire`], but only if `condition` holds. Returns `true` if the expiry was set.
    pub fn expire_if(&self, key: impl AsRef<[u8]>, after: Duration, condition: ExpireIf) -> Call<bool> {
        let word = match condition {
            ExpireIf::None => "NX",
            ExpireIf::Some => "XX",
            ExpireIf::Later => "GT",
            ExpireIf::Earlier => "LT",
        };
        self.call(Cmd::write("PEXPIRE").key(key).int(millis(after)).arg(word))
    }

    /// Makes a key expire at a Unix time in milliseconds. Returns `false` if the key does not exist.
    pub fn expire_at_ms(&self, key: impl AsRef<[u8]>, unix_ms: u64) -> Call<bool> {
        self.call(Cmd::write("PEXPIREAT").key(key).int(unix_ms))
    }

    /// Removes a key's expiry. Returns `true` if it had one.
    pub fn persist(&self, key: impl AsRef<[u8]>) -> Call<bool> {
        self.call(Cmd::write("PERSIST").key(key))
    }

    /// Returns a key's remaining time to live in milliseconds.
    ///
    /// Returns -1 if the key has no expiry, and -2 if it does not exist.
    pub fn pttl(&self, key: impl AsRef<[u8]>) -> Call<i64> {
        self.call(Cmd::read("PTTL").key(key))
    }

    /// Returns the Unix time in milliseconds at which a key expires.
    ///
    /// Returns -1 if the key has no expiry, and -2 if it does not exist.
    pub fn pexpiretime(&self, key: impl AsRef<[u8]>) -> Call<i64> {
        self.call(Cmd::read("PEXPIRETIME").key(key))
    }

    /// Sets a key to a string value. Returns `true` unless a condition prevented the write.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(client: weir_client::Client) -> Result<(), weir_client::Error> {
    /// use std::time::Duration;
    /// let mine = client.set("lock", "me").if_missing().expire(Duration::from_secs(10)).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unknown`] if the reply was lost.
    pub fn set<K>(&self, key: impl AsRef<[u8]>, value: impl ToArg<K>) -> Set {
        Set { client: self.clone(), cmd: Cmd::write("SET").key(key).arg(value.to_arg()) }
    }

    /// Returns the string value of a key, or `None` if the key does not exist.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`] with code `WRONGTYPE` if the value is not a string.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Call<Option<Bytes>> {
        self.call(Cmd::read("GET").key(key))
    }
}
