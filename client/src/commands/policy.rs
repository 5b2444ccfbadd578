//! Group policies: retries, dead letters, limits, priorities and filters that the server applies.

use super::millis;
#[cfg(doc)]
use crate::Error;
use crate::client::{Call, Client};
use crate::command::Cmd;
use crate::reply::{Fields, FromValue};
use bytes::Bytes;
use std::time::Duration;
use weir_resp::Value;

/// The server's default for `PRIORITYRATIO`.
const PRIORITY_RATIO_DEFAULT: u64 = 10;

/// The delivery policy of a consumer group. The default redelivers released entries at once, without a limit.
///
/// Durations are rounded up to whole milliseconds. Zero is the same as `None`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
#[must_use = "a policy takes effect with `Client::xgroup_set_policy`"]
pub struct Policy {
    /// The time after which an unacknowledged entry is released (`ACKWAIT`).
    pub ack_wait: Option<Duration>,
    /// The delay after each failed delivery. The last one repeats (`BACKOFF`).
    pub backoff: Vec<Duration>,
    /// The maximum number of deliveries per entry (`MAXDELIVER`).
    pub deliveries_max: Option<u64>,
    /// The stream that receives entries after their last delivery (`DEADLETTER`). Without one they stay pending.
    pub dead_letters: Option<Bytes>,
    /// The maximum number of unacknowledged entries. 1 gives strict order (`MAXPENDING`).
    pub pending_max: Option<u64>,
    /// The idle time after which a consumer is removed and its entries are released (`CONSUMERTTL`).
    pub consumer_ttl: Option<Duration>,
    /// The field whose value is an entry's key. The entries of a key start in ID order. Needs `ack_wait` (`KEYFIELD`).
    pub key_field: Option<Bytes>,
    /// The maximum number of unacknowledged entries per key. The default and minimum is 1 (`PERKEY`).
    pub per_key: u64,
    /// What a dead letter does to its key (`ONDEAD`).
    pub on_dead: OnDead,
    /// The limit on the group's deliveries, including retries (`RATE`).
    pub rate: Option<Rate>,
    /// The same limit for each key (`KEYRATE`).
    pub key_rate: Option<Rate>,
    /// The field whose value is an entry's priority, from `1` (urgent) to `5`. Any other value, or none, counts as `3`
    /// (`PRIORITYFIELD`).
    pub priority_field: Option<Bytes>,
    /// The number of deliveries that may pass over less urgent entries before one of those is delivered. The default
    /// is 10, and 0 makes priorities strict. It applies only with `priority_field` (`PRIORITYRATIO`).
    pub priority_ratio: u64,
    /// Selects the entries that the group receives (`FILTER`).
    pub filter: Option<EntryFilter>,
    /// The most by which each back-off is shortened, in percent from 0 to 100. It spreads out the retries of entries
    /// that failed together (`JITTER`).
    pub jitter: u64,
    /// Whether `filter` is added to the group's filter instead of replacing it, so that an older release of the program
    /// cannot make the group skip entries (`WIDENONLY`). Once set, it also applies to later policies that lack it.
    /// `weir policy --filter` still narrows the filter.
    pub widen_only: bool,
}

/// The condition that an entry must meet to be delivered to a group, set with [`Policy::filter`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct EntryFilter {
    /// The field to test. An entry without it does not match.
    pub field: Bytes,
    /// From 1 to 64 patterns, one of which must match. Each is an exact value, or a prefix followed by `*`.
    pub patterns: Vec<Bytes>,
}

impl EntryFilter {
    fn read(fields: &mut Fields) -> Result<Option<EntryFilter>, Value> {
        let (field, patterns) = (fields.get::<Option<Bytes>>("filterfield")?, fields.get("filter")?);
        Ok(field.map(|field| EntryFilter { field, patterns }))
    }
}

/// What a dead letter does to its key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnDead {
    /// The key continues with its next entry.
    #[default]
    Release,
    /// The key waits for the letter's replay, or for [`Client::xgroup_resume`].
    Pause,
}

/// A limit on the deliveries in a sliding window.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rate {
    /// The maximum number of deliveries.
    pub count: u64,
    /// The length of the window.
    pub window: Duration,
}

impl Rate {
    fn read(fields: &mut Fields, name: &str) -> Result<Option<Rate>, Value> {
        let (count, ms) = fields.get::<Option<(u64, u64)>>(name)?.unwrap_or_default();
        Ok((count > 0).then_some(Rate { count, window: Duration::from_millis(ms) }))
    }
}

