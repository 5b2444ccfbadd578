//! Timers: entries that the server appends when they are due.

use super::{Add, awaits, millis};
use crate::call::Limits;
use crate::client::{Call, Client};
use crate::command::Cmd;
use crate::connection::NotAfter;
use crate::duration::bounded;
use crate::error::Error;
use crate::reply::{Fields, FromValue};
use bytes::Bytes;
use std::future::IntoFuture;
use std::time::Duration;
use weir_env::BoxFuture;
use weir_env::time::{Instant, sleep};
use weir_resp::Value;

/// The shortest deduplication window that a stream can have.
const WINDOW_MIN: Duration = Duration::from_secs(1);

/// When a timer fires, by the cluster's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Due {
    /// After this delay, rounded up to whole milliseconds (`IN`).
    In(Duration),
    /// At this Unix time in milliseconds (`AT`). A time in the past fires at once.
    AtMs(u64),
}

/// When the entries of a series are appended. See [`Client::xschedule_series`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Recurrence {
    /// After each such interval, rounded up to whole milliseconds (`EVERY`).
    Every(Duration),
    /// By the calendar (`CRON`).
    Cron {
        /// Five fields: minute, hour, day of month, month and day of week.
        expression: String,
        /// An IANA time zone, such as `Europe/Berlin`.
        zone: String,
    },
}

impl Recurrence {
    /// Creates a [`Recurrence::Cron`] in UTC.
    pub fn cron(expression: impl Into<String>) -> Recurrence {
        Recurrence::cron_in(expression, "UTC")
    }

    /// Creates a [`Recurrence::Cron`].
    pub fn cron_in(expression: impl Into<String>, zone: impl Into<String>) -> Recurrence {
        Recurrence::Cron { expression: expression.into(), zone: zone.into() }
    }
}

impl FromValue for Recurrence {
    fn from_value(value: Value) -> Result<Self, Value> {
        let mut fields = Fields::read(value)?;
        Ok(match fields.get("every")? {
            Some(ms) => Recurrence::Every(Duration::from_millis(ms)),
            None => Recurrence::Cron { expression: fields.get("cron")?, zone: fields.get("tz")? },
        })
    }
}

/// A timer that has not fired yet, returned by [`Client::xschedule_list`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Timer {
    /// The token that identifies the timer within its stream.
    pub token: Bytes,
    /// The Unix time in milliseconds at which it fires.
    pub due_ms: u64,
    /// The `(field, value)` pairs of the entry.
    pub fields: Vec<(Bytes, Bytes)>,
    /// The rule of a series. Always `None` without [`XScheduleList::with_recurrence`].
    pub recurrence: Option<Recurrence>,
    /// Whether the series has `NOOVERLAP`. Always `false` without [`XScheduleList::with_recurrence`].
    pub skips_overlap: bool,
}

impl FromValue for Timer {
    fn from_value(mut value: Value) -> Result<Self, Value> {
        let rule = match &mut value {
            Value::Array(parts) if parts.len() == 4 => parts.remove(3),
            _ => Value::Null,
        };
        let skips_overlap = Fields::read(rule.clone())
            .is_ok_and(|mut rule| rule.take("overlap").bytes().is_some_and(|mode| mode == "skip"));
        let recurrence = FromValue::from_value(rule)?;
        let (token, due_ms, fields) = FromValue::from_value(value)?;
        Ok(Timer { token, due_ms, fields, recurrence, skips_overlap })
    }
}

/// An `XSCHEDULE ADD`, created by [`Client::xschedule`].
#[must_use = "a call does nothing until it is awaited"]
pub struct XSchedule {
    client: Client,
    key: Vec<u8>,
    cmd: Cmd,
    /// The time for which the timer certainly waits.
    delay: Duration,
    timeout: Duration,
}

impl XSchedule {
    /// Converts this into a [`Call`] for a transaction. That call is not retried after a lost reply.
    pub fn call(self) -> Call<bool> {
        self.client.call(self.cmd)
    }

