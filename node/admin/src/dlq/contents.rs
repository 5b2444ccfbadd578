//! Selects letters by ordering key and by error text.

use crate::dlq::connection::{Command, Connection, field};
use crate::dlq::letter::Letter;
use bytes::Bytes;
use std::collections::BTreeMap;
use weir_resp::ErrorKind;

/// The most groups whose KEYFIELD is cached, and the longest names. Other groups' policies are read for each letter.
const CACHED_GROUPS_MAX: usize = 10_000;
const CACHED_NAME_BYTES_MAX: usize = 1024;

/// The conditions on a letter's contents. Both apply, in addition to those of a [`Filter`](crate::dlq::Filter).
#[derive(Debug, Clone, Default)]
pub struct ContentFilter {
    ordering_key: Option<Bytes>,
    error: Option<Bytes>,
    /// The KEYFIELD of each group so far, by stream and group.
    key_fields: BTreeMap<[Vec<u8>; 2], Option<Vec<u8>>>,
    /// The number of letters that were rejected because their group has no KEYFIELD.
    pub(super) unkeyed: u64,
}

impl ContentFilter {
    /// `ordering_key` is a value of the present KEYFIELD of the letter's group. `error` is a part of `reason: error text`,
    /// as listings show it. An empty `error` matches nothing, so that it cannot purge everything.
    pub fn new(ordering_key: Option<Bytes>, error: Option<Bytes>) -> ContentFilter {
        ContentFilter { ordering_key, error, ..ContentFilter::default() }
    }

    pub(super) async fn matches<C: Connection>(
        &mut self,
        connection: &mut C,
        letter: &Letter,
    ) -> Result<bool, C::Error> {
        let text = || match letter.error() {
            Some(error) => [&letter.reason[..], b": ", &error[..]].concat(),
            None => letter.reason.to_vec(),
        };
        if self.error.as_ref().is_some_and(|part| !contains(&text(), part)) {
            return Ok(false);
        }
        if self.ordering_key.is_none() {
            return Ok(true);
        }
        let Some(key_field) = self.key_field(connection, letter).await? else {
            self.unkeyed += 1;
            return Ok(false);
        };
        // As on the server, the first value of a field counts.
        let key = letter.payload().iter().find(|(name, _)| *name == key_field).map(|(_, value)| value);
        Ok(key == self.ordering_key.as_ref())
    }

    async fn key_field<C: Connection>(
        &mut self,
        connection: &mut C,
        Letter { stream, group, .. }: &Letter,
    ) -> Result<Option<Vec<u8>>, C::Error> {
        let origin = [stream.to_vec(), group.to_vec()];
        if let Some(known) = self.key_fields.get(&origin) {
            return Ok(known.clone());
        }
        let found = match connection.call(Command::read("XINFO POLICY", stream, [group.clone()])).await {
            Ok(policy) => field(&policy, "keyfield").and_then(|name| Some(name.bytes()?.to_vec())),
            Err(error) if means_no_policy(&C::error_kind(&error)) => None,
            Err(error) => return Err(error),
        };
        if self.key_fields.len() < CACHED_GROUPS_MAX && stream.len() + group.len() <= CACHED_NAME_BYTES_MAX {
            self.key_fields.insert(origin, found.clone());
        }
        Ok(found)
    }
}

fn contains(text: &[u8], part: &[u8]) -> bool {
    !part.is_empty() && text.windows(part.len()).any(|window| window == part)
}

fn means_no_policy(kind: &ErrorKind) -> bool {
    matches!(kind, ErrorKind::NoSuchKey | ErrorKind::NoGroup | ErrorKind::WrongType) || kind.is_unsupported()
}