impl Default for Policy {
    fn default() -> Policy {
        Policy {
            ack_wait: None,
            backoff: vec![Duration::ZERO],
            deliveries_max: None,
            dead_letters: None,
            pending_max: None,
            consumer_ttl: None,
            key_field: None,
            per_key: 1,
            on_dead: OnDead::Release,
            rate: None,
            key_rate: None,
            priority_field: None,
            priority_ratio: PRIORITY_RATIO_DEFAULT,
            filter: None,
            jitter: 0,
            widen_only: false,
        }
    }
}

impl Policy {
    /// Sets [`ack_wait`](#structfield.ack_wait).
    pub fn ack_wait(self, time: Duration) -> Policy {
        Policy { ack_wait: Some(time), ..self }
    }

    /// Sets [`backoff`](#structfield.backoff).
    pub fn backoff(self, delays: impl IntoIterator<Item = Duration>) -> Policy {
        Policy { backoff: delays.into_iter().collect(), ..self }
    }

    /// Sets [`deliveries_max`](#structfield.deliveries_max).
    pub fn deliveries_max(self, deliveries: u64) -> Policy {
        Policy { deliveries_max: Some(deliveries), ..self }
    }

    /// Sets [`dead_letters`](#structfield.dead_letters). In database 0 it must be in the slot of the source
    /// stream, as `{orders}:dead` is for `orders`.
    pub fn dead_letters(self, stream: impl AsRef<[u8]>) -> Policy {
        Policy { dead_letters: Some(Bytes::copy_from_slice(stream.as_ref())), ..self }
    }

    /// Sets [`pending_max`](#structfield.pending_max).
    pub fn pending_max(self, entries: u64) -> Policy {
        Policy { pending_max: Some(entries), ..self }
    }

    /// Sets [`consumer_ttl`](#structfield.consumer_ttl).
    pub fn consumer_ttl(self, idle: Duration) -> Policy {
        Policy { consumer_ttl: Some(idle), ..self }
    }

    /// Sets [`key_field`](#structfield.key_field).
    pub fn key_field(self, field: impl AsRef<[u8]>) -> Policy {
        Policy { key_field: Some(Bytes::copy_from_slice(field.as_ref())), ..self }
    }

    /// Sets [`per_key`](#structfield.per_key).
    pub fn per_key(self, entries: u64) -> Policy {
        Policy { per_key: entries, ..self }
    }

    /// Sets [`on_dead`](#structfield.on_dead).
    pub fn on_dead(self, on_dead: OnDead) -> Policy {
        Policy { on_dead, ..self }
    }

    /// Sets [`rate`](#structfield.rate).
    pub fn rate(self, count: u64, window: Duration) -> Policy {
        Policy { rate: Some(Rate { count, window }), ..self }
    }

    /// Sets [`key_rate`](#structfield.key_rate).
    pub fn key_rate(self, count: u64, window: Duration) -> Policy {
        Policy { key_rate: Some(Rate { count, window }), ..self }
    }

    /// Sets [`priority_field`](#structfield.priority_field).
    pub fn priority_field(self, field: impl AsRef<[u8]>) -> Policy {
        Policy { priority_field: Some(Bytes::copy_from_slice(field.as_ref())), ..self }
    }

    /// Sets [`priority_ratio`](#structfield.priority_ratio).
    pub fn priority_ratio(self, deliveries: u64) -> Policy {
        Policy { priority_ratio: deliveries, ..self }
    }

    /// Sets [`filter`](#structfield.filter). Each pattern is an exact value, or a prefix followed by `*`.
    ///
    /// # Examples
    ///
    /// ```
    /// let policy = weir_client::Policy::default().filter("type", ["email", "sms:*"]);
    /// ```
    pub fn filter<P: AsRef<[u8]>>(
        self,
        field: impl AsRef<[u8]>,
        patterns: impl IntoIterator<Item = P>,
    ) -> Policy {
        let field = Bytes::copy_from_slice(field.as_ref());
        let patterns = patterns.into_iter().map(|pattern| Bytes::copy_from_slice(pattern.as_ref())).collect();
        Policy { filter: Some(EntryFilter { field, patterns }), ..self }
    }