    /// Overrides [`Options::timeout`](crate::Options::timeout) for this call.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = bounded(timeout);
        self
    }

    async fn run(self) -> Result<bool, Error> {
        let started = Instant::now();
        let deadline = started + self.timeout;
        let unit = self.cmd.unit();
        let mut patience = self.client.options().attempt_timeout;
        // The earliest time at which an attempt may have been applied, and how that attempt failed.
        let mut doubt: Option<(NotAfter, Error)> = None;
        let mut attempts = 0;
        loop {
            let not_after = match &mut doubt {
                Some((since, error)) => match self.retry_limit(since, deadline).await {
                    Some(limit) => Some(limit),
                    None => return Err(error.clone()),
                },
                None => None,
            };
            let (sent, until) = (self.now(), deadline.min(Instant::now() + patience));
            let error = match self.client.inner.run(&unit, Limits { deadline: until, not_after }).await {
                Ok(mut values) => {
                    let reply = values.pop().unwrap_or(Value::Null);
                    return bool::from_value(reply).map_err(|got| Error::unexpected(unit.name, &got));
                }
                Err(Error::Unavailable { last, .. }) => {
                    Error::Unavailable { waited: started.elapsed(), last }
                }
                Err(error @ Error::Unknown { .. }) => doubt.get_or_insert((sent, error)).1.clone(),
                Err(error) => return Err(doubt.map_or(error, |(_, unknown)| unknown)),
            };
            if Instant::now() >= until {
                patience *= 2;
            }
            attempts += 1;
            let pause = self.client.inner.backoff(attempts);
            if Instant::now() + pause >= deadline {
                return Err(doubt.map_or(error, |(_, unknown)| unknown));
            }
            sleep(pause).await;
        }
    }

    fn now(&self) -> NotAfter {
        NotAfter::within(&*self.client.env().clock, Duration::ZERO)
    }

    /// Returns the time until which the server certainly knows a token that it received after `since`, with half
    /// of it left as a margin. Returns `None` if that time has passed.
    async fn retry_limit(&self, since: &mut NotAfter, deadline: Instant) -> Option<NotAfter> {
        let asked = self.now();
        let left = deadline.saturating_duration_since(Instant::now());
        let window = match self.client.xinfo_stream(&self.key).timeout(left).await {
            Ok(info) => info.idmp_duration,
            Err(Error::Server(error)) if error.message() == "no such key" => {
                // The command creates the stream, so no attempt has been applied yet.
                *since = asked;
                None
            }
            Err(_) => None,
        };
        let limit = since.later(self.delay.saturating_add(window.unwrap_or(WINDOW_MIN)) / 2);
        (!limit.is_over(&*self.client.env().clock)).then_some(limit)
    }
}

impl IntoFuture for XSchedule {
    type Output = Result<bool, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

/// A builder for `XSCHEDULE LIST`, created by [`Client::xschedule_list`].
#[must_use = "a call does nothing until it is awaited"]
pub struct XScheduleList {
    client: Client,
    cmd: Cmd,
}

impl XScheduleList {
    /// Skips the timers that are due before this Unix time in milliseconds.
    pub fn since_ms(mut self, unix_ms: u64) -> Self {
        self.cmd.args.push("FROM").push_int(unix_ms);
        self
    }

    /// Returns at most this many timers.
    pub fn count(mut self, timers: u64) -> Self {
        self.cmd.args.push("COUNT").push_int(timers);
        self
    }

    /// Also returns [`Timer::recurrence`] (`WITHREPEAT`). Servers without recurring timers reject this.
    pub fn with_recurrence(mut self) -> Self {
        self.cmd.args.push("WITHREPEAT");
        self
    }

    fn into_cmd(self) -> Cmd {
        self.cmd
    }
}

awaits!(XScheduleList => Vec<Timer>);

fn with_timer(cmd: Cmd, due: Due, entry: Add) -> Cmd {
    let mut cmd = match due {
        Due::In(delay) => cmd.arg("IN").int(millis(delay)),
        Due::AtMs(unix_ms) => cmd.arg("AT").int(unix_ms),
    };
    cmd.args.append(&entry.fields);
    cmd
}

fn replacement(key: impl AsRef<[u8]>, token: impl AsRef<[u8]>) -> Cmd {
    Cmd::write("XSCHEDULE ADD").key(key).arg(token).arg("REPLACE")
}

fn with_series(cmd: Cmd, recurrence: &Recurrence, entry: Add) -> Cmd {
    let mut cmd = match recurrence {
        Recurrence::Every(interval) => cmd.arg("EVERY").int(millis(*interval)),
        Recurrence::Cron { expression, zone } => cmd.arg("CRON").arg(expression).arg("TZ").arg(zone),
    };
    cmd.args.append(&entry.fields);
    // The token of a series never expires, and a REPLACE with the same rule keeps the next time.
    cmd.idempotent()
}

impl Client {
    /// Schedules an entry, which the server appends once when it is due. Creates the stream if necessary.
    ///
    /// The server knows `token` while the timer waits, and for the stream's deduplication window (100 seconds by
    /// default) after it fired. The call returns `false` and changes nothing if the token is known.
    ///
    /// After a lost reply, the call is retried for as long as the server certainly knows the token. `false` can
    /// therefore also mean that an earlier attempt of this call scheduled the entry.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(client: weir_client::Client) -> Result<(), weir_client::Error> {
    /// let due = weir_client::Due::In(std::time::Duration::from_secs(3600));
    /// client.xschedule("reminders", "order-17", due, [("order", "17")]).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unknown`] if a reply was lost and no retry succeeded in time. Returns [`Error::Server`] with
    /// code `ERR` if the entry has no fields, the token is not 1 to 1,024 bytes long, or the server has no timers.
    pub fn xschedule(
        &self,
        key: impl AsRef<[u8]>,
        token: impl AsRef<[u8]>,
        due: Due,
        entry: impl Into<Add>,
    ) -> XSchedule {
        let cmd = with_timer(Cmd::write("XSCHEDULE ADD").key(&key).arg(token), due, entry.into());
        let delay = match due {
            Due::In(delay) => delay,
            // This machine's clock says nothing certain about the cluster's.
            Due::AtMs(_) => Duration::ZERO,
        };
        let (key, timeout) = (key.as_ref().to_vec(), self.options().timeout);
        XSchedule { client: self.clone(), key, cmd, delay, timeout }
    }

