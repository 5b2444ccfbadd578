//! Warns about keys that stay paused after their dead letters were replayed or purged.

use super::flow::{Flow, KeyState};
use super::key_query::KeyQuery;
use crate::Name;
use crate::dlq::{Connection, Letter, short_name};

/// The most groups that are checked for paused keys after a replay or purge.
const ORIGINS_MAX: usize = 20;

/// The groups whose dead letters were replayed or purged.
#[derive(Debug, Default)]
pub struct Origins(Vec<(Name, Name)>);

impl Origins {
    /// Records the groups of a page of letters.
    pub fn add(&mut self, letters: &[Letter]) {
        for Letter { stream, group, .. } in letters {
            if self.0.len() < ORIGINS_MAX
                && !self.0.iter().any(|known| known.0.0 == *stream && known.1.0 == *group)
            {
                self.0.push((stream[..].into(), group[..].into()));
            }
        }
    }

    /// One warning per group in which dead letters pause keys. Neither a purge nor an append resumes those.
    pub async fn paused_keys<C: Connection>(&self, connection: &mut C) -> Vec<String> {
        let mut warnings = Vec::new();
        for (stream, group) in &self.0 {
            let query = KeyQuery { stream, group, value: None, count: 1 };
            if Flow::or_default(connection, stream, group).await.paused_keys > 0
                && let Ok(list) = query.run(connection).await
            {
                warnings.extend(paused_by_letter(stream, group, list.keys));
            }
        }
        warnings
    }
}

fn paused_by_letter(stream: &Name, group: &Name, keys: Vec<KeyState>) -> Option<String> {
    let key = keys.into_iter().find(KeyState::awaits_replay)?.key?;
    Some(format!(
        "Dead letters still pause keys in group {} of {}, such as {key}. A key whose letter is purged or appended \
         stays paused: resume it on the group's page, or with `weir resume STREAM GROUP --key VALUE`.",
        short_name(&group.0),
        short_name(&stream.0)
    ))
}
