//! Raw commands, transactions and `PING`.

use crate::arg::ToArg;
use crate::client::{Call, Client};
use crate::command::{Cmd, Repeat, Target, Unit};
use crate::duration::bounded;
use crate::error::{Error, ServerError};
use crate::reply::FromValue;
use std::time::Duration;
use weir_resp::Value;

/// A builder for an arbitrary command, created by [`Client::raw`].
#[must_use = "a call does nothing until it is sent"]
pub struct Raw {
    client: Client,
    cmd: Cmd,
}

impl Raw {
    /// Adds a key argument. Keys determine which node receives the command.
    pub fn key(mut self, key: impl AsRef<[u8]>) -> Self {
        self.cmd.add_key(key);
        self
    }

    /// Adds an argument that is not a key: text, bytes or a number.
    pub fn arg<K>(mut self, arg: impl ToArg<K>) -> Self {
        self.cmd.args.push(arg.to_arg());
        self
    }

    /// Adds several arguments that are not keys.
    pub fn args<A: AsRef<[u8]>>(self, args: impl IntoIterator<Item = A>) -> Self {
        args.into_iter().fold(self, |raw, arg| raw.arg(arg))
    }

    /// Marks the command as read-only, so that it is retried after a lost reply.
    pub fn is_read(mut self) -> Self {
        self.cmd.repeat = Repeat::Read;
        self
    }

    /// Marks the command as idempotent, so that it is retried after a lost reply.
    ///
    /// If no retry succeeds, the call still fails with [`Error::Unknown`].
    pub fn is_idempotent(mut self) -> Self {
        self.cmd.repeat = Repeat::Idempotent;
        self
    }

    /// Declares that the command may block on the server for up to `time`.
    ///
    /// The call uses a dedicated connection, and its timeout is extended by `time`.
    pub fn blocks(mut self, time: Duration) -> Self {
        self.cmd.block = Some(bounded(time));
        self
    }

    /// Returns a call that decodes the reply as `T`. Use [`Value`] to accept any reply.
    pub fn query<T: FromValue>(self) -> Call<T> {
        self.client.call(self.cmd)
    }
}

/// A builder for a `MULTI`/`EXEC` transaction, created by [`Client::transaction`].
#[must_use = "a transaction does nothing until it is run"]
pub struct Transaction {
    client: Client,
    pub(crate) cmds: Vec<Cmd>,
}

impl Transaction {
    /// Adds a call to the transaction. The call's own timeout is ignored.
    ///
    /// To add a builder, convert it with its `call` method first.
    pub fn with<T>(mut self, call: Call<T>) -> Self {
        self.cmds.push(call.cmd);
        self
    }

    /// Executes the transaction atomically and returns one result per command.
    ///
    /// As in Redis, there is no rollback: if one command fails during execution, the others are still
    /// applied. [`XSettle::guard`](crate::XSettle::guard) runs a transaction that does roll back.
    ///
    /// # Errors
    ///
    /// - [`Error::CrossSlot`] if the commands are for different slots.
    /// - [`Error::Invalid`] if a command blocks, or if its own keys are in different slots.
    /// - [`Error::Unknown`] if the reply was lost. Either the whole transaction ran or none of it did.
    pub async fn run(self) -> Result<Vec<Result<Value, ServerError>>, Error> {
        let mut values = self.client.run(&self.unit()?, self.client.options().timeout).await?;
        replies(values.pop().unwrap_or(Value::Null), self.cmds.len())
    }

    pub(super) fn unit(&self) -> Result<Unit, Error> {
        let sharded = self.client.options().is_sharded();
        if self.cmds.iter().any(|cmd| cmd.block.is_some() || (sharded && cmd.target == Target::Crossing)) {
            return Err(Error::Invalid(
                "a transaction cannot contain blocking or cross-slot commands".into(),
            ));
        }
        Ok(Unit::transaction("EXEC", &self.cmds))
    }
}

/// One result per command of a transaction.
pub(super) type Replies = Vec<Result<Value, ServerError>>;

/// Splits the reply to the `EXEC` of `count` commands.
pub(super) fn replies(exec: Value, count: usize) -> Result<Replies, Error> {
    let result = |reply| match reply {
        Value::Error(text) => Err(ServerError::new(&text)),
        value => Ok(value),
    };
    match exec {
        Value::Array(replies) if replies.len() == count => Ok(replies.into_iter().map(result).collect()),
        other => Err(Error::unexpected("EXEC", &other)),
    }
}

impl Client {
    /// Builds an arbitrary command.
    ///
    /// `name` may include a subcommand, as in `"XINFO STREAM"`. A command without a key is sent to a
    /// random node. `WAIT` and `WAITAOF` cover all writes of this client, as [`Client::wait`] does.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(client: weir_client::Client) -> Result<(), weir_client::Error> {
    /// let id: weir_client::EntryId =
    ///     client.raw("XADD").key("orders").arg("*").args(["item", "tea"]).query().await?;
    /// let length: i64 = client.raw("XLEN").key("orders").is_read().query().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// The command is treated as a write, and fails with [`Error::Unknown`] if its reply is lost. Use
    /// [`Raw::is_read`] or [`Raw::is_idempotent`] to allow retries.
    pub fn raw(&self, name: &'static str) -> Raw {
        Raw { client: self.clone(), cmd: Cmd::write(name) }
    }

    /// Builds a transaction on keys in one slot.
    ///
    /// Weir replicates it as a single entry in the shard's log, so it runs entirely or not at all.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(client: weir_client::Client) -> Result<(), weir_client::Error> {
    /// let replies = client
    ///     .transaction()
    ///     .with(client.xadd("{order}:log").field("state", "paid").call())
    ///     .with(client.xtrim("{order}:open", weir_client::Trim::MaxLen(0)))
    ///     .run()
    ///     .await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn transaction(&self) -> Transaction {
        Transaction { client: self.clone(), cmds: Vec::new() }
    }

    /// Sends `PING` to a random node.
    pub fn ping(&self) -> Call<()> {
        self.call(Cmd::read("PING"))
    }
}