    /// Sets [`jitter`](#structfield.jitter).
    pub fn jitter(self, percent: u64) -> Policy {
        Policy { jitter: percent, ..self }
    }

    /// Sets [`widen_only`](#structfield.widen_only). It needs format level 9.
    pub fn widen_only(self) -> Policy {
        Policy { widen_only: true, ..self }
    }

    /// Appends the options for priorities and the filter, if they are in use. Older servers reject them.
    fn append_selection(&self, cmd: &mut Cmd) {
        if let Some(field) = &self.priority_field {
            cmd.args.push("PRIORITYFIELD").push(field);
            cmd.args.push("PRIORITYRATIO").push_int(self.priority_ratio);
        }
        if let Some(EntryFilter { field, patterns }) = &self.filter {
            cmd.args.push("FILTER").push(field).push_int(patterns.len());
            for pattern in patterns {
                cmd.args.push(pattern);
            }
        }
    }

    /// Appends the options for keys and rates. Defaults are omitted, because older servers reject these options.
    fn append_limits(&self, cmd: &mut Cmd) {
        if let Some(field) = &self.key_field {
            cmd.args.push("KEYFIELD").push(field);
        }
        if self.per_key > 1 {
            cmd.args.push("PERKEY").push_int(self.per_key);
        }
        if self.on_dead == OnDead::Pause {
            cmd.args.push("ONDEAD").push("PAUSE");
        }
        for (option, rate) in [("RATE", self.rate), ("KEYRATE", self.key_rate)] {
            if let Some(Rate { count, window }) = rate {
                cmd.args.push(option).push_int(count).push_int(millis(window));
            }
        }
    }

    fn read(fields: &mut Fields) -> Result<Policy, Value> {
        let mut limit = |name| fields.get::<u64>(name).map(|n| (n > 0).then_some(n));
        Ok(Policy {
            ack_wait: limit("ackwait")?.map(Duration::from_millis),
            deliveries_max: limit("maxdeliver")?,
            pending_max: limit("maxpending")?,
            consumer_ttl: limit("consumerttl")?.map(Duration::from_millis),
            backoff: fields.get::<Vec<u64>>("backoff")?.into_iter().map(Duration::from_millis).collect(),
            dead_letters: fields.get("deadletter")?,
            key_field: fields.get("keyfield")?,
            per_key: fields.get::<Option<u64>>("perkey")?.unwrap_or(1).max(1),
            on_dead: match fields.get::<Option<Bytes>>("ondead")?.as_deref() {
                Some(b"pause") => OnDead::Pause,
                _ => OnDead::Release,
            },
            rate: Rate::read(fields, "rate")?,
            key_rate: Rate::read(fields, "keyrate")?,
            priority_field: fields.get("priorityfield")?,
            priority_ratio: fields.get::<Option<u64>>("priorityratio")?.unwrap_or(PRIORITY_RATIO_DEFAULT),
            filter: EntryFilter::read(fields)?,
            jitter: fields.get::<Option<u64>>("jitter")?.unwrap_or(0),
            widen_only: fields.get::<Option<u64>>("widenonly")? == Some(1),
        })
    }
}

impl FromValue for Policy {
    fn from_value(value: Value) -> Result<Self, Value> {
        Policy::read(&mut Fields::read(value)?)
    }
}

/// A group's policy and its statistics, returned by [`Client::xinfo_policy`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PolicyInfo {
    /// The policy.
    pub policy: Policy,
    /// The number of released entries that will be delivered again.
    pub waiting: u64,
    /// The number of entries that have no deliveries left and are still pending.
    pub exhausted: u64,
    /// The total number of redeliveries.
    pub redelivered: u64,
    /// The total number of entries moved to the dead-letter stream.
    pub dead_lettered: u64,
    /// The total number of pending entries that were given up because they were trimmed or deleted.
    pub dropped: u64,
    /// The number of entries that `RETAIN-UNACKED` keeps because every group passed over them unfinished, or
    /// filtered them out.
    pub skipped: u64,
    /// The number of unfinished entries whose fields the group holds because they were replayed to it.
    pub replayed: u64,
}

