//! The replies to `XINFO FLOW` and `XINFO KEYS`.

use crate::Name;
use crate::dlq::connection::{array, field, name_in, number, number_in, text};
use crate::dlq::{Command, Connection, UnexpectedReply};
use serde::Serialize;
use weir_resp::Value;

/// What holds back a group's deliveries. The default is a group without keys, rate or pause.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Flow {
    /// Whether the whole group is paused.
    pub paused: bool,
    /// When that pause ends by itself, in Unix milliseconds.
    pub paused_until_ms: Option<u64>,
    /// Whether the group has used up its RATE.
    pub throttled: bool,
    /// Whether a backlog is still being indexed.
    pub indexing: bool,
    /// Indexed entries that were never delivered.
    pub queued: u64,
    /// The number of keys.
    pub keys: u64,
    /// Those that wait for a worker.
    pub ready_keys: u64,
    /// Those paused by a command or a dead letter.
    pub paused_keys: u64,
    /// Those that have used up their KEYRATE.
    pub throttled_keys: u64,
    /// `queued` for each priority, the most urgent first, if the group has priorities or a filter.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queued_by_priority: Option<[u64; 5]>,
    /// The entries that a filter has skipped, if the group has priorities or a filter.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub filtered: Option<u64>,
}

impl Flow {
    /// The command whose reply [`Flow::parse`] reads.
    pub fn command(key: &Name, group: &Name) -> Command {
        Command::read("XINFO FLOW", &key.into(), [group.into()])
    }

    /// # Errors
    /// The reply is not that of `XINFO FLOW`.
    pub fn parse(reply: &Value) -> Result<Flow, UnexpectedReply> {
        let number = |name: &str| number_in(reply, name).ok_or(UnexpectedReply);
        Ok(Flow {
            paused: number("paused")? > 0,
            paused_until_ms: number_in(reply, "paused-until"),
            throttled: number("throttled")? > 0,
            indexing: number("indexing")? > 0,
            queued: number("queued")?,
            keys: number("keys")?,
            ready_keys: number("ready-keys")?,
            paused_keys: number("paused-keys")?,
            throttled_keys: number("throttled-keys")?,
            queued_by_priority: queued_by_priority(reply),
            filtered: number_in(reply, "filtered"),
        })
    }

    /// Whether `XINFO KEYS` may have anything to list.
    pub fn has_keys(&self) -> bool {
        self.keys > 0 || self.paused_keys > 0 || self.queued > 0
    }

    /// For warnings: returns the default if the cluster is too old, or the user may not ask.
    pub async fn or_default<C: Connection>(connection: &mut C, key: &Name, group: &Name) -> Flow {
        let reply = connection.call(Flow::command(key, group)).await;
        reply.ok().and_then(|reply| Flow::parse(&reply).ok()).unwrap_or_default()
    }
}

fn queued_by_priority(flow: &Value) -> Option<[u64; 5]> {
    let counts = field(flow, "queued-by-priority")?.array()?;
    counts.iter().map(number).collect::<Option<Vec<_>>>()?.try_into().ok()
}

/// One key of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct KeyState {
    /// `None` stands for the entries without the key field.
    pub key: Option<Name>,
    /// Its entries that were never delivered.
    pub backlog: u64,
    /// Its pending entries.
    pub pending: u64,
    /// The entry that holds the key, or is next.
    pub id: Option<String>,
    /// That entry's consumer.
    pub owner: Option<Name>,
    /// The time since the time in that ID.
    pub age_ms: u64,
    /// Why the key waits, as `docs/keys.md` lists it.
    pub reason: String,
    /// When its pause or back-off ends, in Unix milliseconds.
    pub until_ms: Option<u64>,
    /// The most urgent priority among its unfinished entries, if the group has priorities.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<u64>,
}

impl KeyState {
    /// The number of keys that are searched for blocked ones, from the longest wait.
    pub const SAMPLE: u64 = 1000;

    /// The command that lists the `count` keys with the longest wait.
    pub fn command(key: &Name, group: &Name, count: u64) -> Command {
        Command::read("XINFO KEYS", &key.into(), [group.into(), "COUNT".into(), text(count)])
    }

    /// # Errors
    /// The reply is not that of `XINFO KEYS`.
    pub fn list(reply: &Value) -> Result<Vec<KeyState>, UnexpectedReply> {
        let mut keys = Vec::new();
        for row in array(reply)? {
            let word = |name: &str| field(row, name)?.bytes().map(|word| crate::printable(word));
            let number = |name: &str| number_in(row, name).ok_or(UnexpectedReply);
            keys.push(KeyState {
                key: name_in(row, "key"),
                backlog: number("backlog")?,
                pending: number("pending")?,
                id: word("id"),
                owner: name_in(row, "owner"),
                age_ms: number("age")?,
                reason: word("reason").ok_or(UnexpectedReply)?,
                until_ms: number_in(row, "until"),
                priority: number_in(row, "priority"),
            });
        }
        Ok(keys)
    }

    /// Whether a dead letter has paused the key.
    pub fn awaits_replay(&self) -> bool {
        self.reason == "dead-letter"
    }
}
