//! Optimistic transactions.
//!
//! `WATCH` is state of one connection. A [`Watch`] therefore owns a dedicated connection, and its transaction is
//! sent there once or not at all. It never goes through the retry loop, which would pick another connection.

use super::server::{Replies, Transaction, replies};
use crate::call::{Limits, Verdict, rejected, verdict};
use crate::client::Client;
use crate::command::Cmd;
use crate::connection::Broken;
use crate::error::Error;
use crate::nodes::Lent;
use weir_env::time::{Instant, sleep};
use weir_resp::Value;

/// Watched keys, created by [`Client::watch`]. Dropping this ends the watch.
#[must_use = "a watch has no effect without `exec`"]
pub struct Watch {
    client: Client,
    lent: Lent,
    /// The `WATCH` command.
    cmd: Cmd,
}

impl Watch {
    /// Executes a transaction unless a watched key has changed, and returns one result per command.
    ///
    /// Returns `None` if nothing was applied and you should start again with [`Client::watch`]: a key changed, or the
    /// watch was lost with its connection or its leader.
    ///
    /// # Errors
    ///
    /// As [`Transaction::run`], except that the transaction is never retried after a lost reply. In database 0, its
    /// keys must be in the slot of the watched keys.
    pub async fn exec(self, transaction: Transaction) -> Result<Option<Replies>, Error> {
        let client = self.client.clone();
        let started = Instant::now();
        let result = self.send(&transaction).await;
        client.options().observer.called("EXEC", started.elapsed(), result.as_ref().map(|_| ()));
        result
    }

    async fn send(self, transaction: &Transaction) -> Result<Option<Replies>, Error> {
        let (inner, connection) = (&self.client.inner, &self.lent.connection);
        let mut unit = transaction.unit()?;
        unit.target = unit.target.and(self.cmd.target);
        let slot = inner.slot_of(&unit)?;
        let deadline = Instant::now() + inner.options.timeout;
        let lost_watch = || {
            inner.ask_for_map();
            Ok(None)
        };
        // MULTI goes first on its own: if it were rejected, the commands after it would run unwatched. This also
        // finds most dead connections while the outcome is still certain.
        let multi = Cmd::write("MULTI").unit();
        let rest = unit.frame.slice(multi.frame.len()..);
        let until = deadline.min(Instant::now() + inner.options.attempt_timeout);
        match connection.call(multi.frame, 1, None, until).await {
            Ok(values) if verdict(&values) != Verdict::Final => return lost_watch(),
            Ok(values) => values.iter().filter_map(Value::error).try_for_each(|text| Err(rejected(text)))?,
            Err(_) => return lost_watch(),
        }
        // An unanswered write may yet change a watched key. The caller's next attempt revokes it.
        if !inner.writes.to_revoke(slot.as_slice()).is_empty() {
            return lost_watch();
        }
        let sent = inner.writes.begin(slot.as_slice(), connection.session());
        let mut values = match connection.call(rest, unit.replies - 1, None, deadline).await {
            Ok(values) => values,
            Err(Broken::NotSent(_)) => return lost_watch(),
            Err(Broken::Lost(why) | Broken::Garbage(why)) => return Err(Error::unknown(why)),
        };
        let verdict = verdict(&values);
        if let Verdict::Unknown(why) = verdict {
            return Err(Error::unknown(why));
        }
        sent.settle();
        if verdict == Verdict::NoSession {
            inner.nodes.renew_sessions(connection).await;
        }
        if verdict != Verdict::Final {
            return lost_watch();
        }
        match values.pop().unwrap_or(Value::Null) {
            // The connection is dropped, because it may still be in the transaction.
            Value::Error(text) => Err(rejected(&text)),
            reply => {
                self.lent.put_back();
                if reply.is_nil() { Ok(None) } else { replies(reply, unit.replies - 2).map(Some) }
            }
        }
    }
}

impl std::fmt::Debug for Watch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watch").field("node", self.lent.connection.addr()).finish_non_exhaustive()
    }
}

impl Client {
    /// Watches keys for changes. Read them through this client afterwards, then call [`Watch::exec`].
    ///
    /// The watch occupies one of the connections that [`Options::blocking_max`](crate::Options::blocking_max)
    /// limits. [`Client::optimistic_transaction`] adds the retry loop.
    ///
    /// # Errors
    ///
    /// Returns [`Error::CrossSlot`] if the keys are in different slots, or [`Error::Server`] if there are none.
    pub async fn watch<K: AsRef<[u8]>>(&self, keys: impl IntoIterator<Item = K>) -> Result<Watch, Error> {
        let cmd = super::keys(Cmd::read("WATCH"), keys);
        self.start_watch(cmd, Instant::now() + self.options().timeout).await
    }

    async fn start_watch(&self, cmd: Cmd, deadline: Instant) -> Result<Watch, Error> {
        let unit = cmd.unit();
        let lent = self.inner.run_dedicated(&unit, Limits { deadline, not_after: None }).await?;
        Ok(Watch { client: self.clone(), lent, cmd })
    }

    /// Watches `keys`, calls `prepare` and executes the transaction that it returns. Starts again if a key changed
    /// in the meantime, so `prepare` may run several times.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(client: weir_client::Client) -> Result<(), weir_client::Error> {
    /// client
    ///     .optimistic_transaction(["price"], || async {
    ///         let price: f64 = client.raw("GET").key("price").is_read().query().await?;
    ///         Ok(client.transaction().with(client.set("price", price * 1.1).call()))
    ///     })
    ///     .await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns any error of [`Client::watch`], `prepare` or [`Watch::exec`]. Returns [`Error::Unavailable`] if
    /// attempts still conflict after [`Options::timeout`](crate::Options::timeout).
    pub async fn optimistic_transaction<K, F, R>(
        &self,
        keys: impl IntoIterator<Item = K>,
        mut prepare: F,
    ) -> Result<Replies, Error>
    where
        K: AsRef<[u8]>,
        F: FnMut() -> R,
        R: Future<Output = Result<Transaction, Error>>,
    {
        const CONFLICT: &str = "a watched key changed, or the watch was lost";
        let cmd = super::keys(Cmd::read("WATCH"), keys);
        let started = Instant::now();
        let deadline = started + self.options().timeout;
        let mut attempts = 0;
        loop {
            let watch = self.start_watch(cmd.clone(), deadline).await?;
            if let Some(replies) = watch.exec(prepare().await?).await? {
                return Ok(replies);
            }
            attempts += 1;
            let pause = self.inner.backoff(attempts);
            if Instant::now() + pause >= deadline {
                return Err(Error::Unavailable { waited: started.elapsed(), last: CONFLICT.to_owned() });
            }
            self.options().observer.retried("EXEC", CONFLICT, pause);
            sleep(pause).await;
        }
    }
}
