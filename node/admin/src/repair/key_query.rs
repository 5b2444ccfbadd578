//! Lists a group's ordering keys with the blocked ones first, or looks up one of them.

use super::flow::KeyState;
use crate::Name;
use crate::dlq::connection::text;
use crate::dlq::{Command, Connection};

/// Below format level 8, a lookup searches this many keys, from the longest wait.
const SEARCHED_MAX: u64 = 10_000;
/// The reasons that `XINFO KEYS ... BLOCKED` lists first, in its order.
const BLOCKED: [&str; 4] = ["dead-letter", "exhausted", "paused", "backoff"];
/// The server stores a longer key as its first [`KEPT_BYTES`] and a hash.
const KEY_BYTES_MAX: usize = 128;
const KEPT_BYTES: usize = 95;

/// A request for ordering keys.
#[doc(hidden)]
#[derive(Debug, Clone, Copy)]
pub struct KeyQuery<'a> {
    pub stream: &'a Name,
    pub group: &'a Name,
    /// Only this key.
    pub value: Option<&'a Name>,
    /// The most keys in a list.
    pub count: u64,
}

/// The result of a [`KeyQuery`].
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct KeyList {
    pub keys: Vec<KeyState>,
    /// Whether a blocked key or the requested one may be missing, because only the longest waits were searched.
    pub is_partial: bool,
}

impl KeyQuery<'_> {
    /// The command for a cluster at format level 8 or later.
    pub fn command(&self) -> Command {
        let options = match self.value {
            Some(value) => vec!["KEY".into(), value.into()],
            None => vec!["BLOCKED".into(), "COUNT".into(), text(self.count)],
        };
        Command::read("XINFO KEYS", &self.stream.into(), [self.group.into()].into_iter().chain(options))
    }

    /// Runs the query on a cluster of any format level that has ordering keys.
    ///
    /// # Errors
    /// `XINFO KEYS` failed.
    pub async fn run<C: Connection>(&self, connection: &mut C) -> Result<KeyList, C::Error> {
        // The errors of a `Connection` are opaque, so any error leads to the older form. One that has nothing to do
        // with the options occurs there again.
        if let Ok(reply) = connection.call(self.command()).await {
            return Ok(KeyList { keys: KeyState::list(&reply)?, is_partial: false });
        }
        let searched = if self.value.is_some() { SEARCHED_MAX } else { self.count.max(KeyState::SAMPLE) };
        let reply = connection.call(KeyState::command(self.stream, self.group, searched)).await?;
        let mut keys = KeyState::list(&reply)?;
        let may_have_more = keys.len() as u64 == searched;
        let Some(value) = self.value else {
            keys.sort_by_key(|key| {
                BLOCKED.iter().position(|reason| *reason == key.reason).unwrap_or(BLOCKED.len())
            });
            keys.truncate(usize::try_from(self.count).unwrap_or(usize::MAX));
            return Ok(KeyList { keys, is_partial: may_have_more });
        };
        keys.retain(|key| key.key.as_ref().is_some_and(|stored| may_stand_for(&stored.0, &value.0)));
        Ok(KeyList { is_partial: may_have_more && keys.is_empty(), keys })
    }
}

fn may_stand_for(stored: &[u8], value: &[u8]) -> bool {
    if value.len() <= KEY_BYTES_MAX {
        return stored == value;
    }
    stored.len() == KEY_BYTES_MAX && stored[..KEPT_BYTES] == value[..KEPT_BYTES]
}
