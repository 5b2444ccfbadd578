//! Guarded transactions, which commit together with the settlement of a job.

use super::{Settle, Transaction, XSettle};
use crate::client::Client;
use crate::command::{Repeat, Target, Unit};
use crate::error::Error;
use std::sync::atomic::Ordering;
use weir_env::time::{Instant, sleep};
use weir_resp::{ErrorKind, Value};

/// The result of [`XSettle::guard`].
#[derive(Debug, Clone, PartialEq)]
#[must_use = "a stale guard has applied nothing"]
pub enum Guarded {
    /// The transaction has committed, with one reply per command.
    Applied(Vec<Value>),
    /// The receipts were already settled with this action, for example by a request whose reply was lost. Nothing ran
    /// a second time.
    Repeat,
    /// A receipt is no longer valid, and this call changed nothing. An earlier call may have committed, if the group
    /// has [forgotten](crate::Settled::Stale) it.
    Stale,
}

impl XSettle {
    /// Settles the receipts and runs `transaction` as one atomic step. If a receipt is stale or any command fails,
    /// nothing takes effect.
    ///
    /// The call is retried after a lost reply, and commits at most once. [`Settle::Renew`] leaves its receipts valid, so
    /// it is retried only if every command is idempotent.
    ///
    /// In a [run](crate::WorkerBuilder::runs), the call waits within its timeout for the earlier jobs to commit.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(client: weir_client::Client, job: weir_client::TakenJob) -> Result<(), weir_client::Error> {
    /// use weir_client::{Guarded, Settle};
    /// let writes = client.transaction().with(client.xadd("{orders}:paid").field("order", job.entry.id).call());
    /// match client.xsettle("orders", "billing", Settle::Done, [job.receipt]).guard(writes).await? {
    ///     Guarded::Applied(_) | Guarded::Repeat => println!("committed"),
    ///     Guarded::Stale => println!("too late"),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// - [`Error::Server`] or [`Error::Auth`] if a command failed or was rejected. The jobs are still held.
    /// - [`Error::Unknown`] if a reply was lost and no retry could confirm the commit. Except for a renewal, it is safe
    ///   to repeat the call.
    /// - [`Error::CrossSlot`] and [`Error::Invalid`], as for [`Transaction::run`].
    pub async fn guard(mut self, mut transaction: Transaction) -> Result<Guarded, Error> {
        let (client, action) = (self.client.clone(), self.action);
        self.cmd.args.push("GUARD");
        transaction.cmds.insert(0, self.into_cmd());
        let mut unit = Unit { guarded: true, ..transaction.unit()? };
        if action != Settle::Renew {
            unit.repeat = Repeat::Idempotent;
        }
        client.check_multi(unit.target).await?;
        let mut values = client.run_in_turn(&unit).await?;
        match values.pop().unwrap_or(Value::Null) {
            Value::Array(mut replies) if replies.len() == transaction.cmds.len() => {
                Ok(Guarded::Applied(replies.split_off(1)))
            }
            reply => match ErrorKind::of_value(&reply) {
                Some(ErrorKind::Settled) => Ok(Guarded::Repeat),
                Some(ErrorKind::Stale) => Ok(Guarded::Stale),
                _ => Err(Error::unexpected("EXEC", &reply)),
            },
        }
    }
}

impl Client {
    /// Repeats a guarded transaction while an earlier job of its run is unfinished.
    async fn run_in_turn(&self, unit: &Unit) -> Result<Vec<Value>, Error> {
        let (deadline, mut refusals) = (Instant::now() + self.options().timeout, 0);
        loop {
            let error = match self.run(unit, deadline.saturating_duration_since(Instant::now())).await {
                Err(Error::Server(error)) if error.code() == "EARLY" => error,
                result => return result,
            };
            refusals += 1;
            let pause = self.inner.backoff(refusals);
            if Instant::now() + pause >= deadline {
                return Err(Error::Server(error));
            }
            sleep(pause).await;
        }
    }

    /// Runs an empty transaction before the first guarded one. If the user may not run `MULTI`, the commands that are
    /// pipelined after it would run unguarded.
    async fn check_multi(&self, target: Target) -> Result<(), Error> {
        if !self.inner.multi_allowed.load(Ordering::Relaxed) {
            let empty = Unit { target, guarded: true, ..Unit::transaction("EXEC", []) };
            self.run(&empty, self.options().timeout).await?;
            self.inner.multi_allowed.store(true, Ordering::Relaxed);
        }
        Ok(())
    }
}
