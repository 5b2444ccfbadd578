//! Finds the ordering keys of letters.

use crate::dlq::connection::{Command, Connection, field};
use crate::dlq::letter::Letter;
use std::collections::BTreeMap;
use weir_resp::ErrorKind;

/// The most groups whose KEYFIELD is cached, and the longest names. Other groups' policies are read for each letter.
const CACHED_GROUPS_MAX: usize = 10_000;
const CACHED_NAME_BYTES_MAX: usize = 1024;

/// A cache of the present KEYFIELD of each group.
#[derive(Debug, Clone, Default)]
pub struct KeyFields {
    /// By stream and group.
    known: BTreeMap<[Vec<u8>; 2], Option<Vec<u8>>>,
    ignores_denials: bool,
}

impl KeyFields {
    /// Treats a policy that the user may not read as one without a KEYFIELD.
    pub fn ignoring_denials() -> KeyFields {
        KeyFields { ignores_denials: true, ..KeyFields::default() }
    }

    /// The KEYFIELD of the letter's group, if that exists and has one.
    ///
    /// # Errors
    /// The policy cannot be read.
    pub async fn get<C: Connection>(
        &mut self,
        connection: &mut C,
        Letter { stream, group, .. }: &Letter,
    ) -> Result<Option<Vec<u8>>, C::Error> {
        let origin = [stream.to_vec(), group.to_vec()];
        if let Some(known) = self.known.get(&origin) {
            return Ok(known.clone());
        }
        let found = match connection.call(Command::read("XINFO POLICY", stream, [group.clone()])).await {
            Ok(policy) => field(&policy, "keyfield").and_then(|name| Some(name.bytes()?.to_vec())),
            Err(error) if self.means_no_policy(&C::error_kind(&error)) => None,
            Err(error) => return Err(error),
        };
        if self.known.len() < CACHED_GROUPS_MAX && stream.len() + group.len() <= CACHED_NAME_BYTES_MAX {
            self.known.insert(origin, found.clone());
        }
        Ok(found)
    }

    fn means_no_policy(&self, kind: &ErrorKind) -> bool {
        match kind {
            ErrorKind::NoSuchKey | ErrorKind::NoGroup | ErrorKind::WrongType => true,
            ErrorKind::NoPermission => self.ignores_denials,
            _ => kind.is_unsupported(),
        }
    }
}