impl FromValue for PolicyInfo {
    fn from_value(value: Value) -> Result<Self, Value> {
        let mut fields = Fields::read(value)?;
        Ok(PolicyInfo {
            policy: Policy::read(&mut fields)?,
            waiting: fields.get("waiting")?,
            exhausted: fields.get("exhausted")?,
            redelivered: fields.get("redelivered")?,
            dead_lettered: fields.get("dead-lettered")?,
            dropped: fields.get("dropped")?,
            skipped: fields.get::<Option<u64>>("skipped")?.unwrap_or(0),
            replayed: fields.get::<Option<u64>>("replayed")?.unwrap_or(0),
        })
    }
}

impl Client {
    /// Sets or replaces the policy of a group. The call is retried after a lost reply.
    ///
    /// The server then redelivers entries that time out or are released with [`Client::xnack`]. A
    /// [`Worker`](crate::Worker) follows the policy instead of its own retry options.
    ///
    /// **Options that `policy` does not set are turned off**, including a key field, rate, priority field or filter
    /// that an operator has set. To keep them, edit the result of [`Client::xgroup_policy`].
    /// The exception is [`widen_only`](Policy#structfield.widen_only).
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(client: weir_client::Client) -> Result<(), weir_client::Error> {
    /// use std::time::Duration;
    /// let policy = weir_client::Policy::default()
    ///     .ack_wait(Duration::from_secs(30))
    ///     .backoff([1, 10, 60].map(Duration::from_secs))
    ///     .deliveries_max(5)
    ///     .dead_letters("{orders}:dead");
    /// client.xgroup_set_policy("orders", "billing", &policy).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Error::CrossSlot`] if the dead-letter stream is in another slot. Returns [`Error::Server`] with
    /// code `NOGROUP` if the group does not exist, or `ERR` if a value is out of range or the server lacks an option.
    /// Priorities, filters and jitter need format level 8.
    pub fn xgroup_set_policy(
        &self,
        key: impl AsRef<[u8]>,
        group: impl AsRef<[u8]>,
        policy: &Policy,
    ) -> Call<()> {
        let steps: Vec<String> = policy.backoff.iter().map(|delay| millis(*delay).to_string()).collect();
        let backoff = if steps.is_empty() { "0".to_owned() } else { steps.join(",") };
        // BACKOFF is always sent, because RESET alone removes the policy.
        let mut cmd =
            Cmd::write("XGROUP POLICY").key(key).arg(group).arg("RESET").arg("BACKOFF").arg(backoff);
        for (option, value) in [
            ("ACKWAIT", policy.ack_wait.map(millis)),
            ("MAXDELIVER", policy.deliveries_max),
            ("MAXPENDING", policy.pending_max),
            ("CONSUMERTTL", policy.consumer_ttl.map(millis)),
        ] {
            if let Some(value) = value {
                cmd = cmd.arg(option).int(value);
            }
        }
        if let Some(stream) = &policy.dead_letters {
            cmd = cmd.arg("DEADLETTER").key(stream);
        }
        policy.append_limits(&mut cmd);
        policy.append_selection(&mut cmd);
        if policy.jitter > 0 {
            cmd = cmd.arg("JITTER").int(policy.jitter);
        }
        if policy.widen_only {
            cmd = cmd.arg("WIDENONLY").arg("YES");
        }
        self.call(cmd.idempotent())
    }

    /// Returns the policy of a group, or `None` if it has none.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`] with code `NOGROUP` if the group does not exist.
    pub fn xgroup_policy(&self, key: impl AsRef<[u8]>, group: impl AsRef<[u8]>) -> Call<Option<Policy>> {
        self.call(Cmd::read("XGROUP POLICY").key(key).arg(group))
    }

    /// Removes the policy of a group, with its keys, rates, priorities and filter. Pending entries stay pending.
    ///
    /// The call is retried after a lost reply.
    ///
    /// # Errors
    ///
    /// See [`Client::xgroup_policy`].
    pub fn xgroup_reset_policy(&self, key: impl AsRef<[u8]>, group: impl AsRef<[u8]>) -> Call<()> {
        self.call(Cmd::write("XGROUP POLICY").key(key).arg(group).arg("RESET").idempotent())
    }

    /// Like [`Client::xgroup_policy`], but adds statistics and needs only read permission.
    ///
    /// # Errors
    ///
    /// See [`Client::xgroup_policy`].
    pub fn xinfo_policy(&self, key: impl AsRef<[u8]>, group: impl AsRef<[u8]>) -> Call<Option<PolicyInfo>> {
        self.call(Cmd::read("XINFO POLICY").key(key).arg(group))
    }
}