    /// Like [`Client::xschedule`], but atomically replaces the timer of `token`, whether it is waiting, has fired or is
    /// unknown. A series with that token ends. Always returns `true`.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unknown`] if the reply was lost. The call is not retried, because the timer may have fired in
    /// the meantime and would fire again. See [`Client::xschedule`] for other errors.
    pub fn xschedule_replace(
        &self,
        key: impl AsRef<[u8]>,
        token: impl AsRef<[u8]>,
        due: Due,
        entry: impl Into<Add>,
    ) -> Call<bool> {
        self.call(with_timer(replacement(key, token), due, entry.into()))
    }

    /// Starts a series, for which the server appends the entry once per occurrence. After downtime, one entry stands for
    /// all missed occurrences. [`Client::xschedule_cancel`] ends it.
    ///
    /// Returns `false` and changes nothing if the token is known, which can be the result of a retry after a lost reply.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(client: weir_client::Client) -> Result<(), weir_client::Error> {
    /// let nightly = weir_client::Recurrence::cron_in("30 2 * * *", "Europe/Berlin");
    /// client.xschedule_series("jobs", "report", &nightly, [("task", "report")]).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`] with code `ERR` if the rule is invalid. See [`Client::xschedule`] for other errors.
    pub fn xschedule_series(
        &self,
        key: impl AsRef<[u8]>,
        token: impl AsRef<[u8]>,
        recurrence: &Recurrence,
        entry: impl Into<Add>,
    ) -> Call<bool> {
        self.call(with_series(Cmd::write("XSCHEDULE ADD").key(key).arg(token), recurrence, entry.into()))
    }

    /// Like [`Client::xschedule_series`], but replaces any timer or series of `token`. An unchanged rule keeps its next
    /// time, so a program can call this at each start.
    ///
    /// # Errors
    ///
    /// See [`Client::xschedule_series`].
    pub fn xschedule_replace_series(
        &self,
        key: impl AsRef<[u8]>,
        token: impl AsRef<[u8]>,
        recurrence: &Recurrence,
        entry: impl Into<Add>,
    ) -> Call<()> {
        self.call(with_series(replacement(key, token), recurrence, entry.into()))
    }

    /// Like [`Client::xschedule_replace_series`], but the series skips an occurrence while its previous entry is waiting,
    /// running or retrying in any group (`NOOVERLAP`).
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`] with code `ERR` below format level 9. See [`Client::xschedule_series`] for other errors.
    pub fn xschedule_replace_series_no_overlap(
        &self,
        key: impl AsRef<[u8]>,
        token: impl AsRef<[u8]>,
        recurrence: &Recurrence,
        entry: impl Into<Add>,
    ) -> Call<()> {
        self.call(with_series(replacement(key, token).arg("NOOVERLAP"), recurrence, entry.into()))
    }

    /// Cancels a timer or series and frees its token. Returns `false` if it is unknown or has already fired.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unknown`] if the reply was lost. It is safe to retry, but `false` then does not prove that
    /// the timer fired.
    pub fn xschedule_cancel(&self, key: impl AsRef<[u8]>, token: impl AsRef<[u8]>) -> Call<bool> {
        self.call(Cmd::write("XSCHEDULE CANCEL").key(key).arg(token))
    }

    /// Lists the timers of a stream that have not fired, earliest first.
    pub fn xschedule_list(&self, key: impl AsRef<[u8]>) -> XScheduleList {
        XScheduleList { client: self.clone(), cmd: Cmd::read("XSCHEDULE LIST").key(key) }
    }

    /// Returns the number of timers of a stream that have not fired.
    pub fn xschedule_len(&self, key: impl AsRef<[u8]>) -> Call<u64> {
        self.call(Cmd::read("XSCHEDULE LEN").key(key))
    }
}
